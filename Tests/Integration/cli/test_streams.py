"""Standard streams that are closed, full or unreadable."""

import os
import signal
from pathlib import Path
from subprocess import PIPE

import pytest

from harness.output import has_line, quiet
from harness.process import TIMEOUT, Exit, raftlog, run, spawn


def closed(first, last):
    """Returns `run` options that close descriptors `first` through `last` in the program."""
    return {"preexec_fn": lambda: os.closerange(first, last + 1)}


def unwritable(stream, descriptor):
    """Runs a test twice: once with the stream closed, and once with it writing to /dev/full.

    The test receives the options for `run` in its `streams` parameter.
    """
    full = pytest.param({stream: "/dev/full"}, marks=pytest.mark.linux)
    cases = [closed(descriptor, descriptor), full]
    return pytest.mark.parametrize("streams", cases, ids=["closed", "full"])


@pytest.mark.parametrize("command", ["raftlog read --data", "walinspect dump"])
def test_broken_pipe_ends_a_reader_silently(log, command):
    log.append(range(1, 200_001))
    process = spawn(*command.split(), log, stdout=PIPE, stderr="reader.stderr")
    first_line = run("head", "-n", 1, stdin=process.stdout).stdout
    process.stdout.close()
    # The status depends on whether the pipe closed before the last write.
    assert process.wait(TIMEOUT) in (Exit.OK, -signal.SIGPIPE, 128 + signal.SIGPIPE)
    assert Path("reader.stderr").read_text() == ""
    if command.startswith("raftlog"):
        assert first_line == "1\n"


@unwritable("stdout", 1)
@pytest.mark.parametrize("count", [5, 200_000])
@pytest.mark.parametrize("command", ["raftlog read --data", "walinspect dump"])
def test_reader_reports_unwritable_output(log, command, count, streams):
    log.append(range(count))
    result = run(*command.split(), log, status=Exit.IO_ERROR, **streams)
    assert has_line(result.stderr, "standard output.*incomplete")


def test_append_reports_unreadable_input(log):
    directory = os.open(".", os.O_RDONLY)
    result = raftlog("append", "--data", log, stdin=directory, status=Exit.IO_ERROR)
    os.close(directory)
    assert has_line(result.stderr, "standard input.*directory")


@unwritable("stdout", 1)
def test_entry_is_kept_when_its_acknowledgement_cannot_be_printed(log, streams):
    assert "acknowledg" in log.append(["one"], "--acks", status=Exit.IO_ERROR, **streams).stderr
    assert (log.path / "LOCK").read_bytes() == b""
    assert quiet(log.read()).stdout == "one\n"
    quiet(log.verify())


def test_log_files_do_not_reuse_closed_standard_descriptors(log):
    log.append(["one"])
    raftlog("append", "--data", log, "--acks", status=Exit.IO_ERROR, **closed(0, 2))
    assert (log.path / "LOCK").read_bytes() == b""
    assert quiet(log.read()).stdout == "one\n"
    quiet(log.verify())


def test_broken_acknowledgement_pipe_ends_append_while_input_is_open(log):
    writer = log.writer()
    writer.process.stdout.close()
    writer.process.stdin.write(b"one\n")
    assert writer.wait() == Exit.IO_ERROR
    assert "acknowledg" in writer.stderr
    assert quiet(log.read()).stdout == "one\n"
    quiet(log.verify())


@unwritable("stderr", 2)
def test_recovery_proceeds_when_its_warning_cannot_be_printed(log, streams):
    writer = log.writer()
    writer.send("one", "two")
    writer.kill()
    (log.path / "0000000077-00000000000000000001.wal").write_bytes(b"x" * 8192)
    log.append(["three"], **streams)
    assert quiet(log.read()).stdout == "one\ntwo\nthree\n"
