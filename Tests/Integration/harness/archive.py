"""The directory counterpart of `MinIO`, for tests that run on both kinds of store."""

import contextlib
from pathlib import Path

CRC32C = list(range(256))
for _ in range(8):
    CRC32C = [value >> 1 ^ (0x82F63B78 if value & 1 else 0) for value in CRC32C]


def with_time(name, milliseconds):
    """Returns the valid name of an object like `name`, which is `GROUP/FILE`, with another time."""
    fields = name.split("-")
    text = "-".join([*fields[:-6], str(milliseconds), str(milliseconds), *fields[-4:-1]])
    crc = 0xFFFFFFFF
    for byte in text.encode():
        crc = crc >> 8 ^ CRC32C[(crc ^ byte) & 0xFF]
    return f"{text}-{crc ^ 0xFFFFFFFF:08x}"


class DirectoryStore:
    """A directory that is reached through a link, which can be replaced atomically."""

    def __init__(self):
        Path("volume").mkdir()
        self._mount = Path("mount").absolute()
        self._mount.symlink_to("volume")

    def url(self, name):
        return str(self._mount / name)

    @contextlib.contextmanager
    def outage(self):
        """Replaces the link with a file, so that every request fails."""
        Path("file").touch()
        Path("file").replace(self._mount)
        yield
        Path("link").symlink_to("volume")
        Path("link").replace(self._mount)
