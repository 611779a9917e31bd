"""Entries that are synced one at a time take little space once they have been repacked."""

import contextlib
import os
import signal
import sqlite3
import statistics
import subprocess
import threading
import time
from datetime import datetime, timezone
from pathlib import Path

import pytest

from harness.durability import CLEAN_OR_RECOVERABLE, StreamingWriter, check_entries
from harness.log import Log
from harness.process import process_status, raftlog, run, spawn, wait_until, walinspect

EAGER = "--max-padding-bytes", 0, "--segment-bytes", 128 << 10
NEVER = "--max-padding-bytes", 1 << 60
COUNTS = [3000, pytest.param(200_000, marks=pytest.mark.benchmark)]


def line(index):
    return f"{index:09} {index * 0x9E3779B97F4A7C15**3 % 16**47:047x}"


def lines(first, last):
    return "".join(f"{line(index)}\n" for index in range(first, last + 1)).encode()


def stat(log):
    return walinspect("stat", "--json", log).records[0]


def used_bytes(log):
    """The size of the segments without their preallocated space."""
    size = 0
    for file in log.segments():
        with contextlib.suppress(FileNotFoundError):
            size += len(file.read_bytes().rstrip(b"\0"))
    return size


def wait_for_bound(log, count, payload_bytes):
    """Waits for the log to settle, and returns its size."""
    bound = 1.5 * count * (payload_bytes + 24) + (4 << 20)
    wait_until(lambda: used_bytes(log) <= bound, f"{log} is within {bound} bytes", interval=0.5)
    return used_bytes(log)


def sqlite_bytes(count):
    with contextlib.closing(sqlite3.connect("rows.db")) as database, database:
        database.execute("CREATE TABLE log (id INTEGER PRIMARY KEY, time INTEGER, payload BLOB)")
        rows = ((i, 1_800_000_000_000 + i, line(i).encode()) for i in range(1, count + 1))
        database.executemany("INSERT INTO log VALUES (?, ?, ?)", rows)
    return Path("rows.db").stat().st_size


@pytest.mark.parametrize("count", COUNTS)
def test_idle_standalone_log_meets_the_bound_while_it_is_read(log, count):
    writer = log.writer()
    writer.send(line(1))
    follower = spawn("raftlog", "read", "--data", log, "--follow", stdout=Path("followed"))
    writer.send(*map(line, range(2, count + 1)))
    # This reader blocks on its output until its segments have been deleted.
    stalled = spawn("raftlog", "read", "--data", log, stdout=subprocess.PIPE)
    first = stalled.stdout.readline()
    size = wait_for_bound(log, count, 57)
    print(f"{size:,} bytes in {len(log.segments())} files; SQLite takes {sqlite_bytes(count):,}")
    assert first + stalled.stdout.read() == lines(1, count) and stalled.wait() == 0
    writer.send(line(count + 1))
    expected = lines(1, count + 1)
    wait_until(lambda: Path("followed").stat().st_size >= len(expected), "the follower catches up")
    assert Path("followed").read_bytes() == expected and follower.poll() is None
    assert writer.close() == 0
    assert stat(log)["repackedSegments"] > 0
    log.verify()


@pytest.mark.parametrize("count", COUNTS)
def test_every_node_meets_the_bound(cluster, count):
    cluster.start()
    for index in range(count):
        cluster.wait_until(
            lambda index=index: cluster[1].try_call("XADD", "s", "*", "", line(index)), "a write"
        )
    cluster.converge()
    for node in cluster:
        # The command adds 48 bytes to its value.
        print(f"{node}: {wait_for_bound(node.log, count, 57 + 48):,} bytes")
        cluster.wait_until(
            lambda node=node: node.metric("raftlog_repacked_bytes_total"), "the metric rises"
        )
        assert node.call("XRANGE", "s", "-", "+", "COUNT", 1)[0][1] == ["", line(0)]
    cluster.stop_and_verify()


def test_reader_outlasts_a_writer_that_starts_later(log):
    writer = log.writer(*NEVER)
    writer.send(*map(line, range(1, 3001)))
    assert writer.close() == 0
    active = log.segments()[-1]
    stalled = spawn("raftlog", "read", "--data", log, stdout=subprocess.PIPE)
    first = stalled.stdout.readline()
    writer = log.writer(*EAGER)
    wait_until(lambda: writer.send("later") and not active.exists(), "a repack", interval=0)
    assert first + stalled.stdout.read() == lines(1, 3000) and stalled.wait() == 0


def test_reader_continues_after_a_repack_of_more_segments_than_it_keeps_open(log):
    writer = log.writer(*NEVER, "--segment-bytes", 1 << 18)
    writer.send(*map(line, range(1, 5001)))
    assert writer.close() == 0
    unread = log.segments()[-12]
    script = 'ulimit -n 64 && exec raftlog read --data "$0"'
    stalled = spawn("sh", "-c", script, log, stdout=subprocess.PIPE)
    first = stalled.stdout.readline()
    writer = log.writer(*EAGER)
    wait_until(lambda: writer.send("later") and not unread.exists(), "a repack", interval=0)
    assert first + stalled.stdout.read() == lines(1, 5000) and stalled.wait() == 0


