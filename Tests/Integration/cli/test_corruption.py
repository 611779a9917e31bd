"""How the programs report corrupt, missing and incompatible files.

Single letters such as F are rows of the table in Docs/Internals/Recovery.md.
"""

import re
import shutil

import pytest

from harness.faults import overwrite
from harness.output import has_line, quiet, reported_gaps
from harness.process import Exit, run, wait_until, walinspect
from harness.sample import FIRST_FRAME, crc32c, numbers, select


def test_intact_log_has_no_findings(intact):
    assert quiet(intact.verify()).lines[-1] == "verdict: clean"
    explained = quiet(walinspect("explain", intact))
    assert explained.lines == ["no findings; all data verified", "next step: none"]


def test_explain_reports_that_a_missing_log_does_not_open(log):
    [summary] = walinspect("explain", "--json", log, status=Exit.NOT_FOUND).records
    assert summary["opens"] is False


def test_watermark_exposes_a_zeroed_tail(log):
    writer = log.writer()
    writer.send("one", "two", "three")
    wait_until(lambda: "through entry 3" in walinspect("stat", log).stdout, "the sync is recorded")
    writer.kill()
    [segment] = log.segments()
    offset = select(walinspect("dump", "--json", log), kind="batch", firstIndex=2)[0]["offset"]
    overwrite(segment, offset, bytes(segment.stat().st_size - offset))
    assert has_line(log.verify(status=Exit.CORRUPT).stdout, r"\[F\].*zeros.*through entry 3")
    explained = quiet(walinspect("explain", log))
    assert "the watermark file records a sync through entry 3" in explained.stdout
    assert explained.lines[-1].split() == ["walinspect", "repair", str(log)]
    assert select(walinspect("explain", "--json", log), opens=False)


def test_corruption_in_unsynced_entries_is_an_ambiguous_tail(log):
    writer = log.writer("--sync", "never")
    for line in ("one", "two", "three"):
        # Unsynced entries are not acknowledged, so use a reader to get one batch per line.
        writer.process.stdin.write(f"{line}\n".encode())
        wait_until(lambda line=line: line in log.read(status=None).lines, f"'{line}' is written")
    writer.kill()
    overwrite(log.segments()[0], FIRST_FRAME + 17, b"\xff")
    assert has_line(log.verify(status=Exit.CORRUPT).stdout, "ambiguous.*entries 1-3")
    salvage = walinspect("salvage", log, "--to", "-", status=Exit.CORRUPT)
    assert (salvage.stdout, reported_gaps(salvage)) == ("two\nthree\n", [(1, 1)])
    assert "entries 1-3" in log.append([]).stderr
    assert quiet(log.read()).stdout == ""


class TestCorruptLastBatch:
    @pytest.fixture(autouse=True)
    def first(self, sample):
        return sample.corrupt_last_batch()

    def test_append_refuses_in_one_line(self, sample):
        [message] = sample.append([], status=Exit.CORRUPT).stderr.splitlines()
        assert has_line(message, "corrupt.*repair.*walinspect explain sample")

    def test_read_prints_the_preceding_entries(self, sample, first):
        result = sample.read(status=Exit.CORRUPT)
        assert result.stdout == numbers(1, first - 1)
        assert "sample: corrupt" in result.stderr
        assert len(re.findall("raftlog: sample: .*walinspect explain sample", result.stderr)) == 2

    def test_read_of_an_intact_range_still_fails(self, sample):
        assert sample.read("--to", 1, status=Exit.CORRUPT).stdout == "1\n"

    def test_verify_counts_one_finding(self, sample):
        assert quiet(sample.verify(status=Exit.CORRUPT)).lines[-1] == "verdict: corrupt: 1 finding"

    def test_explain_locates_the_batch(self, sample, first):
        text = quiet(walinspect("explain", sample)).stdout
        assert has_line(text, r"^\[F\] corrupt")
        assert f"{sample.active_segment.name}, byte {sample.last_batch['offset']}" in text
        assert f"  entries {first}-" in text
        assert "evidence  " in text


