"""Runs programs with a timeout, and kills those that a test leaves running."""

import contextlib
import enum
import json
import os
import shlex
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[3]

# A wait counts as a hang after this many seconds, which is far more than a busy host needs.
TIMEOUT = float(os.environ.get("RAFTLOG_TEST_TIMEOUT", "120"))

_children = []


class Exit(enum.IntEnum):
    """The exit statuses listed in Docs/Guides/Inspection.md."""

    OK = 0
    RECOVERABLE = 1
    CORRUPT = 2
    FILE_MISSING = 3
    INCOMPATIBLE = 4
    IO_ERROR = 5
    LOCKED = 6
    NO_SPACE = 7
    USAGE = 64
    BAD_INPUT = 65
    NOT_FOUND = 66


@dataclass(repr=False)
class Result:
    """Describes a finished program. A status of -N means that signal N ended it."""

    command: str
    status: int
    stdout_bytes: bytes
    stderr: str

    @property
    def stdout(self):
        return self.stdout_bytes.decode(errors="replace")

    @property
    def lines(self):
        return self.stdout.splitlines()

    @property
    def records(self):
        """Standard output parsed as one JSON object per line."""
        return [json.loads(line) for line in self.stdout_bytes.splitlines()]

    def __repr__(self):
        return (
            f"`{self.command}` exited with {self.status}\n"
            f"stdout: {self.stdout[-3000:]}\nstderr: {self.stderr[-3000:]}"
        )


# A prefix for commands that compute for minutes, which other tests may run beside. Each command
# has its own session, and Linux may schedule whole sessions (autogroups).
LOW_PRIORITY = ("sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec "$@"', "-")
LOW_PRIORITY_TIMEOUT = 2 * 3600


def spawn(*command, env=None, **options):
    """Starts a program in its own process group, which is killed when the test ends.

    `env` adds to the environment; a value of None removes the variable. The other options are
    those of `subprocess.Popen`, except that a stream may be a path. Output is appended to it.
    """
    environment = {k: str(v) for k, v in {**os.environ, **(env or {})}.items() if v is not None}
    options.setdefault("stdin", subprocess.DEVNULL)
    with contextlib.ExitStack() as files:
        for stream, mode in (("stdin", "rb"), ("stdout", "ab"), ("stderr", "ab")):
            if isinstance(options.get(stream), (str, Path)):
                options[stream] = files.enter_context(open(options[stream], mode))
        process = subprocess.Popen(
            [str(part) for part in command], env=environment, start_new_session=True, **options
        )
    _children.append(process)
    return process


def run(*command, status=Exit.OK, input=None, timeout=TIMEOUT, **options):
    """Runs a program, checks its exit status and returns a `Result`.

    `status` is the expected status, a tuple of allowed statuses, or None to allow any status.
    """
    __tracebackhide__ = True
    if input is not None:
        options["stdin"] = subprocess.PIPE
    process = spawn(*command, **{"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options})
    out, err = process.communicate(input.encode() if isinstance(input, str) else input, timeout)
    result = Result(
        shlex.join(process.args),
        process.returncode,
        out or b"",
        (err or b"").decode(errors="replace"),
    )
    if status is not None and result.status not in (
        status if isinstance(status, tuple) else [status]
    ):
        raise AssertionError(f"expected status {status!r}, but {result}")
    return result


def raftlog(*arguments, **options):
    __tracebackhide__ = True
    return run("raftlog", *arguments, **options)


def walinspect(*arguments, **options):
    __tracebackhide__ = True
    return run("walinspect", *arguments, **options)


def run_as_root(*command, **options):
    """Runs a setup command such as `mount` as root. This works only if root started pytest."""
    return run(*command, user=0, group=0, **options)


def kill_process_groups():
    """Sends SIGKILL to every process that `spawn` started, and to its descendants."""
    for process in _children:
        with contextlib.suppress(ProcessLookupError):
            os.getpgid(process.pid)
            if process.returncode is not None:
                continue  # The process was reaped, and its ID now belongs to another one.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)


def kill_children():
    kill_process_groups()
    while _children:
        process = _children.pop()
        with contextlib.suppress(BrokenPipeError), process:
            pass  # Leaving the block closes the pipes and reaps the process.


def wait_until(condition, description, timeout=TIMEOUT, interval=0.02):
    """Polls `condition` and returns its first true result."""
    __tracebackhide__ = True
    deadline = time.monotonic() + timeout
    while not (result := condition()):
        if time.monotonic() > deadline:
            pytest.fail(f"timed out after {timeout:g} s waiting until {description}")
        time.sleep(interval)
    return result


def process_status(pid):
    """The fields of /proc/PID/status, as strings."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}


def unavailable(reason):
    """Skips a test whose prerequisite is missing, or fails it in CI so that someone notices."""
    __tracebackhide__ = True
    (pytest.fail if os.environ.get("CI") else pytest.skip)(reason)
