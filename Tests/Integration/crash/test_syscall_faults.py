"""Injects system call failures into the real programs.

A sweep repeats a small workload and fails the first matching call, then the second, and so on,
until a run completes without reaching the fault. Each sweep requires a minimum number of faults,
so it cannot pass because the injection has stopped working.
"""

import shutil

import pytest

from harness.durability import CLEAN_OR_RECOVERABLE, check_entries
from harness.process import Exit, run

pytestmark = pytest.mark.linux

SMALL_SEGMENTS = ("--segment-bytes", 16384, "--codec", "none")
FAULT_COUNTS = {"once": 1, "persistent": 0}
COMMANDS = {
    "read": ("raftlog", "read", "--data"),
    "append": ("raftlog", "append", "--data"),
    "verify": ("walinspect", "verify"),
}


def extended(*values):
    return pytest.param(*values, marks=pytest.mark.extended)


def line(index):
    """Returns a line whose batch occupies one page, so three batches need a second segment."""
    return f"line {index} {'0' * 999}"


def lines(first, last):
    return "".join(f"{line(i)}\n" for i in range(first, last + 1)).encode()


def prepare(log, state):
    """Creates a "new", "killed" or "closed" log and returns its last index."""
    log.path.mkdir()
    if state == "killed":
        writer = log.writer(*SMALL_SEGMENTS)
        assert writer.send(line(1), line(2), line(3)) == 3
        writer.kill()
        return 3
    if state == "closed":
        for index in range(1, 6):
            log.append([line(index)], *SMALL_SEGMENTS)
        return 5
    return 0


def sweep(inject, log, call, kind, duration, min_faults):
    """Yields a fault for each matching call in turn, and restores the log in between."""
    original = log.copy("original")
    for nth in range(1, 1001):
        print(f"{kind} at {call} number {nth}")
        fault = inject(log.path, call, kind, nth=nth, count=FAULT_COUNTS[duration])
        yield fault
        if not fault.hits:
            break
        shutil.rmtree(log.path)
        original.copy(log.path)
    assert nth > min_faults, "the workload made too few matching calls"


def append_and_check(log, fault, stored, last):
    """Appends one entry at a time up to `last`, then checks the log without the fault.

    Returns the writer's exit status and the last acknowledged index.
    """
    writer = log.writer(*SMALL_SEGMENTS, env=fault.env)
    acknowledged = stored
    while acknowledged < last and (index := writer.try_send(line(acknowledged + 1))) is not None:
        assert index == acknowledged + 1
        acknowledged = index
    status = writer.close()
    print(f"  first fault {fault.hits[:1]}, status {status}, acknowledged {acknowledged}")
    assert writer.process.stdout.read() == b"", "unexpected acknowledgement"
    if status == Exit.OK:
        assert acknowledged == last
    else:
        assert str(log) in writer.stderr

    count = check_entries(log, lines, may_be_missing=acknowledged == 0)
    if count is None:  # The writer failed before it had created the log.
        log.verify(status=(*CLEAN_OR_RECOVERABLE, Exit.NOT_FOUND))
        count = 0
    else:
        log.verify(status=CLEAN_OR_RECOVERABLE)
    assert acknowledged <= count <= last
    if status == Exit.NO_SPACE:
        assert count == acknowledged, "a rejected entry is in the log"

    log.append([line(count + 1)])
    assert check_entries(log, lines) == count + 1
    log.verify()
    return status, acknowledged


def allowed_statuses(hits, kind, duration, has_appended):
    """The statuses with which `append` may exit, given the first call that failed."""
    if not hits:
        return {Exit.OK}
    if kind == "EIO":
        return {Exit.IO_ERROR}
    call, file = hits[0].split(" ", 1)
    if call in ("fsync", "fdatasync"):
        # After a failed sync, an open log is unusable and reports an I/O error. Before the first
        # append, the log may still be opening, and can then report a full disk instead.
        return {Exit.IO_ERROR} if has_appended else {Exit.IO_ERROR, Exit.NO_SPACE}
    if call == "pwrite" and file in ("MANIFEST-0", "MANIFEST-1"):
        # Manifests are overwritten in place, so ENOSPC indicates an unreliable disk. If the fault
        # persists, the thread that preallocates segments may report its own ENOSPC first.
        return {Exit.IO_ERROR} if duration == "once" else {Exit.IO_ERROR, Exit.NO_SPACE}
    if duration == "persistent":
        # Rolling back the failed write may fail as well.
        return {Exit.OK, Exit.IO_ERROR, Exit.NO_SPACE}
    if file == "reserve":
        # The reserve is not needed yet, and its allocation is retried later.
        return {Exit.OK}
    # The writer can omit a footer or a sync marker, but not an entry.
    return {Exit.OK, Exit.NO_SPACE}


