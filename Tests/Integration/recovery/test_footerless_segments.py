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


def statuses(log):
    records = walinspect("dump", "--json", log).records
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
    intact = statuses(node.log)
    overwrite(segment, page_of(node.log, b"value-second"), bytes(512))

    damaged = statuses(node.log)
    assert len(damaged) == len(intact) - 1 and set(damaged) < set(intact)
    [(lost, _)] = set(intact) - set(damaged)
    assert node.log.read("--to", lost - 1, "--json").records[-1]["index"] == lost - 1