def test_acknowledged_entries_survive_sigkill_during_repacking(log, rounds, rng):
    stored = log.writer(*EAGER)
    stored.send(line(1))
    assert stored.close() == 0
    stored = 1
    for _ in rounds(10, extended=60):
        writer = log.writer(*EAGER)
        threading.Timer(rng.uniform(0, 0.3), writer.process.kill).start()
        while writer.try_send(line(stored + 1)):
            stored += 1
        assert writer.wait() == -signal.SIGKILL
        last = check_entries(log, lines)
        assert last >= stored
        stored = last
        log.verify(status=CLEAN_OR_RECOVERABLE)
    assert stored < 500 or stat(log)["repackedSegments"] > 0


@pytest.mark.extended
def test_tools_succeed_while_the_log_is_repacked(log):
    writer, is_done = log.writer(*EAGER), threading.Event()
    writer.send(line(1))

    def write():
        index = 1
        while not is_done.wait(0.001):
            index = writer.send(line(index + 1))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        for _ in range(30):
            check_entries(log, lines)
            for command in "verify", "stat", "ls", "dump", "terms", "salvage":
                walinspect(command, log, *(["--to", "-"] if command == "salvage" else []))
            walinspect("diff", log, log)
            raftlog("backup", "--data", log, "--to", "archive")
    finally:
        is_done.set()
        thread.join()
    raftlog("restore", "--from", "archive", "--data", "restored")
    assert check_entries(Log("restored"), lines) > 100


def drop_caches(log):
    for file in log.segments():
        with file.open("rb") as opened:
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@pytest.mark.benchmark
@pytest.mark.linux
def test_repacking_is_cheap_and_speeds_up_replay():
    """Two writers take turns of one second. Each is stopped during the other's turn."""
    logs = Log("repacked"), Log("plain")
    writers = logs[0].writer(), logs[1].writer(*NEVER)
    counts, backlog = [0, 0], 0
    for turn in range(120):
        i = turn % 2
        writers[1 - i].process.send_signal(signal.SIGSTOP)
        writers[i].process.send_signal(signal.SIGCONT)
        end = time.monotonic() + 1
        while time.monotonic() < end:
            counts[i] = writers[i].send(line(counts[i] + 1))
        if i == 1:
            headers = [file.open("rb").read(29) for file in logs[0].segments()]
            backlog = max(backlog, sum(header[28] == 0 for header in headers) - 1)
    writers[0].process.send_signal(signal.SIGCONT)
    peaks = [int(process_status(w.process.pid)["VmHWM"].split()[0]) << 10 for w in writers]
    assert [writer.close() for writer in writers] == [0, 0]

    def replay(log):
        drop_caches(log)
        start = time.monotonic()
        log.read("--to", min(counts), stdout=subprocess.DEVNULL)
        return time.monotonic() - start

    speedup = statistics.median(replay(logs[1]) / replay(logs[0]) for _ in range(3))
    print(f"throughput {counts[0] / counts[1]:.3f} ({counts} entries), backlog {backlog} segments")
    print(f"cold replay {speedup:.1f} times as fast, {peaks[0] - peaks[1]:,} more bytes of memory")
    assert counts[0] >= 0.9 * counts[1] and backlog <= 4
    assert speedup >= 2 and peaks[0] - peaks[1] <= 16e6


@pytest.mark.benchmark
@pytest.mark.linux
def test_seek_by_time_reads_little_of_a_large_log(log):
    writer = StreamingWriter(log, "--codec", "none")
    chunk = (b"x" * 999 + b"\n") * 10_000
    for number in range(1000):
        if number == 600:
            writer.wait_until_acknowledged(6_000_000)
            time.sleep(0.01)
            middle = datetime.now(timezone.utc).isoformat(timespec="milliseconds")
        writer.send(chunk)
    assert writer.close() == 0

    def bytes_read(*arguments):
        command = "raftlog", "read", "--data", log, "--json", "--to", 6_000_001, *arguments
        result = run("strace", "-f", "-e", "trace=pread64", "-o", "trace", *command)
        assert [entry["index"] for entry in result.records] == [6_000_001]
        calls = [call for call in Path("trace").read_text().splitlines() if ") = " in call]
        return sum(int(call.rsplit("= ", 1)[1]) for call in calls)

    by_time, by_index = bytes_read("--since", middle), bytes_read("--from", 6_000_001)
    print(f"by time {by_time:,} bytes, by index {by_index:,} bytes, including the open")
    assert by_time - by_index < 4e6
