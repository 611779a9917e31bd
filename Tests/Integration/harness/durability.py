"""Checks that a standalone log keeps its acknowledged entries.

The input is defined by a function `lines(first, last)`, which returns the lines for an inclusive
range of indices as bytes. A test can therefore check a large log without storing its input.
"""

import contextlib
import itertools
import subprocess
import tempfile
import threading
from pathlib import Path

from .process import TIMEOUT, Exit, spawn, wait_until

# The statuses that `walinspect verify` may return after a crash.
CLEAN_OR_RECOVERABLE = (Exit.OK, Exit.RECOVERABLE)


class StreamingWriter:
    """Runs `raftlog append --acks` and sends it input without waiting for acknowledgements."""

    def __init__(self, log, *arguments):
        self._acks, self._stderr = Path("acks").absolute(), Path("writer.stderr").absolute()
        for file in (self._acks, self._stderr):
            file.unlink(missing_ok=True)
        command = ["raftlog", "append", "--data", log, "--acks", *arguments]
        self.process = spawn(
            *command, stdin=subprocess.PIPE, stdout=self._acks, stderr=self._stderr
        )

    @property
    def stderr(self):
        return self._stderr.read_text(errors="replace")

    @property
    def acknowledged(self):
        """The last acknowledged index, or 0. The final line of output may be incomplete."""
        return max(map(int, self._acks.read_bytes()[-64:].split()), default=0)

    def wait_until_acknowledged(self, index):
        wait_until(lambda: self.acknowledged >= index, f"entry {index} is acknowledged")

    def send(self, data):
        with self._deadline(TIMEOUT):
            self.process.stdin.write(data)
            self.process.stdin.flush()

    def send_until_exit(self, lines, first, kill_after=TIMEOUT):
        """Sends lines until the writer exits, and returns its exit status.

        The writer receives SIGKILL if it is still running after `kill_after` seconds.
        """
        with self._deadline(kill_after), contextlib.suppress(BrokenPipeError), self.process.stdin:
            for start in itertools.count(first, 1000):
                self.process.stdin.write(lines(start, start + 999))
        return self.process.wait(TIMEOUT)

    def close(self):
        """Ends the input and returns the exit status."""
        self.process.stdin.close()
        return self.process.wait(TIMEOUT)

    @contextlib.contextmanager
    def _deadline(self, seconds):
        timer = threading.Timer(seconds, self.process.kill)
        try:
            timer.start()
            yield
        finally:
            timer.cancel()


def check_entries(log, lines, first=1, may_be_missing=False):
    """Compares every entry with `lines`, byte for byte, and returns the last index.

    Returns None if the log does not exist and `may_be_missing` is set.
    """
    statuses = (Exit.OK, Exit.NOT_FOUND) if may_be_missing else Exit.OK
    with tempfile.TemporaryFile(dir=".") as output:
        status = log.read(stdout=output, status=statuses).status
        output.seek(0)
        last = first - 1
        while chunk := output.read(1 << 16) + output.readline():
            first, last = last + 1, last + chunk.count(b"\n")
            assert chunk == lines(first, last), f"entries {first} to {last} differ from the input"
    return last if status == Exit.OK else None
