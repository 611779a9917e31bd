"""Invalid arguments, and paths that do not lead to a usable log."""

import os
import shlex
from pathlib import Path

import pytest

from harness.output import has_line, quiet
from harness.privileges import system_call
from harness.process import Exit, raftlog, run, walinspect
from harness.toolchain import run_tool

INSPECTIONS = ["ls", "stat", "terms", "dump", "snapshots", "verify", "explain", "follow", "repair"]
OPENING_COMMANDS = ["raftlog append --data", "raftlog read --data", "walinspect verify"]

# Command lines, each with a pattern for its error message.
USAGE_ERRORS = {
    "raftlog bogus": "bogus",
    "raftlog append": "--data",
    "raftlog append --data": "--data",
    "raftlog append --data ''": "empty",
    "raftlog append --data new extra": "extra",
    "raftlog append --data new --codec zip": "auto.*none.*lz4",
    "raftlog append --data new --sync often": "always.*interval.*never",
    "raftlog append --data new --segment-bytes x": "--segment-bytes",
    "raftlog append --data new --segment-bytes 16383": "--segment-bytes.* 16384",
    "raftlog append --data new --max-entry-bytes 0": r"--max-entry-bytes.* 1\b",
    "raftlog append --data new --max-entry-bytes 67108865": r"--max-entry-bytes.* 1\b",
    "raftlog read --data new --from 0": r"\b1\b",
    "raftlog read --data new --to 0": r"\b1\b",
    "raftlog read --data new --from 5 --to 2": "--to 2.*--from 5",
    f"raftlog read --data new --from {2**64}": "--from",
    "raftlog compact --data new --through 1": "compact.*trim",
    "raftlog trim --data new": "--through",
    "raftlog truncate --data new --after x": "--after",
    "raftlog serve --id 2 --data new --peers 1=127.0.0.1:7001": "node 2",
    "raftlog serve --id 1 --data new --peers 1=nowhere": "ID=HOST:PORT",
    "raftlog serve --id 1 --data new --peers 1=127.0.0.1:7001,1=127.0.0.1:7001": "more than once",
    "walinspect bogus": "bogus",
    "walinspect ls --bogus new": "bogus",
    **{f"walinspect {command}": "path" for command in INSPECTIONS},
    **{f"walinspect {command} ''": "empty" for command in INSPECTIONS},
    "walinspect salvage new": "--to",
    "walinspect salvage new --to ''": "--to.*empty",
    "walinspect diff new": "<b>",
    "walinspect follow new --from 0": r"\b1\b",
    "walinspect dump new --from 5 --to 2": "--to 2.*--from 5",
    **{f"walinspect repair new --accept-loss {r}": "--accept-loss" for r in ("5-2", "-5", "0-")},
    "raftlog-sim storage --seed 1 --seeds 1-2": "exclu",
    "raftlog-sim storage --sequences 0": r"--sequences.* 1\b",
    **{f"raftlog-sim storage --seeds {s}": "FIRST-LAST" for s in ("0", "2-1", "x", "1-2-3")},
}


def test_programs_report_the_same_version():
    assert quiet(raftlog("--version")).stdout == walinspect("--version").stdout != ""


@pytest.mark.parametrize("command", USAGE_ERRORS)
def test_usage_error_is_explained_and_creates_nothing(command):
    assert has_line(run(*shlex.split(command), status=Exit.USAGE).stderr, USAGE_ERRORS[command])
    assert os.listdir() == []


@pytest.mark.parametrize("command, position", [("raftlog append --data", 3), ("walinspect ls", 2)])
def test_argument_with_invalid_utf8_is_rejected(command, position):
    """Lossy decoding would turn the argument into the name of a different directory."""
    result = run(*command.split(), os.fsdecode(b"not\xfftext"), status=Exit.USAGE)
    assert has_line(result.stderr, rf"argument {position}.*not\\xfftext.*UTF-8")
    assert os.listdir() == []