@pytest.mark.parametrize(
    "state, call, kind, duration, min_faults, min_no_space",
    [
        ("new", "fdatasync", "EIO", "once", 20, 0),
        extended("new", "pwrite", "EIO", "once", 20, 0),
        ("new", "pwrite", "ENOSPC", "once", 20, 5),
        extended("new", "pwrite", "ENOSPC", "persistent", 20, 5),
        extended("new", "fdatasync", "ENOSPC", "once", 20, 0),
        extended("new", "fsync", "EIO", "once", 5, 0),
        extended("new", "fallocate", "ENOSPC", "once", 3, 2),
        extended("new", "openat", "ENOSPC", "once", 5, 3),
        extended("new", "renameat", "EIO", "once", 3, 0),
        extended("new", "unlinkat", "EIO", "once", 3, 0),
        extended("new", "ftruncate", "EIO", "once", 1, 0),
        extended("killed", "fdatasync", "EIO", "once", 10, 0),
        extended("killed", "pwrite", "EIO", "once", 10, 0),
        extended("killed", "pwrite", "ENOSPC", "persistent", 10, 1),
        ("killed", "fsync", "EIO", "once", 3, 0),
        extended("killed", "openat", "EIO", "once", 3, 0),
    ],
)
def test_append_reports_failure_and_keeps_acknowledged_entries(
    inject, log, state, call, kind, duration, min_faults, min_no_space
):
    stored, statuses = prepare(log, state), []
    for fault in sweep(inject, log, call, kind, duration, min_faults):
        status, acknowledged = append_and_check(log, fault, stored, last=4 if stored else 3)
        assert status in allowed_statuses(fault.hits, kind, duration, acknowledged > stored)
        statuses.append(status)
    assert statuses.count(Exit.NO_SPACE) >= min_no_space


@pytest.mark.parametrize("state", ["new", "killed"])
@pytest.mark.parametrize(
    "kind, nth, step, min_faults",
    [
        pytest.param("EINTR", 1, 2, 20, id="odd-calls-interrupted"),
        pytest.param("EINTR", 2, 2, 20, id="even-calls-interrupted"),
        pytest.param("SHORT", 1, 2, 10, id="odd-calls-short"),
        pytest.param("SHORT", 2, 2, 10, id="even-calls-short"),
        pytest.param("SHORT", 1, 1, 20, id="all-calls-short"),
    ],
)
def test_append_retries_interrupted_and_short_calls(
    inject, log, state, kind, nth, step, min_faults
):
    stored = prepare(log, state)
    # Recovery also reads, so "p*" selects both pread and pwrite.
    calls = "*" if kind == "EINTR" else {"new": "pwrite", "killed": "p*"}[state]
    fault = inject(log.path, calls, kind, nth=nth, step=step, count=0)
    status, _ = append_and_check(log, fault, stored, last=6 if stored else 5)
    assert status == Exit.OK
    assert len(fault.hits) >= min_faults


@pytest.mark.parametrize(
    "command, min_faults", [("read", 10), extended("verify", 10), extended("append", 5)]
)
def test_read_error_is_not_mistaken_for_corrupt_or_missing_data(inject, log, command, min_faults):
    stored, errors = prepare(log, "closed"), 0
    for fault in sweep(inject, log, "pread", "EIO", "persistent", min_faults):
        result = run(*COMMANDS[command], log, env=fault.env, status=(Exit.OK, Exit.IO_ERROR))
        failed = result.status == Exit.IO_ERROR
        errors += failed
        if not fault.hits:
            assert not failed, result
        elif command == "verify":
            assert failed, "verify reported a clean log that it could not read entirely"
        if command == "read":
            assert result.stdout_bytes == lines(1, len(result.lines) if failed else stored)
        assert check_entries(log, lines) == stored
    assert errors >= min_faults


@pytest.mark.parametrize("kind", ["EINTR", "SHORT"])
@pytest.mark.parametrize("command", ["read", "verify"])
def test_interrupted_and_short_reads_do_not_change_the_output(inject, log, command, kind):
    prepare(log, "closed")
    expected = run(*COMMANDS[command], log).stdout_bytes
    fault = inject(log.path, "pread", kind, step=2, count=0)
    assert run(*COMMANDS[command], log, env=fault.env).stdout_bytes == expected
    assert fault.hits
