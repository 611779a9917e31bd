"""Measures how much of a disk holds records, and what cleaning costs. `-s` shows the results."""

import contextlib
import os
import statistics
import time

import pytest
import redis

from harness.process import TIMEOUT

pytestmark = pytest.mark.benchmark

DISK_BYTES, RECORD_BYTES, BATCH = 10**9, 1000, 250


def client(node):
    options = {"protocol": 2, "socket_timeout": TIMEOUT, "retry": None}
    return contextlib.closing(redis.Redis(node.host, node.client_port, **options))


def append(connection, key, size, **options):
    """Appends incompressible records until they have `size` bytes, or the disk is full."""
    for _ in range(size // RECORD_BYTES // BATCH):
        pipeline = connection.pipeline(transaction=False)
        for _ in range(BATCH):
            pipeline.xadd(key, {"v": os.urandom(RECORD_BYTES)}, **options)
        for reply in pipeline.execute(raise_on_error=False):
            if isinstance(reply, Exception):
                assert str(reply).startswith("MISCONF")
                return False
    return True


@pytest.fixture
def node(network):
    network.create(1, volume_bytes=DISK_BYTES)
    return network.start(size=1)[1]


def test_records_fill_three_quarters_of_a_disk(node):
    with client(node) as connection:
        assert not append(connection, "s", DISK_BYTES)
        share = connection.xlen("s") * RECORD_BYTES / DISK_BYTES
    print(f"records take {share:.1%} of the disk")
    assert share >= 0.75


def test_cleaning_a_half_full_disk_is_cheap(node):
    with client(node) as connection:
        assert append(connection, "old", DISK_BYTES // 2)
        # The first appends use the free space, and need no cleaning.
        assert append(connection, "capped", DISK_BYTES // 2, maxlen=1000)
        before = node.metric("raftlog_relocated_bytes_total")
        assert append(connection, "capped", DISK_BYTES, maxlen=1000)
    cost = (node.metric("raftlog_relocated_bytes_total") - before) / DISK_BYTES
    print(f"cleaning writes {cost:.2f} bytes per appended byte")
    assert 0 < cost <= 2.5


def test_worker_drains_a_full_disk_at_a_useful_speed(network):
    def work(connection, count):
        start = time.monotonic()
        for _ in range(count):
            id = connection.xreadgroup("g", "c", {"jobs": ">"}, count=1)[0][1][0][0]
            assert connection.xack("jobs", "g", id) == 1
            connection.xtrim("jobs", minid=id, approximate=False)
        return time.monotonic() - start

    network.create(2, volume_bytes=64 << 20)
    for node in network:
        node.start(peers=[node])
    with client(network[1]) as full, client(network[2]) as empty:
        for node, connection in zip(network, (full, empty)):
            network.wait_until(lambda node=node: node.try_call("XADD", "old", "*", "v", 1), "XADD")
            connection.xgroup_create("jobs", "g", id="0", mkstream=True)
        assert not append(full, "jobs", DISK_BYTES)
        times, left = [], full.xlen("jobs")
        while left:
            count = min(left, 1000)
            append(empty, "jobs", 1000 * RECORD_BYTES)
            times.append((work(empty, count), work(full, count)))
            left -= count
        assert (full.xlen("old"), full.xlen("jobs")) == (1, 1)
    ratios = [a / b for a, b in times]
    print(f"speed on the full disk: median {statistics.median(ratios):.2f}, least {min(ratios):.2f}")
    assert sum(a for a, _ in times) >= 0.25 * sum(b for _, b in times)
