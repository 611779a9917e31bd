"""`walinspect salvage` writes every readable entry and reports every gap."""

import os
import shutil
from pathlib import Path

import pytest

from harness.faults import overwrite
from harness.log import Log
from harness.output import has_line, quiet, reported_gaps
from harness.process import REPOSITORY, Exit, raftlog, walinspect
from harness.sample import FIRST_FRAME, numbers, select


def salvage(path, status=Exit.CORRUPT):
    return walinspect("salvage", path, "--to", "-", status=status)


def test_output_file_is_written_but_never_overwritten(intact):
    walinspect("salvage", intact, "--to", "output")
    assert Path("output").read_text() == numbers(1, 800)
    assert "exists" in walinspect("salvage", intact, "--to", "output", status=Exit.USAGE).stderr


def test_intact_entries_of_a_corrupt_batch_are_recovered(sample):
    first = sample.corrupt_last_batch()
    result = salvage(sample)
    assert reported_gaps(result) == [(first, first + 3)]
    assert result.stdout == numbers(1, first - 1) + numbers(first + 4, 800)


@pytest.mark.parametrize("offset", [20, 64 + 24], ids=["frame header", "batch header"])
def test_one_flipped_bit_in_a_header_loses_nothing(sample, offset):
    byte = sample.first_segment.read_bytes()[FIRST_FRAME + offset]
    overwrite(sample.first_segment, FIRST_FRAME + offset, bytes([byte ^ 1]))
    result = salvage(sample, Exit.OK)
    assert result.stdout == numbers(1, 800)
    assert has_line(result.stderr, "entries 1-100 cannot be read")


def test_missing_active_segment_is_a_gap_with_unknown_end(sample):
    sample.active_segment.unlink()
    assert reported_gaps(salvage(sample)) == [(sample.active["firstIndex"], None)]


@pytest.mark.parametrize("has_manifest", [True, False])
def test_segment_that_cannot_be_opened_is_a_gap(sample, has_manifest):
    sample.remove_first_segment()
    sample.first_segment.mkdir()
    if not has_manifest:
        sample.remove_manifests()
    assert reported_gaps(salvage(sample))


def test_single_segment_is_in_doubt_because_it_cannot_show_later_truncations(sample):
    segment = sample.first_segment
    raftlog("truncate", "--data", sample, "--after", 50)
    assert salvage(sample, Exit.OK).stdout == numbers(1, 50)
    for command in ["salvage", "--to", "-"], ["dump"], ["terms"], ["diff", segment]:
        assert "may be stale" in walinspect(*command, segment, status=Exit.CORRUPT).stderr


@pytest.mark.parametrize("size", [4096, 6000, 8000, 8192, 8704, 12288])
def test_truncated_detached_segment_is_a_gap_with_unknown_end(intact, size):
    """The writer reserves space for the footer, so a file without that space was truncated."""
    file = shutil.copy(intact.first_segment, "truncated.wal")
    if size >= os.path.getsize(file):
        pytest.skip("the segment is not that long")
    os.truncate(file, size)
    assert quiet(walinspect("verify", file, status=Exit.CORRUPT)).lines[-1].startswith("verdict: ")
    assert reported_gaps(salvage(file))[-1][1] is None


def test_name_of_an_emptied_segment_gives_the_start_of_the_gap():
    log = Log(REPOSITORY / "Tests/Unit/LogStorageTests/Golden/version-2/killed").copy("log")
    for manifest in log.path.glob("MANIFEST-?"):
        manifest.unlink()
    log.segments()[0].write_bytes(b"")
    result = salvage(log)
    assert reported_gaps(result) == [(1, 2)]
    assert has_line(result.stderr, r" 2 segments\b.*headers\b")


class TestMissingManifest:
    @pytest.fixture(autouse=True)
    def remove(self, sample):
        sample.remove_manifests()

    def test_all_entries_are_recovered_but_in_doubt(self, sample):
        result = salvage(sample)
        assert result.stdout == numbers(1, 800)
        assert "manifest" in result.stderr.splitlines()[0]
        assert has_line(result.stderr, "^walinspect: note: .*manifest")
        assert "no gap" in result.stderr

    @pytest.mark.parametrize("replacement", ["nothing", "directory", "dangling link"])
    def test_missing_last_segment_is_reported(self, sample, replacement):
        """No read fails, but repair would discard these entries, so they count as missing."""
        sample.active_segment.unlink()
        if replacement == "directory":
            sample.active_segment.mkdir()
        elif replacement == "dangling link":
            sample.active_segment.symlink_to("nowhere")
        first = sample.active["firstIndex"]
        result = salvage(sample)
        assert reported_gaps(result) == [(first, None)]
        assert result.stdout == numbers(1, first - 1)
        assert "1 gap" in result.stderr.splitlines()[-1]
        verify = sample.verify(status=(Exit.FILE_MISSING, Exit.IO_ERROR))
        assert has_line(verify.stdout, f"^note: MANIFEST-0 .*from {first}")
        notes = select(quiet(walinspect("explain", "--json", sample)), type="note")
        assert any(f"from {first}" in note["detail"] for note in notes)

    def test_last_segment_without_read_permission_is_a_gap(self, sample):
        sample.active_segment.chmod(0)
        assert reported_gaps(salvage(sample)) == [(sample.active["firstIndex"], None)]

    def test_corrupt_frame_and_footer_lose_only_one_batch(self, sample):
        for offset in (FIRST_FRAME + 10, sample.first_segment.stat().st_size - 8):
            overwrite(sample.first_segment, offset, b"DAMAGE")
        result = salvage(sample)
        assert reported_gaps(result) == [(1, 100)]
        assert result.stdout == numbers(101, 800)


@pytest.mark.parametrize("command", [["salvage", "--to", "-"], ["repair", "--apply"]])
def test_intermittent_read_error_voids_the_result(sample, inject, command):
    sample.corrupt_segment_header()
    before = sample.fingerprint()
    fault = inject(sample.path, "pread", "EIO", nth=3, files=sample.active_segment.name)
    result = walinspect(*command, sample, env=fault.env, status=Exit.IO_ERROR)
    assert fault.hits and "healthy device" in result.stderr
    assert sample.fingerprint() == before
