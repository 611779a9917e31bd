"""Commands that run concurrently with a writer, and signals that end the writer."""

import json
import signal
from pathlib import Path
from subprocess import PIPE, TimeoutExpired

import pytest

from harness.faults import flip_bits
from harness.output import has_line, quiet
from harness.process import TIMEOUT, Exit, raftlog, run, spawn, wait_until, walinspect

# A program may die from SIGTERM or handle it and exit with 143. A shell reports both as 143.
TERMINATED = (-signal.SIGTERM, 128 + signal.SIGTERM)


@pytest.fixture
def writer(log):
    writer = log.writer()
    writer.send("one", "two")
    return writer


@pytest.mark.parametrize(
    "command",
    [
        "raftlog append --data",
        "raftlog trim --through 1 --data",
        "raftlog truncate --after 1 --data",
        "walinspect repair --apply",
    ],
)
def test_second_writer_is_locked_out(log, writer, command):
    assert has_line(run(*command.split(), log, status=Exit.LOCKED).stderr, f"{log}.*locked")


def test_dump_does_not_judge_entries_that_are_appended_while_it_runs(log, writer, rng):
    # The output fills the pipe, so the dump waits long before it reaches the end of the log.
    writer.send(*(rng.randbytes(50_000).hex() for _ in range(55)))
    dump = spawn("walinspect", "dump", "--payload", log, stdout=PIPE)
    dump.stdout.read(1)
    writer.send("later")
    assert b"not in the log" not in dump.stdout.read()
    assert dump.wait(TIMEOUT) == 0


def test_read_sees_acknowledged_entries(log, writer):
    assert quiet(log.read()).stdout == "one\ntwo\n"


def test_verify_and_stat_report_the_writer(log, writer):
    assert quiet(log.verify()).lines[-1] == "verdict: clean (live)"
    assert quiet(log.verify("--json")).records[-1]["isLive"] is True
    assert has_line(quiet(walinspect("stat", log)).stdout, "^writer +running")


@pytest.mark.parametrize("command", ["ls", "terms", "dump", "explain", "salvage --to -"])
def test_inspection_needs_no_lock(log, writer, command):
    walinspect(*command.split(), log)


@pytest.mark.parametrize("command", ["raftlog read --follow --data", "walinspect follow"])
def test_follow_waits_silently_for_a_future_index(log, writer, command):
    tailer = spawn(*command.split(), log, "--from", 9, stdout=PIPE, stderr=PIPE)
    with pytest.raises(TimeoutExpired):
        tailer.wait(0.5)
    tailer.terminate()
    assert tailer.communicate(timeout=TIMEOUT) == (b"", b"")


@pytest.mark.parametrize(
    "start, expected",
    [(["--from", 4], b"four\nfive\n"), ([], b"one\ntwo\nthree\nfour\nfive\n")],
    ids=["future index", "first index"],
)
def test_read_follow_prints_its_range_and_exits(log, writer, start, expected):
    command = ["raftlog", "read", "--data", log, "--follow", *start, "--to", 5]
    tailer = spawn(*command, stdout=PIPE, stderr=PIPE)
    writer.send("three", "four", "five")
    assert tailer.communicate(timeout=TIMEOUT) == (expected, b"")
    assert tailer.returncode == Exit.OK


def test_follow_fails_at_a_corrupt_entry_that_was_synced(log, writer):
    tailer = spawn("raftlog", "read", "--data", log, "--follow", stdout=PIPE, stderr=PIPE)
    assert tailer.stdout.read(8) == b"one\ntwo\n"
    tailer.send_signal(signal.SIGSTOP)
    writer.send("victim", "later")
    flip_bits(*log.find(b"victim"))
    tailer.send_signal(signal.SIGCONT)
    assert tailer.wait(TIMEOUT) == Exit.CORRUPT


def test_walinspect_follow_prints_entries_until_terminated(sample):
    output = Path("output")
    tailer = spawn("walinspect", "follow", sample, "--from", 799, "--json", stdout=output)
    sample.append([801])
    wait_until(
        lambda: output.read_text().count("\n") >= 3 or tailer.poll() is not None,
        "three entries are printed",
    )
    tailer.terminate()
    assert tailer.wait(TIMEOUT) in TERMINATED
    records = [json.loads(line) for line in output.read_text().splitlines()]
    assert [record["index"] for record in records] == [799, 800, 801]
    assert {record["format"] for record in records} == {"walinspect.follow/1"}


def test_inherited_ignored_sigint_stays_ignored(log):
    """A shell starts its background jobs with SIGINT ignored."""
    writer = log.writer(preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_IGN))
    writer.send("one")
    writer.process.send_signal(signal.SIGINT)
    assert writer.send("two") == 2
    assert writer.close() == Exit.OK


def test_sigterm_closes_the_log_and_drops_an_unfinished_line(log, writer):
    writer.process.stdin.write(b"unfinished")
    writer.process.terminate()
    assert writer.wait() in TERMINATED
    assert has_line(writer.stderr, "^2 entries")
    assert quiet(log.read()).stdout == "one\ntwo\n"
    assert quiet(log.verify()).lines[-1] == "verdict: clean"


def test_acknowledged_entries_survive_sigkill(log, writer):
    writer.kill()
    assert log.read().stdout == "one\ntwo\n"
    verdict = log.verify("--json", status=(Exit.OK, Exit.RECOVERABLE)).records[-1]["verdict"]
    assert log.verify(status=None).lines[-1].startswith(f"verdict: {verdict}")


def test_salvage_ignores_a_writer_that_starts_during_the_export(log):
    raftlog("append", "--data", log, input="old\n" * 200_000)
    export = spawn("walinspect", "salvage", log, "--to", "-", stdout=PIPE)
    assert export.stdout.readline() == b"old\n"
    raftlog("truncate", "--data", log, "--after", 199_999)
    raftlog("append", "--data", log, input="new\n" * 10)
    assert export.stdout.read() == b"old\n" * 199_999
    assert export.wait(TIMEOUT) == Exit.OK
