"""Opens the data directories and archives that each release wrote. See golden/README.md."""

import base64
import hashlib
import json
import re
import shutil
from pathlib import Path
from unittest.mock import ANY

import pytest
import redis

from harness.log import Log
from harness.process import REPOSITORY, Exit, raftlog, run, walinspect

GOLDEN = Path(__file__).parent / "golden"
RELEASES = ["0.1.0"]
DIGESTS = {
    "Integration/compatibility/golden/0.1.0": "495f5d15ff60ff88",
    "Integration/compatibility/golden/format-1": "b8bc976bb60f5cf2",
    "Unit/LogStorageTests/Golden/version-2": "7b6df0458a30425b",
    "Unit/RaftLogTests/Golden/0.1.0": "676c1c6967322a73",
    "Unit/RaftLogTests/Golden/version-2": "9a6f5987cb08dcae",
}


class Release:
    """The golden files of one release."""

    def __init__(self, version):
        self._directory = GOLDEN / version
        expected = json.loads((self._directory / "expected.json").read_text())
        self.log = expected["log"]
        self.in_snapshot = expected["node"]["inSnapshot"]
        self.after_snapshot = expected["node"]["afterSnapshot"]

    def unpack(self, name, destination):
        """Extracts and verifies a directory."""
        shutil.unpack_archive(self._directory / f"{name}.zip", str(destination))
        statuses = (Exit.OK, Exit.RECOVERABLE) if name.endswith("killed") else Exit.OK
        walinspect("verify", destination, status=statuses)
        return destination


@pytest.fixture(params=RELEASES)
def release(request):
    return Release(request.param)


@pytest.fixture
def node(cluster):
    """A node that is not started. Its ports differ from those in the golden files."""
    cluster.client_options = {"encoding": "latin-1"}
    cluster.nodes = cluster.create_nodes(1)
    return cluster[1]


def with_wildcards(reply):
    if isinstance(reply, list):
        return [with_wildcards(element) for element in reply]
    return ANY if reply == "ANY" else reply


def check_log(log, first, lines):
    """Compares the entries of a standalone log, before and after an append."""

    def entries():
        return [(r["index"], base64.b64decode(r["payload"])) for r in log.read("--json").records]

    expected = [(index, line.encode()) for index, line in enumerate([*lines, "new"], first)]
    assert entries() == expected[:-1]
    assert log.append(["new"], "--acks").lines == [str(first + len(lines))]
    assert entries() == expected
    log.verify()


def check_node(node, parts, has_sessions):
    """Starts the node, compares its keyspace, and checks that it can store more."""
    node.start()
    node.cluster.wait_until_ready()
    # This entry advances the clock past the deadlines that fell due while the node was stopped.
    node.call("SET", "added", "value")
    for part in parts:
        if has_sessions:
            assert node.call(*part["retry"]["command"]) == part["retry"]["reply"]
        else:
            with pytest.raises(redis.ResponseError, match="SESSIONEXPIRED"):
                node.call(*part["retry"]["command"])
        for query in part["queries"]:
            assert node.call(*query["command"]) == with_wildcards(query["reply"]), query["command"]
    node.call("RAFT", "SNAPSHOT")
    node.stop()
    node.log.verify()
    node.start()
    node.cluster.wait_until_ready()
    assert node.call("GET", "added") == "value"
    assert len(node.call("KEYS", "*")) == 1 + sum(part["keys"] for part in parts)
    node.stop()


def test_golden_files_are_unchanged():
    tests, digests = REPOSITORY / "Tests", {}
    for directory in filter(Path.is_dir, tests.glob("*/*/[Gg]olden/*")):
        digest = hashlib.sha256()
        for path in sorted(filter(Path.is_file, directory.rglob("*"))):
            digest.update(path.relative_to(directory).as_posix().encode())
            digest.update(hashlib.sha256(path.read_bytes()).digest())
        digests[directory.relative_to(tests).as_posix()] = digest.hexdigest()[:16]
    assert digests == DIGESTS


def test_every_release_is_tested():
    assert {path.name for path in GOLDEN.iterdir() if path.is_dir()} == {*RELEASES, "format-1"}


