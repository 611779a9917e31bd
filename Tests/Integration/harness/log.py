"""Operates on a standalone log or a node's data directory through `raftlog` and `walinspect`."""

import hashlib
import select
import shutil
import signal
import struct
import subprocess
from collections import namedtuple
from pathlib import Path

from .process import TIMEOUT, raftlog, spawn, walinspect

Watermark = namedtuple("Watermark", "last commit")


class Log:
    """Represents a data directory, which need not exist yet.

    `append`, `read` and `verify` pass their keyword options on to `run`.
    """

    def __init__(self, path):
        self.path = Path(path)

    def __str__(self):
        return str(self.path)

    def append(self, lines, *arguments, **options):
        text = "".join(f"{line}\n" for line in lines)
        return raftlog("append", "--data", self, *arguments, input=text, **options)

    def read(self, *arguments, **options):
        return raftlog("read", "--data", self, *arguments, **options)

    def verify(self, *arguments, **options):
        return walinspect("verify", *arguments, self, **options)

    def opens(self):
        """Whether `walinspect explain` predicts that the directory opens."""
        opens = walinspect("explain", "--json", self, status=None).records[-1]["opens"]
        assert isinstance(opens, bool)
        return opens

    def watermark(self):
        """The last index and the commit hint in the newer slot of the watermark file."""
        slots = struct.iter_unpack("<16xQ48xQ8xQ4000x", (self.path / "watermark").read_bytes())
        _generation, last, commit = max(slots)
        return Watermark(last, commit)

    def find(self, data):
        """The newest segment that contains these bytes, and their offset."""
        for file in reversed(self.segments()):
            if (offset := file.read_bytes().find(data)) >= 0:
                return file, offset
        raise AssertionError(f"no segment of {self} contains {data[:40]!r}")

    def writer(self, *arguments, **options):
        return Writer(self, *arguments, **options)

    def segments(self):
        """Returns the segment files, sorted by file number."""
        return sorted(self.path.glob("*.wal"))

    def copy(self, destination):
        return Log(shutil.copytree(self.path, destination))

    def fingerprint(self):
        """Maps each file's name to a hash of its contents, so a test can detect changes."""
        return {
            str(file.relative_to(self.path)): hashlib.sha256(file.read_bytes()).hexdigest()
            for file in self.path.rglob("*")
            if file.is_file()
        }


class Writer:
    """A running `raftlog append --acks`. `prefix` is a command that wraps it, such as strace."""

    def __init__(self, log, *arguments, prefix=(), **options):
        self._stderr = Path(f"writer-{log.path.name}.stderr").absolute()
        self._stderr.unlink(missing_ok=True)
        command = [*prefix, "raftlog", "append", "--data", log, "--acks", *arguments]
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": self._stderr}
        self.process = spawn(*command, bufsize=0, **{**streams, **options})

    @property
    def stderr(self):
        return self._stderr.read_text(errors="replace")

    def try_send(self, line):
        """Sends a line and returns its acknowledged index, or None if the writer exits first."""
        try:
            self.process.stdin.write(f"{line}\n".encode())
        except BrokenPipeError:
            return None
        assert select.select([self.process.stdout], [], [], TIMEOUT)[0], "the writer hangs"
        acknowledgement = self.process.stdout.readline()
        return int(acknowledgement) if acknowledgement else None

    def send(self, *lines):
        """Appends each line as a batch of its own, and returns the last index."""
        for line in lines:
            index = self.try_send(line)
            assert index is not None, f"the writer exited: {self.stderr}"
        return index

    def wait(self):
        return self.process.wait(TIMEOUT)

    def close(self):
        """Ends the input and returns the exit status."""
        self.process.stdin.close()
        return self.wait()

    def kill(self):
        self.process.kill()
        assert self.wait() == -signal.SIGKILL, f"the writer had already exited: {self.stderr}"