@pytest.mark.root
@pytest.mark.linux
@pytest.mark.parametrize("command", ["raftlog append --data log", "walinspect verify log"])
def test_command_fails_without_proc(command):
    def hide_proc():
        new_mount_namespace, recursive_private = 0x20000, 0x4000 | 0x40000
        system_call("unshare", new_mount_namespace)
        system_call("mount", None, b"/", None, recursive_private, None)
        system_call("mount", b"none", b"/proc", b"tmpfs", 0, None)

    assert "mount /proc" in run(*command.split(), preexec_fn=hide_proc, status=Exit.USAGE).stderr


@pytest.mark.parametrize("count", ["0", "00", "x"])
@pytest.mark.parametrize("script", ["kill-restart.sh", "cluster-kill-restart.sh"])
def test_crash_scripts_reject_a_round_count_that_would_test_nothing(script, count):
    run_tool(f"Tests/Crash/{script}", count, status=Exit.USAGE)


@pytest.fixture
def non_logs(scratch):
    """Creates paths that are not logs, and checks that the test adds and removes no files."""
    os.mkdir("empty")
    os.mkdir("foreign")
    Path("foreign/thesis.txt").write_text("work\n")
    Path("file").write_text("text\n")
    os.mkfifo("pipe")
    before = set(scratch.rglob("*"))
    yield
    assert set(scratch.rglob("*")) == before


@pytest.mark.usefixtures("non_logs")
@pytest.mark.parametrize("path", ["nowhere", "empty", "foreign", "file", "file/below", "pipe"])
class TestPathWithoutLog:
    def test_raftlog_reports_not_found(self, path):
        for command in ("read", "trim --through 1", "truncate --after 1"):
            assert path in raftlog(*command.split(), "--data", path, status=Exit.NOT_FOUND).stderr

    def test_walinspect_reports_not_found(self, path):
        for command in (*INSPECTIONS, "verify --json", "salvage --to -", "repair --apply"):
            result = walinspect(*command.split(), path, status=Exit.NOT_FOUND)
            assert has_line(result.stderr, f"{path}.*directory")
        assert path in walinspect("diff", path, "empty", status=Exit.NOT_FOUND).stderr

    def test_verify_still_prints_a_verdict(self, path):
        assert walinspect("verify", path, status=Exit.NOT_FOUND).lines[-1] == "verdict: no log"
        verdict = walinspect("verify", "--json", path, status=Exit.NOT_FOUND).records[-1]
        assert verdict["format"] == "walinspect.verify/1"
        assert (verdict["type"], verdict["status"]) == ("verdict", Exit.NOT_FOUND)


def test_missing_directory_error_names_the_option(log):
    assert has_line(log.read(status=Exit.NOT_FOUND).stderr, "no such directory.*--data")


@pytest.mark.parametrize(
    "path, message",
    [("foreign", "thesis.txt.*another"), ("file", "directory"), ("file/below", "directory")],
)
def test_append_rejects_a_path_that_holds_other_data(non_logs, path, message):
    assert has_line(raftlog("append", "--data", path, status=Exit.USAGE).stderr, message)


@pytest.mark.parametrize("command", OPENING_COMMANDS)
def test_symlink_loop_is_an_io_error(command):
    os.symlink("loop", "loop")
    result = run(*command.split(), "loop", status=Exit.IO_ERROR)
    assert has_line(result.stderr, "loop.*path")
    assert result.lines == (["verdict: I/O error"] if "verify" in command else [])


@pytest.mark.parametrize("command", OPENING_COMMANDS)
def test_permission_error_suggests_running_as_the_owner(sample, command):
    sample.path.chmod(0)
    try:
        result = run(*command.split(), sample, status=Exit.IO_ERROR)
    finally:
        sample.path.chmod(0o700)
    assert has_line(result.stderr, "[Pp]ermission denied.* own")
