"""`raftlog append`, `read`, `trim` and `truncate` on an intact log."""

import filecmp
import re
import sys
from pathlib import Path

import pytest

from harness.faults import wrong_clock
from harness.log import Log
from harness.output import has_line, quiet
from harness.process import Exit, raftlog, run, spawn, wait_until
from harness.sample import numbers

INDEX_MAX = 2**64 - 1

# This input has an empty line, a carriage return, a NUL byte and a last line without a newline.
UNUSUAL_LINES = "a\n\nb\r\nc\0d\nlast"


def test_empty_input_creates_an_empty_log_and_its_parents():
    log = Log("some/new/parents/log")
    assert has_line(log.append([]).stderr, r"^0 entries, 0 bytes, [\d.]+ seconds, \d+ syncs?$")
    assert quiet(log.read()).stdout == ""


def test_unusual_lines_round_trip(log):
    result = raftlog("append", "--data", log, "--acks", input=UNUSUAL_LINES)
    assert result.stdout == numbers(1, 5)
    assert has_line(result.stderr, r"^5 entries, 10 bytes,.* \d+ syncs?$")
    assert quiet(log.read()).stdout == UNUSUAL_LINES + "\n"


@pytest.mark.parametrize("codec", ["auto", "none", "lz4"])
@pytest.mark.parametrize("sync", ["always", "interval", "never"])
def test_every_sync_mode_and_codec_round_trips(log, sync, codec):
    result = log.append(range(1, 301), "--acks", "--sync", sync, "--codec", codec)
    assert has_line(result.stderr, "^300 entries")
    assert result.stdout == quiet(log.read()).stdout == numbers(1, 300)


def run_with_peak_memory(*command, **options):
    """Returns the result and the peak resident set size in bytes.

    Uses time(1), because the `ru_maxrss` of a direct child includes the memory of pytest.
    """
    flags, unit = (["-l"], 1) if sys.platform == "darwin" else (["-f", "%M maximum resident"], 1024)
    result = run("time", *flags, "-o", "peak", *command, **options)
    return result, int(re.search(r"(\d+) +maximum resident", Path("peak").read_text())[1]) * unit


@pytest.mark.needs("time")
def test_five_million_lines_round_trip_in_bounded_memory(log):
    count, chunk = 5_000_000, 100_000
    with open("input", "w") as file:
        file.writelines(numbers(n + 1, n + chunk) for n in range(0, count, chunk))
    result, append_peak = run_with_peak_memory("raftlog", "append", "--data", log, stdin="input")
    assert result.stderr.splitlines()[-1].split()[0] == str(count)
    _, read_peak = run_with_peak_memory("raftlog", "read", "--data", log, stdout="output")
    assert filecmp.cmp("input", "output", shallow=False)
    # The lower bound detects a failed measurement.
    assert 500_000 < append_peak < 100_000_000
    assert 500_000 < read_peak < 100_000_000


def test_read_prints_json_with_checksum_and_base64_payload(log):
    log.append([UNUSUAL_LINES])
    line = (
        '{"format":"raftlog.entry/1","index":%d,"term":0,"time":"T","kind":"data","crc":"%s",'
        '"payload":"%s"}\n'
    )
    entries = [(1, "c1d04330", "YQ=="), (2, "00000000", ""), (3, "e9902ee9", "Yg0=")]
    output = quiet(log.read("--json", "--to", 3)).stdout
    assert re.sub(r"20[-\d]{8}T[:.\d]{12}Z", "T", output) == "".join(line % e for e in entries)


@pytest.mark.linux
def test_read_starts_at_the_first_entry_at_or_after_a_time(log):
    for days, line in (-2, "a"), (-1, "b"), (-3, "clock set back"), (0, "c"):
        log.append([line], env=wrong_clock(days * 86400))
    a, b, _, c = (record["time"] for record in log.read("--json").records)
    assert len(log.read("--since", a).lines) == 4
    assert quiet(log.read("--since", b)).lines == ["b", "clock set back", "c"]
    assert log.read("--since", c, "--follow", "--to", 4).lines == ["c"]
    assert quiet(log.read("--since", "9999-01-01T00:00:00+01:00")).lines == []
    assert log.read("--since", c, "--follow", "--to", 2).lines == []
    for invalid in "noon", "2026-02-31T00:00:00Z", "2026-03-01T00:00:00Zjunk":
        assert "RFC 3339" in log.read("--since", invalid, status=Exit.USAGE).stderr
    assert "either" in log.read("--since", a, "--from", 1, status=Exit.USAGE).stderr