class TestCorruptSealedSegment:
    """Opening a log reads only the header and footer of a sealed segment."""

    @pytest.fixture(autouse=True)
    def corrupt(self, sample):
        sample.corrupt_sealed_batch()

    def test_append_succeeds(self, sample):
        sample.append(["more"])

    def test_read_and_verify_detect_it(self, sample):
        result = sample.read(status=Exit.CORRUPT)
        assert has_line(result.stderr, "sample: .*read.*walinspect explain sample")
        quiet(sample.verify(status=Exit.CORRUPT))

    def test_stat_qualifies_its_verdict(self, sample):
        text = quiet(walinspect("stat", sample)).stdout
        assert has_line(text, f"^checked .*{len(sample.sealed)} segments.*footer")
        assert has_line(text, r"^verdict +clean \(partial check\)$")
        stat = quiet(walinspect("stat", "--json", sample))
        assert select(stat, checked="footers", segmentsNotRead=len(sample.sealed), verdict="clean")

    def test_deep_stat_detects_it(self, sample):
        stat = quiet(walinspect("stat", "--json", "--deep", sample))
        assert select(stat, checked="everything", segmentsNotRead=0, verdict="corrupt")

    def test_ls_counts_the_segments_it_did_not_read(self, sample):
        count = len(sample.sealed)
        assert has_line(quiet(walinspect("ls", sample)).lines[-1], f"^{count} segments.*--deep")
        assert len(select(quiet(walinspect("ls", "--json", sample)), isScanned=False)) == count
        assert "--deep" not in quiet(walinspect("ls", "--deep", sample)).stdout

    def test_explain_reports_that_the_log_opens(self, sample):
        text = quiet(walinspect("explain", sample)).stdout
        assert "log can still be opened" in text and "recovery does not check" in text
        result = quiet(walinspect("explain", "--json", sample))
        assert select(result, type="summary", opens=True)
        assert select(result, row="F", preventsOpen=False)


def test_corrupt_padding_is_only_a_note(log):
    log.append(["one"])
    overwrite(log.segments()[0], FIRST_FRAME + 4095, b"X")
    assert has_line(quiet(log.verify()).stdout, f"^note: .*byte {FIRST_FRAME}.*padding")
    text = quiet(walinspect("explain", log)).stdout
    assert has_line(text, f"^note: .*byte {FIRST_FRAME}")
    assert "all data verified" not in text
    result = quiet(walinspect("explain", "--json", log))
    assert select(result, type="note", offset=FIRST_FRAME)
    assert select(result, type="summary", findings=0)


@pytest.mark.parametrize("name", ["MANIFEST-0", "MANIFEST-1"])
def test_one_corrupt_manifest_copy_is_recoverable(sample, name):
    overwrite(sample.path / name, 600, b"HARM")
    quiet(sample.verify(status=Exit.RECOVERABLE))
    text = quiet(walinspect("explain", sample)).stdout
    assert has_line(text, f"{name}, byte 51[26]$")
    assert "  no entr" in text


def test_lost_vote_is_corruption_that_affects_no_entries(sample):
    sample.corrupt_votes()
    assert has_line(quiet(walinspect("explain", sample)).stdout, "vote-0, byte 8$")
    quiet(sample.verify(status=Exit.CORRUPT))
    result = sample.read()
    assert result.stdout == numbers(1, 800)
    assert has_line(result.stderr, "sample: .*vote.*walinspect explain sample")


def test_missing_segment_is_reported(sample):
    sample.remove_first_segment()
    assert has_line(sample.append([], status=Exit.FILE_MISSING).stderr, r"\[R\].*(open|back)")
    assert "[R]" in sample.read(status=Exit.FILE_MISSING).stderr
    assert sample.verify(status=Exit.FILE_MISSING).lines[-1].startswith("verdict: lost")


def test_segment_replaced_by_another_counts_as_missing(sample):
    shutil.copy(sample.active_segment, sample.first_segment)
    quiet(sample.verify(status=Exit.FILE_MISSING))
    assert "[R]" in sample.read(status=Exit.FILE_MISSING).stderr
    assert "[R]" in sample.append([], status=Exit.FILE_MISSING).stderr