@pytest.mark.parametrize("name", ["0.1.0/host/directory", "version-2/embedded"])
def test_server_refuses_the_directory_of_an_application(node, name):
    shutil.copytree(REPOSITORY / "Tests/Unit/RaftLogTests/Golden" / name, node.log.path)
    node.start()
    assert node.wait() != Exit.OK
    assert "written by a StateMachine, but this node runs a raftlog server" in node.stderr


@pytest.mark.parametrize("name", ["log-stopped", "node-stopped", "log-archive", "node-archive"])
def test_data_of_a_development_build_is_refused_and_unchanged(node, name):
    shutil.unpack_archive(GOLDEN / "format-1" / f"{name}.zip", "old")

    def files():
        paths = Path("old").rglob("*")
        return {p: p.read_bytes() for p in paths if p.is_file() and p.name != "LOCK"}

    before = files()
    commands = ["walinspect verify old", "walinspect dump old"]
    if name.endswith("archive"):
        commands += ["raftlog restore --from old --data new"]
    else:
        commands += ["walinspect follow old", "walinspect repair --apply old"]
        commands += ["walinspect salvage old --to -", "raftlog read --data old"]
        commands += ["raftlog backup --data old --to archive", "raftlog append --data old"]
    if name == "node-stopped":
        commands += ["raftlog recover-quorum --data old --into new"]
        commands += [f"raftlog serve --data old --id 1 --peers {node.member}"]
    for command in commands:
        result = run(*command.split(), status=Exit.INCOMPATIBLE)
        is_misuse = name == "node-stopped" and command.startswith("raftlog append")
        reason = "belongs to a cluster node" if is_misuse else "format 1|unsupported format"
        assert re.search(reason, result.stdout + result.stderr), command
    assert files() == before


@pytest.mark.parametrize("name", ["log-stopped", "log-killed"])
def test_standalone_log_opens(release, log, name):
    check_log(release.unpack(name, log), **release.log)


def test_archive_of_a_standalone_log_restores(release, log):
    raftlog("restore", "--from", release.unpack("log-archive", "archive"), "--data", log)
    check_log(log, **release.log)


def test_archive_accepts_further_backups(release, log):
    release.unpack("log-stopped", log).append(["later"])
    raftlog("backup", "--data", log, "--to", release.unpack("log-archive", "archive"))
    raftlog("restore", "--from", "archive", "--data", "restored")
    check_log(Log("restored"), release.log["first"], [*release.log["lines"], "later"])


@pytest.mark.parametrize("name", ["node-stopped", "node-killed", "node-restored"])
def test_node_starts(release, node, name):
    release.unpack(name, node.log)
    payloads = [base64.b64decode(entry["payload"]) for entry in node.log.read("--json").records]
    assert any(b"new:counter" in payload for payload in payloads)
    parts = [release.in_snapshot, release.after_snapshot]
    check_node(node, parts, has_sessions=name != "node-restored")


@pytest.mark.parametrize("point", ["newest", "before the snapshot"])
def test_archive_of_a_node_restores(release, node, point):
    parts, options = [release.in_snapshot, release.after_snapshot], []
    if point != "newest":
        parts, options = parts[:1], ["--to-index", release.in_snapshot["lastIndex"]]
    archive = release.unpack("node-archive", "archive")
    raftlog("restore", "--from", archive, "--data", node.log, *options)
    check_node(node, parts, has_sessions=False)


@pytest.mark.parametrize("name", ["node-stopped", "node-archive"])
def test_walinspect_decodes_commands_and_relocations(release, name):
    entries = walinspect("dump", "--json", release.unpack(name, "directory")).records
    commands = [c for e in entries for r in e.get("requests", []) for c in r["commands"]]
    _, _, session, number, *arguments = release.after_snapshot["retry"]["command"]
    assert commands[-1]["arguments"] == [str(argument) for argument in arguments]
    assert (commands[-1]["session"], commands[-1]["requestNumber"]) == (session, number)
    relocated = {r["key"]: r["records"] for e in entries for r in e.get("relocations", [])}
    assert len({record["fromIndex"] for record in relocated["old:jobs"]}) == 5