@pytest.mark.linux
def test_following_from_a_time_prints_replacements_of_earlier_entries(log):
    log.append(["old"] * 5, env=wrong_clock(-86400))
    log.append(["first"])
    since, output = log.read("--json").records[-1]["time"], Path("followed")
    command = "raftlog", "read", "--data", log, "--since", since, "--follow", "--to", 7
    follower = spawn(*command, stdout=output)
    wait_until(output.read_text, "the first entry is printed")
    raftlog("truncate", "--data", log, "--after", 2)
    log.append("34567")
    assert follower.wait() == 0 and output.read_text().split() == ["first", *"34567"]


@pytest.mark.parametrize(
    "options, expected",
    [
        ("--from 5 --to 99", "last\n"),
        ("--from 6", ""),
        ("--follow --from 5 --to 5", "last\n"),
    ],
)
def test_read_prints_the_existing_part_of_a_range(log, options, expected):
    log.append([UNUSUAL_LINES])
    assert quiet(log.read(*options.split())).stdout == expected


@pytest.mark.parametrize(
    "rest, options, acks",
    [("\nshort\n", ["--acks"], "1\n"), ("", [], "")],
    ids=["terminated", "unterminated"],
)
def test_append_stops_at_an_oversized_line(log, rest, options, acks):
    command = ["append", "--data", log, "--max-entry-bytes", 10, *options]
    result = raftlog(*command, input=f"0123456789\n01234567890{rest}", status=Exit.BAD_INPUT)
    assert result.stdout == acks
    assert has_line(result.stderr, "line 2.* 10 bytes")
    assert has_line(result.stderr, "^1 entry, 10 bytes,")
    log.append(["x"])
    assert quiet(log.read()).stdout == "0123456789\nx\n"


@pytest.fixture
def trimmed():
    """A log that holds only entry 3."""
    log = Log("log")
    log.append(["one", "two", "three", "four"])
    assert "entry 3" in raftlog("truncate", "--data", log, "--after", 3).stderr
    assert "entry 3" in raftlog("trim", "--data", log, "--through", 2).stderr
    return log


def test_truncate_and_trim_remove_both_ends(trimmed):
    assert quiet(trimmed.read()).stdout == "three\n"


@pytest.mark.parametrize(
    "command, message",
    [
        ("raftlog read --from 2 --data", r"entry 2.*trimmed.* 3\b"),
        ("raftlog read --from 5 --data", "ends at 3"),
        (f"raftlog read --from {INDEX_MAX} --data", "ends at 3"),
        ("raftlog read --to 2 --data", r" 3\b"),
        ("raftlog read --from 1 --follow --data", r" 3\b"),
        ("walinspect follow --from 1", r" 3\b"),
        ("raftlog trim --through 4 --data", "entry 3"),
        (f"raftlog trim --through {INDEX_MAX} --data", "entry 3"),
        ("raftlog truncate --after 4 --data", "entry 3"),
        ("raftlog truncate --after 1 --data", "entry 3"),
    ],
)
def test_index_outside_the_log_reports_the_available_range(trimmed, command, message):
    assert has_line(run(*command.split(), trimmed, status=Exit.NOT_FOUND).stderr, message)


def test_trimming_a_trimmed_prefix_succeeds(trimmed):
    raftlog("trim", "--data", trimmed, "--through", 1)
    assert trimmed.read().stdout == "three\n"


def test_emptied_log_continues_at_its_next_index(trimmed):
    assert "entry 2" in raftlog("truncate", "--data", trimmed, "--after", 2).stderr
    assert quiet(trimmed.read()).stdout == ""
    trimmed.append(["again"])
    assert quiet(trimmed.read("--from", 3)).stdout == "again\n"
    assert quiet(trimmed.verify()).lines[-1] == "verdict: clean"
