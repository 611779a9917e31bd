"""`raftlog demo` stores every input line exactly once although its leader is killed."""

from pathlib import Path

import pytest
import redis

from harness.cluster import HOST, Node
from harness.log import Log
from harness.process import Exit, raftlog


def demo(*arguments):
    (report,) = raftlog("demo", "--json", *arguments).records
    assert (report["lost"], report["duplicated"], report["changed"]) == (0, 0, 0)
    assert report["logDifference"] is None and report["killedNode"] > 0
    return report


def test_stream_holds_each_input_line_once(cluster):
    lines = [b"", b"same", b"same", b"crlf\r", b"\xff\0\x0c", b"x" * 500_000]
    lines += [b"line %d" % n for n in range(20_000)]
    Path("input").write_bytes(b"\n".join(lines) + b"\n")
    report = demo("--input", "input", "--keep")
    assert report["acknowledged"] == len(lines)

    # Read the stream back independently of the demo's own verification.
    cluster.nodes = [Node(cluster, id) for id in (1, 2, 3)]
    for node in cluster:
        node.log = Log(Path(report["directory"]) / f"node{node.id}")
        node.start()
    with redis.Redis(HOST, cluster[1].client_port) as client:
        entries = cluster.retry_on_election(lambda: client.xrange("demo"))
    stored = [(int(number), line) for _, fields in entries for number, line in fields.items()]
    assert sorted(stored) == list(enumerate(lines))


@pytest.mark.parametrize("nodes, entries", [(1, 1), (2, 100), (5, 3000)])
def test_input_is_repeated_and_directories_are_removed(nodes, entries):
    Path("input").write_text("one\ntwo\nthree")
    report = demo("--nodes", nodes, "--entries", entries, "--input", "input")
    assert report["acknowledged"] == entries
    assert not Path(report["directory"]).exists()


@pytest.mark.parametrize("path", ["missing", "/", "/dev/null", "/dev/zero"])
def test_unusable_input_is_rejected(path):
    assert path in raftlog("demo", "--input", path, status=Exit.BAD_INPUT).stderr


def test_unusable_temporary_directory_is_named():
    assert "/missing" in raftlog("demo", env={"TMPDIR": "/missing"}, status=Exit.IO_ERROR).stderr


@pytest.mark.linux
def test_unwritable_output_is_an_error():
    raftlog("demo", stdout="/dev/full", status=Exit.IO_ERROR)
    assert not list(Path().iterdir())
