"""Checks the order of writes, syncs and acknowledgements in the output of strace.

The rules:

1. When an index is acknowledged, its batch and all earlier batches are synced.
2. When an index is acknowledged, the directory entries are synced for the segments that hold
   those batches, for the vote files and for all new directories.
   The directory entries of the manifests are synced before the first acknowledgement.
3. A file is synced before it is renamed.
4. When a manifest changes, the creation and the removal of every segment are synced.
5. One copy of the manifest or the vote is written only while the other copy is synced.

A sync covers the operations that completed before it started, and takes effect when it returns.
"""

import collections
import math
import os
import re
import struct
from dataclasses import dataclass
from pathlib import Path

# Every call that creates, removes, renames, writes or syncs a file. Calls with a question mark do
# not exist on all architectures.
CALLS = (
    "pwrite64,?pwritev,?pwritev2,ftruncate,fallocate,write,fdatasync,fsync,"
    "?rename,?renameat,renameat2,?open,openat,?creat,?mkdir,mkdirat,?unlink,unlinkat"
)
# -y prints the path of each descriptor. -x -s 112 prints the header of a batch in hexadecimal.
STRACE = ("strace", "-f", "-y", "-qq", "-x", "-s", 112, "-e", f"trace={CALLS}", "-e", "signal=none")

MANIFESTS, VOTES = ("MANIFEST-0", "MANIFEST-1"), ("vote-0", "vote-1")
OTHER_COPY = dict([MANIFESTS, MANIFESTS[::-1], VOTES, VOTES[::-1]])

# The magic number, frame type, first index and entry count of a batch frame.
BATCH_HEADER = struct.Struct("<4s4xB79xQ8xI")


def unescape(path):
    """Decodes a path in the trace, where bytes outside ASCII are escaped as in C."""
    return os.fsdecode(path.encode().decode("unicode_escape").encode("latin-1"))


@dataclass
class Call:
    """A system call. `start` and `end` are line numbers in the trace."""

    name: str
    arguments: str
    start: int
    end: float = math.inf

    @property
    def file(self):
        """The path of the first descriptor."""
        return Path(unescape(re.search(r"<([^>]*)>", self.arguments)[1]))

    @property
    def paths(self):
        """The path arguments, each resolved against its directory descriptor."""
        pairs = re.findall(r'(?:<([^>]*)>, )?"([^"]*)"', self.arguments)
        return [Path(*map(unescape, pair)) for pair in pairs]

    @property
    def indices(self):
        """The indices of the batch that this call writes. Empty for any other call."""
        if match := re.match(rf'[^"]*"((?:\\x..){{{BATCH_HEADER.size}}})', self.arguments):
            header = bytes.fromhex(match[1].replace("\\x", ""))
            magic, frame_type, first, count = BATCH_HEADER.unpack(header)
            if (magic, frame_type) == (b"RLF1", 1):
                return range(first, first + count)
        return range(0)


# A change to a directory. `kind` is "file", "directory", "moved away" or "removed".
DirectoryChange = collections.namedtuple("DirectoryChange", "kind path line")


