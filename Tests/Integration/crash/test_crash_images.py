"""Checks that the real programs recover simulated crash images as the storage simulator does."""

import re
from pathlib import Path

import pytest

from harness.log import Log
from harness.process import Exit, run, walinspect

# The output of `read --json` for the payload "x", given its index and term.
APPENDED_ENTRY = (
    '{"format":"raftlog.entry/1","index":%s,"term":%s,'
    '"kind":"data","crc":"a93c5f93","payload":"eA=="}\n'
)


def without_times(result):
    """The expectations list every field of an entry but its time."""
    return re.sub(r'"time":"[^"]+",', "", result.stdout)


def check_image(expectation):
    """Checks the crash image in the directory NNNNN against the file NNNNN.expected.

    That file has four header lines, followed by the expected entries.
    """
    *header, entries = expectation.read_text().split("\n", 4)
    verify_status, read_status, next_entry, origin = (line.split(" ", 1)[1] for line in header)
    image = Log(expectation.with_suffix(""))
    print(f"{image}: {origin}")

    def contents():
        return set(image.path.rglob("*")), image.fingerprint()

    before = contents()
    exists = image.verify(status=int(verify_status)).status != Exit.NOT_FOUND
    for command in ("explain", "ls", "stat"):
        walinspect(command, image, status=Exit.OK if exists else Exit.NOT_FOUND)
    assert without_times(image.read("--json", status=int(read_status))) == entries
    assert contents() == before, "a read-only command changed the directory"

    # Appending runs recovery. The log must then be clean, even if files were quarantined.
    image.append(["x"])
    appended = APPENDED_ENTRY % tuple(next_entry.split())
    assert without_times(image.read("--json")) == entries + appended
    image.verify()


@pytest.mark.parametrize(
    "seeds, count", [("26-28", 10), pytest.param("1-25", 100, marks=pytest.mark.extended)]
)
def test_programs_recover_crash_images_like_the_simulator(seeds, count):
    generated = run("raftlog-sim", "images", "--to", "images", "--seeds", seeds, "--count", count)
    print(f"recreate the images with `{generated.command}`")
    expectations = sorted(Path("images").glob("*.expected"))
    assert len(expectations) == count
    for expectation in expectations:
        check_image(expectation)
