"""The output of `walinspect`: JSON, color, line width and detached segments."""

import contextlib
import os
import shutil
from select import select as wait_for_descriptors

import pytest

from harness.faults import Fault
from harness.log import Log
from harness.output import has_line, quiet
from harness.process import TIMEOUT, Exit, spawn, walinspect
from harness.sample import FIRST_FRAME, SampleLog, select

SEGMENT_COMMANDS = ["ls", "stat", "terms", "dump", "verify", "explain", "salvage --to -"]
COMMANDS = [*SEGMENT_COMMANDS, "repair", "diff sample"]


@pytest.fixture
def detached(intact):
    """A segment file outside its log directory."""
    return shutil.copy(intact.first_segment, "detached.wal")


@pytest.fixture
def log_with_empty_segment(fault_library):
    """Returns a log whose first segment was sealed empty because the first entry did not fit."""
    log = Log("log")
    log.append([], "--segment-bytes", 16384)
    # The edit after that of the roll would drop that segment.
    fault = Fault(fault_library, log.path, "pwrite", "EIO", nth=2, files="MANIFEST-0")
    arguments = ["x" * 80_000], "--segment-bytes", 16384, "--codec", "none"
    log.append(*arguments, env=fault.env, status=None)
    log.append(*arguments)
    return log


def test_ls_and_dump_locate_files_and_batches(intact):
    assert intact.first_segment.is_file() and intact.active_segment.is_file()
    assert intact.last_batch["offset"] >= FIRST_FRAME
    assert intact.last_batch["firstIndex"] > 1


def test_empty_segment_is_not_listed_as_trimmed(log_with_empty_segment):
    listing = quiet(walinspect("ls", "--json", log_with_empty_segment))
    assert select(listing, state="sealed", firstIndex=1, lastIndex=0)
    assert "compacted" not in listing.stdout


@pytest.mark.parametrize("command", SEGMENT_COMMANDS)
def test_detached_segment_can_be_inspected(detached, command):
    # The file cannot prove that its entries are current.
    status = Exit.CORRUPT if command.startswith(("terms", "dump", "salvage")) else Exit.OK
    walinspect(*command.split(), detached, status=status)
    assert walinspect(*command.split(), "--json", detached, status=status).records


def test_detached_segment_verifies_directly_and_through_a_symlink(detached):
    os.symlink(detached, "link.wal")
    for path in (detached, "link.wal"):
        assert quiet(walinspect("verify", path)).lines[-1] == "verdict: clean"


def test_detached_segment_cannot_be_repaired(detached):
    assert "directory" in walinspect("repair", detached, status=Exit.USAGE).stderr


def test_explain_suggests_salvage_for_a_corrupt_detached_segment(sample):
    sample.corrupt_sealed_batch()
    shutil.copy(sample.first_segment, "bad.wal")
    advice = quiet(walinspect("explain", "bad.wal")).stdout.split("\n\n")[-1]
    assert "walinspect salvage bad.wal --to FILE" in " ".join(advice.split())
    assert "repair" not in advice


@pytest.mark.parametrize("command", COMMANDS)
def test_every_json_line_starts_with_its_format(sample, command):
    name, *arguments = command.split()
    result = walinspect(name, *arguments, "--json", sample)
    assert result.records
    assert all(line.startswith(f'{{"format":"walinspect.{name}/1",') for line in result.lines)


@pytest.mark.parametrize("command", COMMANDS)
def test_redirected_output_has_no_escape_sequences(sample, command):
    result = walinspect(*command.split(), sample)
    assert "\x1b" not in result.stdout + result.stderr


@pytest.mark.parametrize("no_color", [None, "1"])
def test_terminal_output_is_colored_unless_no_color_is_set(intact, no_color):
    controller, terminal = os.openpty()
    env = {"TERM": "xterm", "NO_COLOR": no_color}
    process = spawn("walinspect", "stat", intact, stdout=terminal, stderr=terminal, env=env)
    os.close(terminal)
    output = b""
    # Linux reports the end of a pseudoterminal's output as EIO.
    with open(controller, "rb", buffering=0) as screen, contextlib.suppress(OSError):
        while wait_for_descriptors([screen], [], [], TIMEOUT)[0] and (chunk := screen.read(4096)):
            output += chunk
    assert process.wait(TIMEOUT) == Exit.OK
    assert b"1-800" in output
    assert (b"\x1b[" in output) == (no_color is None)


def assert_output_fits(path):
    for command in ("ls", "stat", "explain"):
        for columns in (None, 60, 100, 200):
            for line in walinspect(command, path, env={"COLUMNS": columns}).lines:
                # A name alone on its line may overflow, since a wrapped name could not be copied.
                assert len(line) <= (columns or 80) or " " not in line, command


def repair_last_batch(log):
    walinspect("repair", log, "--apply", "--accept-loss", "1-800")


def repair_manifest(log):
    walinspect("repair", log, "--apply", "--accept-stale")


@pytest.mark.parametrize(
    "steps",
    [
        [],
        [SampleLog.corrupt_last_batch, repair_last_batch],
        [SampleLog.corrupt_sealed_batch],
        [SampleLog.corrupt_votes],
        [SampleLog.corrupt_padding],
        [SampleLog.remove_first_segment],
        [SampleLog.remove_manifests, repair_manifest],
        [SampleLog.remove_manifests, SampleLog.corrupt_segment_header],
        [SampleLog.remove_manifests, SampleLog.corrupt_sealed_batch],
    ],
    ids=lambda steps: "-".join(step.__name__ for step in steps) or "intact",
)
def test_output_fits_the_terminal_width(sample, steps):
    for step in steps:
        step(sample)
    assert_output_fits(sample)


def test_output_for_unusual_segments_fits_the_terminal_width(detached, log_with_empty_segment):
    assert_output_fits(detached)
    assert_output_fits(log_with_empty_segment)


def test_terms_and_dump_label_their_values(log):
    log.append(["a", "b"], "--codec", "none")
    assert walinspect("terms", log).lines == ["term 0: entries 1-2"]
    text = walinspect("dump", log).stdout
    assert has_line(text, r"^byte 4096, frame 1: batch, entries 1-2, codec none, \d+ bytes stored")
    assert "origin roll" in text and has_line(text, r"entry 2: term 0, 20\S+Z, kind data, 1 byte")


def test_explain_prints_no_internal_identifiers(sample):
    old_manifest = (sample.path / "MANIFEST-1").read_bytes()
    sample.append(["more"])
    (sample.path / "MANIFEST-1").write_bytes(old_manifest)
    (sample.path / "vote-0").unlink()
    shutil.copy(sample.first_segment, sample.path / sample.sealed[1]["file"])
    sample.corrupt_sealed_batch()
    text = walinspect("explain", sample, env={"COLUMNS": 200}).stdout
    assert all(f"[{row}]" in text for row in "FKLR")
    assert "vote-0 is missing" in text
    assert not has_line(text, r"[a-z][A-Z]|\(\w+: \w+\)|UID|(frame|edit|generation) \d")


@pytest.mark.parametrize("command", ["ls", "stat"])
def test_unopenable_segment_is_unreadable_instead_of_corrupt(sample, command):
    sample.first_segment.chmod(0)
    text = walinspect(command, sample).stdout
    assert "unreadable" in text and "corrupt" not in text