class SyncOrderChecker:
    """Checks the operations in one trace that affect files under `root`.

    `stored` is the last index that the log held before the trace began. Set `check_removals` only
    if no other thread changes the manifest while segments are removed.
    """

    def __init__(self, root, stored=0, check_removals=False):
        self._root, self._check_removals = root, check_removals
        self._acknowledged, self._synced = stored, 0
        # This counts output bytes not yet matched to an index. A partial line makes it negative.
        self._output_bytes = 0
        self._unsynced_writes, self._unsynced_changes = [], []
        self._counts = collections.Counter()

    def check(self, trace):
        """Asserts the rules and returns the number of operations of each kind."""
        in_flight = {}
        for number, line in enumerate(trace.splitlines(), 1):
            thread, text = line.split(maxsplit=1)
            try:
                if match := re.fullmatch(r"(\w+)\((.*)(?: <unfinished \.\.\.>|\) += .*)", text):
                    in_flight[thread] = Call(match[1], match[2], number)
                    self._started(in_flight[thread])
                # The result is "?" if the process exited during the call.
                if thread in in_flight and (match := re.fullmatch(r".*\) += (-?\d+).*", text)):
                    call = in_flight.pop(thread)
                    call.end = number
                    self._returned(call, int(match[1]))
            except AssertionError as error:
                raise AssertionError(f"{error}\nat line {number} of the trace: {line}") from None
        return self._counts

    def _started(self, call):
        if call.name == "write" and call.arguments.startswith("1<"):
            self._check_acknowledgement(int(call.arguments.rpartition(",")[2]))
        elif call.name.startswith(("pwrite", "ftruncate", "fallocate")):
            if self._root not in call.file.parents:
                return
            self._unsynced_writes.append(call)
            self._counts["batches"] += bool(call.indices)
            if other := OTHER_COPY.get(call.file.name):
                assert self._is_synced(call.file.with_name(other)), f"rule 5: {other} is unsynced"
            if call.file.name in MANIFESTS:
                self._check_manifest_change()
        elif call.name.startswith("rename"):
            source, target = call.paths
            assert self._is_synced(source), f"rule 3: {source} is unsynced"
            if target.name in MANIFESTS:
                self._check_manifest_change()

    def _returned(self, call, result):
        if call.name.endswith("sync"):
            assert result == 0, "a sync failed"
            self._apply_sync(call)
        elif result >= 0 and call.name.startswith(("rename", "mkdir", "unlink", "open", "creat")):
            self._record_directory_change(call)

    def _record_directory_change(self, call):
        def record(counter, kind, path):
            self._counts[counter] += 1
            self._unsynced_changes.append(DirectoryChange(kind, path, call.end))

        source, target = call.paths[0], call.paths[-1]
        if self._root not in target.parents:
            return
        if call.name.startswith("rename"):
            record("renames", "file", target)
            if source.parent != target.parent:
                record("moves", "moved away", source)
        elif call.name.startswith("mkdir"):
            record("directories", "directory", target)
        elif call.name.startswith("unlink") and target.suffix == ".wal":
            record("removals", "removed", target)
        elif call.name == "creat" or "O_CREAT" in call.arguments:
            record("creations", "file", target)

    def _apply_sync(self, sync):
        self._counts["syncs"] += 1
        for write in list(self._unsynced_writes):
            if write.file == sync.file and write.end < sync.start:
                self._unsynced_writes.remove(write)
                self._synced = max(self._synced, write.indices.stop - 1)
        for change in list(self._unsynced_changes):
            if change.path.parent == sync.file and change.line < sync.start:
                self._unsynced_changes.remove(change)

    def _is_synced(self, file):
        return all(write.file != file for write in self._unsynced_writes)

    def _check_manifest_change(self):
        for kind, path, _ in self._unsynced_changes:
            if path.suffix == ".wal":
                required = kind == "file" or (kind == "removed" and self._check_removals)
                assert not required, f"rule 4: the directory entry of {path} is unsynced"

    def _check_acknowledgement(self, byte_count):
        # strace truncates the output, so derive the last index from the number of bytes.
        is_first, index = not self._counts["indices"], self._acknowledged
        self._output_bytes += byte_count
        while self._output_bytes > 0:
            index += 1
            self._output_bytes -= len(f"{index}\n")
        self._counts["indices"] += index - self._acknowledged
        self._acknowledged = index

        assert self._synced >= index, f"rule 1: entry {index} is unsynced"
        for batch in filter(None, (write.indices for write in self._unsynced_writes)):
            assert batch.start > index, f"rule 1: entry {batch.start} is unsynced"
        for kind, path, _ in self._unsynced_changes:
            if kind != "file":
                required = kind != "removed"
            elif path.suffix == ".wal":
                # The name of a segment ends with its first index.
                required = int(path.stem.rpartition("-")[2]) <= index
            else:
                required = path.name in VOTES or (is_first and path.name in MANIFESTS)
            assert not required, f"rule 2: the directory entry of {path} is unsynced"
