"""The directory counterpart of `MinIO`, for tests that run on both kinds of store."""

import contextlib
from pathlib import Path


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