class TestMissingManifest:
    @pytest.fixture(autouse=True)
    def remove(self, sample):
        sample.remove_manifests()

    def inspect(self, *arguments):
        result = walinspect(*arguments)
        assert "manifest" in result.stderr
        return result

    def test_log_does_not_open(self, sample):
        assert "manifest" in sample.append([], status=Exit.FILE_MISSING).stderr
        assert "salvage" in sample.read(status=Exit.FILE_MISSING).stderr
        sample.verify(status=Exit.FILE_MISSING)

    def test_ls_uses_segment_headers(self, sample):
        listing = self.inspect("ls", "--json", sample)
        assert len(select(listing, type="segment", state="sealed")) == len(sample.sealed)
        assert not select(listing, type="unknown")

    def test_stat_uses_segment_headers(self, sample):
        text = self.inspect("stat", sample).stdout
        assert has_line(text, r"^entries +1-800 \(800 entries\).*header")
        assert has_line(text, "^ [█·]+$")

    def test_corrupt_segment_is_still_detected(self, sample):
        sample.corrupt_sealed_batch()
        name = sample.first_segment.name
        verify = quiet(sample.verify(status=Exit.FILE_MISSING))
        assert "[P]" in verify.stdout and f"[F] {name} at byte {FIRST_FRAME}" in verify.stdout
        assert verify.lines[-1] == "verdict: lost: 2 findings"
        text = quiet(walinspect("explain", sample)).stdout
        assert has_line(text, r"^\[P\] ") and has_line(text, r"^\[F\] ")
        assert has_line(self.inspect("ls", "--deep", sample).stdout, f"^{name} .* corrupt ")

    def test_segment_with_corrupt_header_is_an_orphan(self, sample):
        sample.corrupt_segment_header()
        verify = quiet(sample.verify(status=Exit.FILE_MISSING))
        assert f"[T] {sample.first_segment.name}" in verify.stdout
        assert has_line(self.inspect("ls", sample).stderr, r"\d+ segments")

    def test_entries_of_a_missing_segment_are_not_listed(self, sample):
        first, second, *_ = sample.sealed
        (sample.path / second["file"]).unlink()
        [listed] = select(self.inspect("ls", "--json", sample), file=first["file"])
        assert listed["lastIndex"] == first["lastIndex"]
        terms = walinspect("terms", sample, status=Exit.CORRUPT)
        assert has_line(terms.stderr, f"term.* {second['firstIndex']}-")


def header_checksum(file, size=512):
    """Returns the CRC32C of a header from byte 12, encoded as it is stored at byte 8."""
    return crc32c(file.read_bytes()[12:size])


def test_segments_from_which_no_manifest_can_be_made_are_reported(sample):
    sample.remove_manifests()
    overwrite(sample.first_segment, 88, b"\x05")  # The term of the entry before entry 1.
    overwrite(sample.first_segment, 8, header_checksum(sample.first_segment, 4096))
    for path in sample, sample.first_segment:
        walinspect("verify", path, status=(Exit.CORRUPT, Exit.FILE_MISSING))


def test_terms_fails_if_a_segment_is_missing(sample):
    sample.remove_first_segment()
    assert sample.first_segment.name in walinspect("terms", sample, status=Exit.CORRUPT).stderr


def assert_rejected_unchanged(log, message):
    (log.path / "LOCK").unlink()  # The commands must not even create a lock file.
    before = log.fingerprint()
    for command in (
        "raftlog append --data",
        "raftlog read --data",
        "raftlog trim --through 1 --data",
        "walinspect repair --apply",
    ):
        assert has_line(run(*command.split(), log, status=Exit.INCOMPATIBLE).stderr, message)
    assert log.verify(status=Exit.INCOMPATIBLE).lines[-1].startswith("verdict: refused")
    assert log.fingerprint() == before


def test_segment_of_another_log_is_rejected(sample, log):
    log.append(["something", "else"])
    shutil.copy(log.segments()[0], sample.path / "0000000099-00000000000000000001.wal")
    assert_rejected_unchanged(sample, "foreign.*another")


def test_newer_format_version_is_rejected(sample):
    for file in sample.path.glob("MANIFEST-?"):
        assert header_checksum(file) == file.read_bytes()[8:12]
        overwrite(file, 12, (3).to_bytes(2, "little"))
        overwrite(file, 8, header_checksum(file))
    assert_rejected_unchanged(sample, "unsupported.*wrote")
