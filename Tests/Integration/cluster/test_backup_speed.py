"""Compares backup, restore and archiving with baselines from the same run. Use `-s` for figures."""

import os
import random
import shutil
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.archive import with_time
from harness.cluster import Cluster
from harness.process import run
from harness.resp import Connection, encode

pytestmark = [pytest.mark.benchmark, pytest.mark.linux]
PIPELINE = 64


def add_records(node, size, record_bytes, clients=4):
    """Appends `size` bytes of incompressible records, and returns the time in seconds."""

    def write(client):
        rng = random.Random(client)
        records = (rng.randbytes(record_bytes) for _ in range(PIPELINE))
        request = b"".join(encode(b"XADD", b"s%d" % client, b"*", b"v", r) for r in records)
        with Connection(node.client_port) as connection:
            for _ in range(size // (clients * PIPELINE * record_bytes)):
                connection.send(request)
                assert all(connection.read_reply().startswith(b"$") for _ in range(PIPELINE))

    start = time.monotonic()
    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(write, range(clients)))
    return time.monotonic() - start


def measure(source, *command):
    """Runs a command with `source` out of the page cache. Returns seconds and peak bytes."""
    os.sync()
    for file in filter(os.path.isfile, source.rglob("*")):
        with open(file, "rb") as opened:
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    result = run("time", "--format=%e %M", *command, timeout=600)
    seconds, kibibytes = result.stderr.split()[-2:]
    return float(seconds), int(kibibytes) << 10


def report(name, ratios):
    median = statistics.median(ratios)
    print(f"\n{name}: {median:.2f} ({' '.join(f'{ratio:.2f}' for ratio in ratios)})")
    return median


@pytest.mark.needs("time")
def test_backup_and_restore_of_5_gb_against_a_synced_copy(cluster, scratch, rounds):
    node = cluster.start(size=1)[1]
    add_records(node, 5 * 10**9, record_bytes=4096)
    node.stop()
    data, copy, archive = node.log.path, scratch / "copy", scratch / "archive"
    ratios, memory = {"backup": [], "restore": []}, 0
    for _ in rounds(3, extended=3):
        script = 'cp -r --reflink=never --sparse=never "$0" "$1" && sync -f "$1"'
        baseline, _ = measure(data, "sh", "-c", script, data, copy)
        shutil.rmtree(copy)
        for name, source, arguments in [
            ("backup", data, ["--data", data, "--to", archive]),
            ("restore", archive, ["--from", archive, "--data", copy]),
        ]:
            seconds, peak = measure(source, "raftlog", name, *arguments)
            print(f"{name}: {seconds} s and {peak // 10**6} MB; copy: {baseline} s")
            ratios[name].append(baseline / seconds)
            memory = max(memory, peak)
        shutil.rmtree(copy)
        shutil.rmtree(archive)
    assert min([report(name, values) for name, values in ratios.items()]) >= 0.5
    assert memory < 100 * 10**6


@pytest.mark.needs("time")
def test_memory_to_list_and_prune_200_000_objects(log, scratch):
    archive = scratch / "archive"
    backup = ["raftlog", "backup", "--data", log, "--to", archive]
    log.append(["first"])
    run(*backup)
    (file,) = archive.glob("*/entries-*")
    name, contents = str(file.relative_to(archive)), file.read_bytes()
    for milliseconds in range(200_000):
        (archive / with_time(name, milliseconds)).write_bytes(contents)
    run("raftlog", "trim", "--data", log, "--through", 1)
    for command in ["walinspect", "ls", archive], backup, backup, [*backup, "--retention=1ms"]:
        log.append(["more"])
        seconds, peak = measure(log.path, *command)
        print(f"{command[1]}: {seconds} s and {peak // 10**6} MB")
        assert peak < 64 * 10**6
    assert len(list(archive.glob("*/*"))) < 20


@pytest.mark.parametrize(("record_bytes", "size"), [(100, 50 * 10**6), (4096, 500 * 10**6)])
def test_throughput_of_writers_with_archiving(scratch, rounds, record_bytes, size):
    def seconds(*arguments):
        cluster = Cluster().start(*arguments)
        result = add_records(cluster.leader(), size, record_bytes)
        if arguments:
            # An archiver that falls behind would leave the writers more than their share.
            status = cluster.leader().status()
            assert status["archive_last"] > 0.8 * status["commit"]
        cluster.stop()
        for directory in [node.log.path for node in cluster] + [scratch / "archive"]:
            shutil.rmtree(directory, ignore_errors=True)
        os.sync()
        return result

    ratios = [seconds() / seconds("--archive", scratch / "archive") for _ in rounds(7, extended=7)]
    assert report(f"writers of {record_bytes}-byte records", ratios) >= 0.8
