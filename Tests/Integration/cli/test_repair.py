"""`walinspect repair` discards entries only when the operator accepts their loss."""

import pytest

from harness.faults import overwrite
from harness.output import has_line, quiet
from harness.process import Exit, raftlog, walinspect
from harness.sample import IN_BATCH_HEADER, IN_ENTRIES, IN_FRAME_HEADER, numbers, select


def plan(log):
    [record] = quiet(walinspect("repair", "--json", log)).records
    return record


def plan_text(log):
    return quiet(walinspect("repair", log)).stdout


def losses(log):
    return [(loss["firstIndex"], loss["lastIndex"]) for loss in plan(log)["losses"]]


def apply(log, *accepted, stale=False, **options):
    arguments = [part for loss in accepted for part in ("--accept-loss", loss)]
    arguments += ["--accept-stale"] * stale
    return walinspect("repair", log, "--apply", *arguments, **options)


@pytest.mark.parametrize("later", [[], ["later"]], ids=["at the end", "in the middle"])
def test_tools_report_entries_that_a_lost_write_may_have_replaced(log, later):
    log.append(["kept"])
    log.append(["old"])
    earlier = log.copy("earlier")
    raftlog("truncate", "--data", log, "--after", 1)
    log.append(["replacement"])
    if later:
        log.append(later)
    # Erase the pages from the truncation through the replacement.
    [segment] = log.path.glob("*.wal")
    content = segment.read_bytes()
    start, end = ((content.index(text) // 4096 + 1) * 4096 for text in (b"old", b"replacement"))
    overwrite(segment, start, bytes(end - start))

    assert any("entries 1-2 may be stale" in note for note in plan(log)["notes"])
    result = walinspect("diff", log, earlier, status=Exit.CORRUPT)
    assert "may be stale" in result.stderr and "equal" not in result.stdout
    entries = select(walinspect("dump", "--json", log, status=Exit.CORRUPT), type="entry")
    assert [entry["status"] for entry in entries] == ["unproven"] * 2 + ["live"] * len(later)


def test_nothing_changes_until_the_loss_is_accepted(sample):
    first = sample.corrupt_last_batch()
    before = sample.fingerprint()
    assert losses(sample) == [(first, 800)]
    text = plan_text(sample)
    assert has_line(text, f"entries {first}-800$")
    assert f"--accept-loss {first}-800" in text
    assert "--accept-loss" in apply(sample, status=Exit.CORRUPT).stderr
    assert sample.fingerprint() == before


def test_accepted_repair_quarantines_the_corrupt_data(sample):
    sample.corrupt_last_batch()
    apply(sample, "1-800")
    sample.verify(status=(Exit.OK, Exit.RECOVERABLE))
    assert list((sample.path / "quarantine").iterdir())


def test_intact_batch_bounds_the_loss_of_a_corrupt_frame_header(sample):
    first = sample.corrupt_last_headers(IN_FRAME_HEADER)
    assert losses(sample) == [(first, 800)]


class TestLossWithUnknownEnd:
    @pytest.fixture
    def first(self, sample):
        return sample.corrupt_last_headers(IN_FRAME_HEADER, IN_BATCH_HEADER)

    def test_plan_has_no_last_index(self, sample, first):
        assert losses(sample) == [(first, None)]
        assert has_line(plan_text(sample), f"from {first} onward$")

    def test_smaller_ranges_do_not_accept_it(self, sample, first):
        before = sample.fingerprint()
        for accepted in (first, f"{first}-800", f"{first}-999999", f"{first + 1}-"):
            result = apply(sample, accepted, stale=True, status=Exit.CORRUPT)
            assert has_line(result.stderr, rf"--accept-loss {first}-(?!\d)")
        assert sample.fingerprint() == before

    def test_open_range_accepts_it(self, sample, first):
        apply(sample, f"{first}-", stale=True)
        assert sample.read().stdout == numbers(1, first - 1)


def test_separate_losses_keep_the_entries_between_them(sample):
    sample.remove_first_segment()
    head = sample.sealed[0]["lastIndex"]
    tail = sample.corrupt_last_headers(IN_FRAME_HEADER, IN_BATCH_HEADER)
    assert losses(sample) == [(1, head), (tail, None)]
    result = apply(sample, f"1-{head}", status=Exit.CORRUPT)
    assert has_line(result.stderr, rf"--accept-loss 1-{head} --accept-loss {tail}-(?!\d)")
    apply(sample, f"1-{head}", f"{tail}-", stale=True)
    assert sample.read().stdout == numbers(head + 1, tail - 1)


def test_missing_active_segment_is_a_loss_with_unknown_end(sample):
    sample.active_segment.unlink()
    assert losses(sample) == [(sample.active["firstIndex"], None)]


def test_corruption_in_the_middle_shows_the_cost_of_keeping_each_side(sample):
    # The offset varies, because a busy host writes sync markers between batches.
    dump = quiet(walinspect("dump", sample, "--from", 350, "--to", 350, "--json"))
    [frame] = select(dump, type="frame")
    overwrite(sample.path / frame["file"], frame["offset"] + IN_ENTRIES, b"DAMAGED!")
    assert has_line(plan_text(sample), "--keep before.* entr.*--keep after.* entr")


def test_dump_fails_for_a_range_outside_the_log(sample):
    raftlog("trim", "--data", sample, "--through", 5)
    assert "trimmed" in walinspect("dump", sample, "--from", 5, status=Exit.NOT_FOUND).stderr
    assert "ends at" in walinspect("dump", sample, "--from", 10**6, status=Exit.NOT_FOUND).stderr


def test_missing_manifest_is_rebuilt_without_loss(sample):
    sample.remove_manifests()
    assert "--accept-stale" in apply(sample, "1-", status=Exit.CORRUPT).stderr
    apply(sample, stale=True)
    assert sample.read().stdout == numbers(1, 800)


def test_lost_vote_is_repaired_without_accepting_a_loss(sample):
    sample.corrupt_votes(offset=30)
    assert has_line(plan_text(sample), "^note: .*vote-0.*vote-1")
    assert has_line(quiet(apply(sample)).lines[-1], r"vote.*term \d+")
    assert plan(sample)["isEmpty"]
    assert plan_text(sample) == "nothing to repair\n"


def test_repair_is_reported_as_applied_only_after_it_succeeds(sample, inject):
    sample.corrupt_last_batch()
    command = ["repair", sample, "--apply", "--json", "--accept-loss", "1-"]
    fault = inject(sample.path.absolute(), "pwrite", "EIO")
    failed = walinspect(*command, env=fault.env, status=Exit.IO_ERROR)
    assert select(failed, type="plan") and not select(failed, isApplied=True)
    assert select(walinspect(*command), type="result", isApplied=True)
