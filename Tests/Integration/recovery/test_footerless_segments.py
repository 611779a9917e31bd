"""Readers of a damaged segment that has no footer, because recovery once discarded its tail."""

import random

from harness.faults import overwrite
from harness.process import Exit, raftlog, walinspect

PAGE = 4096
# Recovery would copy a segment of less than 256 KiB entirely.
FILLER = random.Random(1).randbytes(200_000).hex()


def page_of(log, text):
    return log.find(text)[1] // PAGE * PAGE


def tear_tail(log, last_text):
    """Adds a torn write, so that the next recovery ends the segment without sealing it."""
    segment = log.find(last_text)[0]
    overwrite(segment, page_of(log, last_text) + 8 * PAGE, b"torn")
    return segment


def statuses(log, status=Exit.CORRUPT):
    records = walinspect("dump", "--json", log, status=status).records
    return [(r["index"], r["status"]) for r in records if r["type"] == "entry"]


def test_standalone_entries_before_a_lost_write_are_not_presented_as_current(log):
    log.append(["kept"])
    log.append(["old"])
    raftlog("truncate", "--data", log, "--after", 1)
    log.append(["replacement"])
    log.append([FILLER])
    log.append(["later"])
    segment = tear_tail(log, b"later")
    log.append(["last"])
    assert b"RLFOOTR" not in segment.read_bytes()
    start, end = page_of(log, b"old") + PAGE, page_of(log, b"replacement") + PAGE
    overwrite(segment, start, bytes(end - start))

    assert "old" not in log.read(status=Exit.CORRUPT).lines
    assert "entries 1-2" in walinspect("salvage", log, "--to", "-", status=Exit.CORRUPT).stderr
    assert statuses(log)[:2] == [(1, "unproven"), (2, "unproven")]


def test_member_entries_before_a_lost_write_stay_readable(cluster):
    node = cluster.start(size=1)[1]
    for value in ("first", "second", FILLER, "third"):
        node.call("SET", "key", f"value-{value}")
    node.stop()
    segment = tear_tail(node.log, b"value-third")
    node.start()
    cluster.leader().call("SET", "key", "value-last")
    node.stop()
    assert b"RLFOOTR" not in segment.read_bytes()
    intact = statuses(node.log, Exit.OK)
    overwrite(segment, page_of(node.log, b"value-second"), bytes(512))

    damaged = statuses(node.log)
    assert len(damaged) == len(intact) - 1 and set(damaged) < set(intact)
    [(lost, _)] = set(intact) - set(damaged)
    assert node.log.read("--to", lost - 1, "--json").records[-1]["index"] == lost - 1


def replace_and_lose(log, number):
    """Appends an entry, replaces it with another, and zeroes every trace of the replacement."""
    old, new = f"old {number}", f"new {number}"
    log.append([old])
    raftlog("truncate", "--data", log, "--after", len(log.read().lines) - 1)
    log.append([new])
    segment = log.find(old.encode())[0]
    start, end = page_of(log, old.encode()) + PAGE, page_of(log, new.encode()) + PAGE
    return lambda size=end - start: overwrite(segment, start, bytes(size))


def check_doubted(log, stale, *accepted):
    assert "may be stale" in walinspect("salvage", log, "--to", "-", status=Exit.CORRUPT).stderr
    assert walinspect("diff", log, log, status=None).status != Exit.OK
    assert dict(statuses(log))[stale] != "live"
    refusal = walinspect("repair", "--apply", log, *accepted, status=Exit.CORRUPT).stderr
    assert "keep a possibly stale version" in refusal


def test_accepting_a_later_loss_does_not_confirm_stale_entries(log):
    lose = replace_and_lose(log, 1)
    for line in ("second", "third", "fourth"):
        log.append([line])
    lose()
    overwrite(log.segments()[0], page_of(log, b"third"), bytes(PAGE))
    check_doubted(log, 1, "--accept-loss", "3-4")


def test_segment_without_footer_or_manifest_is_doubted(log):
    log.append([FILLER])
    lose = replace_and_lose(log, 2)
    segment = tear_tail(log, b"new 2")
    log.append(["last"])
    lose(segment.stat().st_size - page_of(log, b"old 2") - PAGE)
    remove_manifests(log)
    check_doubted(log, 2)


def test_salvage_doubts_an_ended_segment_while_a_writer_runs(log):
    log.append([FILLER])
    lose = replace_and_lose(log, 2)
    tear_tail(log, b"new 2")
    log.append(["last"])
    lose()
    log.writer().send("live")
    assert "may be stale" in walinspect("salvage", log, "--to", "-", status=Exit.CORRUPT).stderr


def test_repair_does_not_restore_entries_that_readers_omit(log):
    log.append(["kept", "deleted"])
    raftlog("truncate", "--data", log, "--after", 1)
    segment, start = log.segments()[0], page_of(log, b"deleted") + PAGE
    overwrite(segment, start, bytes(segment.stat().st_size - start))
    assert log.read(status=Exit.CORRUPT).lines == ["kept"]
    walinspect("repair", "--apply", log, "--accept-loss", "2-", "--accept-stale")
    assert log.read().lines == ["kept"]


def remove_manifests(log):
    for manifest in log.path.glob("MANIFEST-?"):
        manifest.unlink()


def test_diff_and_dump_use_the_watermark_without_a_manifest(log):
    log.append(["kept", "deleted"])
    before = log.copy("before")
    raftlog("truncate", "--data", log, "--after", 1)
    overwrite(log.segments()[0], page_of(log, b"deleted") + PAGE, bytes(16 * PAGE))
    remove_manifests(log)
    walinspect("diff", before, log, status=Exit.CORRUPT)
    assert dict(statuses(log))[2] != "live"


def test_copy_with_a_corrupt_append_is_not_redundant(log):
    log.append(["first"])
    tear_tail(log, b"first")
    log.append(["second", "third"])
    overwrite(*log.find(b"second"), b"X")
    remove_manifests(log)
    assert "would discard" in walinspect("repair", "--apply", log, status=Exit.CORRUPT).stderr


def test_append_to_the_segment_that_a_repair_created_is_not_lost_silently(log):
    log.append(["first"])
    log.append(["second"])
    overwrite(*log.find(b"second"), b"X")
    walinspect("repair", "--apply", log, "--accept-loss", "2")
    log.append(["third"])
    segment = log.find(b"third")[0]
    # Only the watermark still shows that the segment was used.
    overwrite(*log.find(b"third"), b"X")
    overwrite(segment, PAGE, b"X" * 128)
    remove_manifests(log)
    refusal = walinspect("repair", "--apply", log, "--accept-stale", status=Exit.CORRUPT)
    assert "would discard entries from 2 onward" in refusal.stderr


def test_segment_without_header_or_manifest_may_have_replaced_entries(log):
    log.append([FILLER])
    log.append(["old"])
    tear_tail(log, b"old")
    log.append(["last"])
    raftlog("truncate", "--data", log, "--after", 1)
    overwrite(log.segments()[-1], 0, bytes(PAGE))
    remove_manifests(log)
    check_doubted(log, 2, "--accept-loss", "1-")
