"""Shuts a file system down without flushing it, while programs write. See power-cut.sh."""

import contextlib
import functools
import hashlib
import os
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from harness.cluster import Workload
from harness.durability import CLEAN_OR_RECOVERABLE, check_entries
from harness.log import Log
from harness.process import kill_children, run, run_as_root, unavailable, wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.linux,
    pytest.mark.root,
    pytest.mark.needs("mkfs.ext4", "mkfs.xfs", "xfs_io", "mount", "umount"),
]

ROUNDS_PER_LOG = 10
SMALL, MEDIUM, LARGE = 20, 10_000, 300_000


class Disk:
    def __init__(self, parent, kind):
        self.image, self.path = parent / "image", parent / "disk"
        self.path.mkdir()
        with self.image.open("wb") as file:
            file.truncate(2 << 30)
        run(f"mkfs.{kind}", "-q", self.image)

    def mount(self, **options):
        return run_as_root("mount", "-o", "loop", self.image, self.path, **options)

    def cut_power(self):
        run_as_root("xfs_io", "-x", "-c", "shutdown", self.path)

    def restore_power(self):
        run_as_root("umount", self.path)
        self.mount()


@pytest.fixture(params=["ext4", "xfs"])
def disk(request, scratch):
    disk = Disk(scratch, request.param)
    if (mount := disk.mount(status=None)).status != 0:
        unavailable(f"cannot mount an {request.param} image: {mount.stderr}")
    try:
        os.chown(disk.path, os.getuid(), os.getgid())
        disk.restore_power()
        yield disk
    finally:
        kill_children()
        run_as_root("umount", "--lazy", disk.path, status=None)


def text(sizes, index):
    """An incompressible entry. Runs of 16 have the same size."""
    return hashlib.shake_128(b"%d" % index).hexdigest(sizes[index // 16 % len(sizes)] // 2)


def lines(sizes, first, last):
    return "".join(f"{text(sizes, i)}\n" for i in range(first, last + 1)).encode()


def cut_writer(disk, log, sizes, stored, delay, **options):
    """Returns the last acknowledged index. A `delay` of None can interrupt the recovery."""
    writer = log.writer("--segment-bytes", 4 << 20, **options)
    acknowledged = stored

    def write():
        nonlocal acknowledged
        while index := writer.try_send(text(sizes, acknowledged + 1)):
            assert index == acknowledged + 1
            acknowledged = index

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        try:
            if delay is not None:
                wait_until(lambda: acknowledged > stored, "an entry is acknowledged")
            time.sleep(delay or 0.005)
            disk.cut_power()
        finally:
            writer.process.kill()
        writing.result()
    writer.wait()
    disk.restore_power()
    return acknowledged


def test_log_survives_power_cuts(disk, rounds, rng):
    log = Log(disk.path / "log")
    for number in rounds(5, extended=20):
        if number % ROUNDS_PER_LOG == 1:
            shutil.rmtree(log.path, ignore_errors=True)
            disk.restore_power()
            stored = 0
            sizes = [[SMALL, MEDIUM, LARGE], [LARGE], [SMALL]][number // ROUNDS_PER_LOG % 3]
        delay = None if rng.randrange(4) == 0 else rng.uniform(0, 0.1)
        required = cut_writer(disk, log, sizes, stored, delay)
        last = check_entries(log, functools.partial(lines, sizes), may_be_missing=required == 0)
        if last is not None:
            assert last >= required
            log.verify(status=CLEAN_OR_RECOVERABLE)
            stored = last


def test_power_cut_exposes_a_missing_sync(disk, inject):
    for attempt in range(10):
        log = Log(disk.path / f"log{attempt}")
        fault = inject(log.path, "fdatasync", "SKIP", count=0, files="*.wal")
        required = cut_writer(disk, log, [LARGE], 0, 0.02, env=fault.env)
        assert fault.hits
        if log.read(status=None).stdout.count("\n") < required:
            return
    pytest.fail("no entry was lost")


def test_cluster_survives_power_cuts(disk, cluster, rounds, rng):
    def write_large_values(node, index=0):
        """Returns the number of the last acknowledged value. The next may have been applied."""
        with contextlib.suppress(redis.RedisError):
            while node.call("SET", f"large{(index + 1) % 4}", text([LARGE], index + 1)) == "OK":
                index += 1
        return index

    cluster.nodes = cluster.create_nodes(3)
    for node in cluster:
        node.log = Log(disk.path / node.log.path.name)
        node.start()
    cluster.wait_until_ready()
    for number in rounds(3, extended=10):
        workload = Workload(f"round{number}", cluster)
        cluster.wait_for_writes()
        with ThreadPoolExecutor() as pool:
            large = pool.submit(write_large_values, cluster.leader()) if number % 2 else None
            try:
                time.sleep(rng.uniform(0, 0.2))
                pool.submit(rng.choice(cluster.nodes).try_call, "RAFT", "SNAPSHOT")
                time.sleep(rng.uniform(0, 0.03))
                disk.cut_power()
            finally:
                for node in cluster:
                    node.process.kill()
            last = large.result() if large else 0
        for node in cluster:
            node.wait()
        disk.restore_power()
        for node in cluster:
            node.start()
        cluster.wait_until_ready()
        workload.stop_and_verify()
        for node in cluster if last else []:
            (value,) = cluster.wait_until(
                lambda: node.try_call("MGET", f"large{last % 4}"), f"{node} serves reads"
            )
            assert value == text([LARGE], last)
        # The workload's stream would keep the large values in the log.
        cluster.wait_until(lambda: cluster[1].try_call("FLUSHALL"), "the data is deleted")
    cluster.stop_and_verify()
