"""Runs `raftlog` under strace to check that it makes the syncs that the simulator assumes.

harness/sync_order.py lists the rules.
"""

import re
from pathlib import Path

import pytest

from harness.log import Log
from harness.process import Exit, run, unavailable
from harness.sync_order import STRACE, SyncOrderChecker, unescape

pytestmark = [pytest.mark.linux, pytest.mark.needs("strace")]

TRACE = Path("trace")
TRACED = (*STRACE, "-o", TRACE)
SMALL_SEGMENTS = ("--segment-bytes", 16384, "--codec", "none")


@pytest.fixture(autouse=True)
def tracing_is_permitted(prerequisites, scratch):
    result = run("strace", "-f", "-o", TRACE, "true", status=None)
    if result.status != 0:
        unavailable(f"strace cannot trace here: {result.stderr}")


def check_trace(stored=0, check_removals=False, **minimums):
    """Checks the trace against the rules in harness/sync_order.py.

    `minimums` states how often each kind of operation must occur, so the check cannot pass merely
    because the checker recognized nothing.
    """
    counts = SyncOrderChecker(Path.cwd(), stored, check_removals).check(TRACE.read_text())
    for operation, minimum in minimums.items():
        assert counts[operation] >= minimum, f"too few {operation}"


def check_single_appends(log, count, *arguments, stored=0, **minimums):
    writer = log.writer(*arguments, prefix=TRACED)
    for index in range(stored + 1, stored + count + 1):
        assert writer.send(f"line {index} {'x' * 1000}") == index
    assert writer.close() == Exit.OK
    check_trace(stored, indices=count, batches=count, **minimums)


def check_stream(log, lines, *arguments, **minimums):
    text = "".join(f"{line}\n" for line in lines)
    run(
        *TRACED, "raftlog", "append", "--data", log, "--acks", *arguments, input=text, stdout="acks"
    )
    check_trace(indices=len(lines), **minimums)


def test_new_log_syncs_in_order(log):
    check_single_appends(log, 5, syncs=10, creations=6, renames=2, directories=1)


def test_reopened_log_syncs_in_order(log):
    log.append(range(5))
    check_single_appends(log, 5, stored=5, syncs=8, renames=2)


def test_recovery_after_sigkill_syncs_in_order(log):
    """Recovery copies the tail that the killed writer left into a new segment."""
    log.append(range(10))
    writer = log.writer()
    stored = writer.send("one more")
    writer.kill()
    check_single_appends(log, 3, stored=stored, syncs=8, renames=2)


def test_segment_rollover_and_compaction_sync_in_order(scratch):
    log = Log(scratch / "new/nested/log")
    check_single_appends(log, 40, *SMALL_SEGMENTS, syncs=160, renames=15, directories=3)
    run(*TRACED, "raftlog", "trim", "--data", log, "--through", 36)
    check_trace(stored=40, check_removals=True, removals=10, syncs=4)
    check_single_appends(log, 10, *SMALL_SEGMENTS, stored=40, renames=3)


@pytest.mark.parametrize(
    "mode",
    ["always", *(pytest.param(m, marks=pytest.mark.extended) for m in ("interval", "never"))],
)
def test_streamed_input_syncs_in_order(log, mode):
    arguments = ["--segment-bytes", 65536, "--codec", "none", "--sync", mode]
    check_stream(log, range(1, 1_500_001), *arguments, batches=5, renames=6)


def test_large_batches_sync_in_order(log):
    check_stream(log, ["x" * 3000] * 2000, batches=2)


def test_interval_mode_syncs_before_acknowledging(log):
    check_single_appends(log, 5, "--sync", "interval")


@pytest.mark.parametrize(
    "rule, file", [(1, r".*\.wal"), (2, ""), (3, r".*\.tmp"), (4, "/log"), (5, "/log/MANIFEST-.")]
)
def test_checker_detects_missing_syncs(scratch, log, rule, file):
    check_single_appends(log, 1)
    syncs = rf"(sync\(\d+)<{re.escape(str(scratch))}{file}>"
    lines = TRACE.read_text().splitlines(keepends=True)
    hidden = (
        re.sub("<.*?>", "</another/file>", line, count=1)
        if "sync(" in line and re.search(syncs, unescape(line))
        else line
        for line in lines
    )
    TRACE.write_text("".join(hidden))
    with pytest.raises(AssertionError, match=f"rule {rule}"):
        check_trace()
