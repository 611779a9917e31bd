"""A small log with several segments, and ways to damage it."""

import copy
import shutil
from pathlib import Path

from .faults import overwrite
from .log import Log
from .process import walinspect

# These offsets come from Docs/Internals/Format.md. FIRST_FRAME is relative to the start of a
# segment. The others are relative to the start of a batch frame.
FIRST_FRAME = 4096
IN_FRAME_HEADER, IN_BATCH_HEADER, IN_ENTRIES = 40, 88, 138


def numbers(first, last):
    """The output of `seq first last`."""
    return "".join(f"{number}\n" for number in range(first, last + 1))


def crc32c(data):
    """The checksum as it is stored."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return (crc ^ 0xFFFFFFFF).to_bytes(4, "little")


def select(result, **fields):
    """The JSON records of a result that have these field values."""
    return [record for record in result.records if fields.items() <= record.items()]


class SampleLog(Log):
    """Entries 1-800 in eight uncompressed batches. The payload of each entry is its index.

    The attributes hold records of `walinspect ls` and `walinspect dump` for the intact log.
    """

    def __init__(self, path):
        super().__init__(path)
        for first in range(1, 800, 100):
            self.append(range(first, first + 100), "--segment-bytes", 20480, "--codec", "none")
        listing = walinspect("ls", "--json", self)
        self.sealed = select(listing, state="sealed")
        [self.active] = select(listing, state="active")
        frames = walinspect("dump", "--json", self)
        self.last_batch = select(frames, type="frame", kind="batch", file=self.active["file"])[-1]
        assert listing.stderr == frames.stderr == ""

    def copy(self, destination):
        result = copy.copy(self)
        result.path = Path(shutil.copytree(self.path, destination))
        return result

    @property
    def first_segment(self):
        return self.path / self.sealed[0]["file"]

    @property
    def active_segment(self):
        return self.path / self.active["file"]

    def corrupt_last_batch(self):
        """Corrupts the first four entries of the last batch, and returns its first index."""
        overwrite(self.active_segment, self.last_batch["offset"] + IN_ENTRIES, b"DAMAGED!")
        return self.last_batch["firstIndex"]

    def corrupt_last_headers(self, *offsets):
        """Corrupts the last batch frame at these offsets, and returns its first index."""
        for offset in offsets:
            overwrite(self.active_segment, self.last_batch["offset"] + offset, b"HARM")
        return self.last_batch["firstIndex"]

    def corrupt_sealed_batch(self):
        overwrite(self.first_segment, FIRST_FRAME + 300, b"DAMAGED!")

    def corrupt_segment_header(self):
        overwrite(self.first_segment, 20, b"HARM")

    def corrupt_padding(self):
        overwrite(self.first_segment, FIRST_FRAME + 4095, b"X")

    def corrupt_votes(self, offset=100):
        for name in ("vote-0", "vote-1"):
            overwrite(self.path / name, offset, b"HARM")

    def remove_first_segment(self):
        self.first_segment.unlink()

    def remove_manifests(self):
        for name in ("MANIFEST-0", "MANIFEST-1"):
            (self.path / name).unlink()
