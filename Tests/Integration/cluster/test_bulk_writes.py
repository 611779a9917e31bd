"""Catch-up and compaction under a large volume of writes.

The tests print measurements, which are meaningful with `--extended` on an idle host.
RAFTLOG_TEST_MIB sets the volume that each test writes.
"""

import contextlib
import filecmp
import os
import shutil
import time
from concurrent import futures

import pytest

from harness.process import spawn, wait_until

REQUESTED_MIB = int(os.environ.get("RAFTLOG_TEST_MIB", "0"))
MB = 1_000_000


def write(cluster, mebibytes, keys=1000):
    """Writes `mebibytes` MiB of data as values of 64 KiB each.

    The data is sent in chunks, so a retry after an election repeats at most 256 MiB.
    """

    def write_chunk(size):
        cluster.retry_on_election(lambda: cluster.leader().fill(size * 16, keys, 64 << 10))

    for done in range(0, mebibytes, 256):
        write_chunk(min(256, mebibytes - done))


def lagging_follower(cluster, mebibytes):
    """Kills a follower, writes without it, and returns it."""
    cluster.converge()
    follower = cluster.follower()
    follower.kill()
    write(cluster, mebibytes)
    return follower


def catch_up(follower, leader):
    last = leader.status()["durable"]
    follower.start()
    # Frequent polling would take processor time from the nodes.
    wait_until(
        lambda: follower.status().get("durable", 0) >= last, f"{follower} catches up", interval=0.1
    )


def identical_segments(log, other):
    """Returns the segments of `log` that have an identical copy in `other`.

    Segments are paired by their first index, because each node numbers its own files.
    """
    return [
        file
        for file in log.segments()
        for copy in other.path.glob(f"*-{file.name.rpartition('-')[2]}")
        if filecmp.cmp(file, copy, shallow=False)
    ]


def copy_and_sync(files):
    # Keep every copy, as the follower does. Deleting a copy would let the next one reuse its memory
    # in the page cache. That would distort the timing, because on a virtual machine reused memory
    # is several times faster than new memory.
    for file in files:
        with open(file, "rb") as source, open(file.name, "wb") as copy:
            shutil.copyfileobj(source, copy, 1 << 20)
            copy.flush()
            getattr(os, "fdatasync", os.fsync)(copy)


def seconds(action, *arguments):
    start = time.monotonic()
    action(*arguments)
    return time.monotonic() - start


def disk_usage(node):
    total = 0
    for file in node.log.path.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_blocks * 512
    return total


def test_lagging_follower_receives_sealed_segments_unchanged(cluster, capsys):
    mebibytes = REQUESTED_MIB or 256  # Enough for several sealed segments of full size.
    follower = lagging_follower(cluster.start("--snapshot-every", "off"), mebibytes)
    leader = cluster.leader()
    catch_up_time = seconds(catch_up, follower, leader)
    segments = identical_segments(leader.log, follower.log)
    assert len(segments) >= max(1, mebibytes // 256)
    copy_time = seconds(copy_and_sync, segments)
    size = sum(file.stat().st_size for file in segments)
    cluster.stop_and_verify()

    with capsys.disabled():
        print(
            f"\n{size // MB} MB in {len(segments)} segments: catch-up {catch_up_time:.3f} s, "
            f"local copy {copy_time:.3f} s, relative speed {copy_time / catch_up_time:.0%}"
        )


@pytest.mark.extended
@pytest.mark.needs("redis-benchmark")
def test_follower_catches_up_again_while_clients_write(cluster, capsys):
    follower = lagging_follower(cluster.start("--snapshot-every", "off"), 64)
    catch_up(follower, cluster.leader())
    follower.kill()
    write(cluster, REQUESTED_MIB or 256)
    leader = cluster.leader()

    def throughput(action, *arguments):
        first = leader.status()["durable"]
        duration = seconds(action, *arguments)
        return (leader.status()["durable"] - first) / duration

    load = ["-t", "set", "-r", 1000, "-n", 10**9, "-d", 100, "-c", 16, "-q"]
    clients = spawn("redis-benchmark", "-p", leader.client_port, *load, stdout=os.devnull)
    time.sleep(1)  # Warm-up for the measurement.
    during = throughput(catch_up, follower, leader)
    # The baseline also has three running nodes, because each one costs processor time.
    baseline = throughput(time.sleep, 3)
    # redis-benchmark exits at the first error reply, which an election can cause.
    ratio = f"{during / baseline:.0%}" if clients.poll() is None else "not measured"
    clients.kill()
    clients.wait()
    cluster.stop_and_verify()

    with capsys.disabled():
        print(f"\nthroughput during catch-up, relative to the baseline: {ratio}")


@pytest.mark.parametrize(
    "log_max_mb, keys, directory_max_mb, mebibytes",
    [
        pytest.param(32, 125, 75, 128, id="32MB"),
        pytest.param(256, 1000, 600, 512, id="256MB", marks=pytest.mark.extended),
    ],
)
def test_compaction_keeps_up_with_overwrites_under_log_max(
    cluster, capsys, log_max_mb, keys, directory_max_mb, mebibytes
):
    mebibytes = REQUESTED_MIB or mebibytes
    cluster.start("--log-max", f"{log_max_mb}MB")
    sizes = []
    with futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(write, cluster, mebibytes, keys)
        while futures.wait([writer], timeout=0.05).not_done:
            sizes += map(disk_usage, cluster)
        writer.result()
    sizes += map(disk_usage, cluster)
    assert 0 < max(sizes) <= directory_max_mb * MB
    elections = sum(node.stderr.count("role=leader") for node in cluster)
    applied = cluster.converge()

    for node in cluster:
        node.kill()
    start = time.monotonic()
    for node in cluster:
        node.start()
    cluster.wait_until_ready()
    restart_time = time.monotonic() - start
    assert cluster.converge() >= applied
    cluster.stop_and_verify()

    with capsys.disabled():
        print(
            f"\n{mebibytes} MiB written: largest directory {max(sizes) // MB} MB, "
            f"elections {elections}, ready {restart_time:.3f} s after restart"
        )
