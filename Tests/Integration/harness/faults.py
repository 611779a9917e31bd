"""Fault injection: failing or slow system calls, wrong clocks, and corrupt files."""

import os
import shutil
import tempfile
from pathlib import Path

from .process import run, unavailable

SECTOR, PAGE = 512, 4096


def compile_fault_library(directory, name="fault_injection"):
    """Compiles a C file of the harness into `directory` and returns the path of the library."""
    compiler = next(filter(shutil.which, [os.environ.get("CC", "cc"), "clang", "gcc"]), None)
    if not compiler:
        unavailable("needs a C compiler; run Tests/setup.sh")
    source = shutil.copy(Path(__file__).with_name(f"{name}.c"), directory)
    library = directory / f"{name}.so"
    flags = ["-std=gnu11", "-Wall", "-Wextra", "-O1", "-shared", "-fPIC"]
    run(
        compiler,
        *flags,
        *(["-Werror"] if os.environ.get("CI") else []),
        "-o",
        library,
        source,
        "-ldl",
    )
    return library


def preload(library):
    """The environment variables that load `library` into a program."""
    # The loader splits LD_PRELOAD at spaces, but not LD_LIBRARY_PATH.
    paths = filter(None, [str(library.parent), os.environ.get("LD_LIBRARY_PATH")])
    return {"LD_PRELOAD": library.name, "LD_LIBRARY_PATH": ":".join(paths)}


def wrong_clock(seconds):
    """The environment of a program whose wall clock is ahead by `seconds`."""
    library = compile_fault_library(Path(tempfile.mkdtemp(dir=Path.cwd())), "clock_offset")
    return {**preload(library), "CLOCK_OFFSET_SECONDS": seconds}


class Fault:
    """Makes system calls fail for the files in one directory.

    To apply the fault, start a program with `env=fault.env`. The parameters are documented in
    fault_injection.c.
    """

    def __init__(self, library, directory, call, kind, nth=1, step=1, count=1, files="*"):
        self._report = Path("injected-faults").absolute()
        self._report.unlink(missing_ok=True)
        self.env = {
            **preload(library),
            "FAULT_UNDER": Path(directory).resolve(),
            "FAULT_CALL": call,
            "FAULT_KIND": kind,
            "FAULT_NTH": nth,
            "FAULT_STEP": step,
            "FAULT_COUNT": count,
            "FAULT_FILES": files,
            "FAULT_LOG": self._report,
        }

    @property
    def hits(self):
        """The calls that have failed since this fault was created, each as `CALL FILE`."""
        assert self._report.exists(), "the fault injection library was not loaded"
        lines = self._report.read_text().splitlines()
        return [line for line in lines if not line.startswith("loaded")]


class SlowDisk(Fault):
    """Delays `fdatasync` and `fsync` in one directory. raftlog has no other way to sync."""

    def __init__(self, library, directory):
        super().__init__(library, directory, "*sync", "DELAY", count=0)
        self._file = Path(f"sync-delay-{Path(directory).name}").absolute()
        self.env["FAULT_DELAY"] = self._file

    def delay(self, seconds):
        """Sets the duration of each sync, including those in progress. Zero ends the fault."""
        temporary = self._file.with_suffix(".tmp")
        temporary.write_text(str(round(seconds * 1000)))
        temporary.replace(self._file)

    def hang(self):
        """Blocks all syncs until the next call of `delay`."""
        self.delay(1_000_000)


def overwrite(path, offset, data):
    with open(path, "r+b") as file:
        file.seek(offset)
        file.write(data)


def zero_pages(path, offset, count=None):
    """Zeroes `count` pages, or the rest of the file, from the page that contains `offset`."""
    start = offset - offset % PAGE
    rest = os.path.getsize(path) - start
    overwrite(path, start, bytes(rest if count is None else min(rest, count * PAGE)))


def flip_bits(path, offset, mask=1):
    """Inverts the `mask` bits of one byte. A second call restores it."""
    with open(path, "rb") as file:
        file.seek(offset)
        overwrite(path, offset, bytes([file.read(1)[0] ^ mask]))
