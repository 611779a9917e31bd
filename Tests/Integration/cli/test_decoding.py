"""`walinspect` decodes the entries and snapshots of the Redis server."""

import json
import random
from datetime import datetime
from pathlib import Path

import pytest

from harness.cluster import Node
from harness.faults import overwrite
from harness.output import has_line, quiet
from harness.process import Exit, raftlog, spawn, wait_until, walinspect
from harness.resp import Connection, encode
from harness.sample import select

HOSTILE = b'\x1b[2J\xc2\x9b\xff\n"\\'
ESCAPED = r"\x1b[2J\u{9b}\xff\n\"\\"


@pytest.fixture
def node(cluster):
    return cluster.start(size=1).leader()


def send(node, *commands):
    """Sends the commands as one pipeline and waits for their replies."""
    with Connection(node.client_port) as connection:
        connection.send(b"".join(encode(*command.encode().split()) for command in commands))
        for _ in commands:
            connection.read_reply()


def dump(node, *arguments):
    return quiet(walinspect("dump", node.log, *arguments))


def decoded(node, *arguments):
    return [line[4:] for line in dump(node, *arguments).lines if line.startswith("    ")]


def requests(node):
    return [request for r in dump(node, "--json").records for request in r.get("requests", [])]


def forge(file, offset):
    """Changes five bytes but keeps their checksums valid. A second call restores them.

    XORing data with the CRC32C polynomial does not change its checksum.
    """
    value = int.from_bytes(file.read_bytes()[offset : offset + 5], "little")
    overwrite(file, offset, (value ^ 0x105EC76F1).to_bytes(5, "little"))


def test_dump_decodes_commands_transactions_and_sessions(node):
    node.call("MSET", "a", "two words", "b", "")
    send(node, "MULTI", "INCR n", "GET a", "EXEC", "RAFT SESSION", "RAFT SESSION 1 7 DEL a")
    assert decoded(node) == [
        'MSET a "two words" b ""',
        *["MULTI", "  INCR n", "  GET a", "EXEC"],
        "RAFT SESSION",
        "session 1, request 7: DEL a",
    ]
    plain, block, _, delete = requests(node)
    assert block["isMulti"] and not plain["isMulti"]
    assert delete["commands"] == [
        {"arguments": ["DEL", "a"], "keys": ["a"], "session": 1, "requestNumber": 7}
    ]


def test_stream_id_has_the_time_of_its_entry(node):
    time = int(node.call("XADD", "s", "*", "f", "v").split("-")[0])
    [text] = [entry["time"] for entry in dump(node, "--json").records if entry.get("requests")]
    assert round(datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp() * 1000) == time


def test_arguments_are_escaped_and_shortened(node):
    node.call("SET", HOSTILE, "x" * 100)
    assert decoded(node) == [f'SET "{ESCAPED}" "{"x" * 64}"... (100 bytes)']
    assert decoded(node, "--payload") == [f'SET "{ESCAPED}" {"x" * 100}']
    assert requests(node)[0]["commands"][0]["arguments"] == ["SET", ESCAPED, "x" * 100]


def test_key_selects_the_requests_that_involve_it(node):
    send(node, "SET k1 v", "MSET a k1 b k1", "MSET a v k22 v", "RAFT SESSION")
    send(node, "MULTI", "INCR n", "XREAD STREAMS s 0", "EXEC", "RAFT SESSION 1 1 DEL x k1")
    assert decoded(node, "--key", "k?") == ["SET k1 v", "session 1, request 1: DEL x k1"]
    assert decoded(node, "--key", "*2", "--key", "b") == ["MSET a k1 b k1", "MSET a v k22 v"]
    assert decoded(node, "--key", "s") == ["MULTI", "  INCR n", "  XREAD STREAMS s 0", "EXEC"]
    assert {record["type"] for record in dump(node, "--key", "v", "--json").records} == {"header"}
    send(node, "FLUSHALL", "RAFT SESSION 1 2 FLUSHDB")
    assert decoded(node, "--key", "v") == ["FLUSHALL", "session 1, request 2: FLUSHDB"]


def test_key_does_not_hide_corruption(sample):
    first = sample.corrupt_last_batch()
    text = walinspect("dump", sample, "--key", "k", status=Exit.CORRUPT).stdout
    assert "corrupt: " in text and has_line(text, f"entry {first}: .*, corrupt, keys unknown")
    assert "entry 1:" not in text


def test_follow_decodes_and_filters_new_entries(node):
    text, records = Path("text"), Path("records")
    command = ["walinspect", "follow", node.log, "--from", 1, "--key", "b"]
    spawn(*command, stdout=text)
    spawn(*command, "--json", stdout=records)
    for key in "ab":
        node.call("INCR", key)
    wait_until(lambda: text.read_text() and records.read_text(), "the entry is printed")
    assert text.read_text().splitlines()[1:] == ["    INCR b"]
    assert json.loads(records.read_text())["requests"][0]["commands"][0]["keys"] == ["b"]


def test_malformed_transaction_is_printed_as_bytes(node):
    node.call("SET", "key", "value")
    node.stop()
    [segment] = node.log.segments()
    start = segment.read_bytes().index(b"\nKV:")
    # Change the version, and then each byte from the request count through the key's length.
    for offset in range(4, 25):
        forge(segment, start + offset)
        assert has_line(dump(node, "--payload", "--key", "other").stdout, r'"\\nKV:.*value"$')
        forge(segment, start + offset)


def test_dump_decodes_a_configuration(cluster, node):
    learner = Node(cluster, 2)
    learner.start("--join", node.peer_address, peers=[learner])
    raftlog("members", "add", "--learner", learner.member, "--at", node.client_address)
    assert decoded(node) == [
        f"node 1 at {node.peer_address}: voter",
        f"node 2 at {learner.peer_address}: learner",
    ]
    [entry] = select(dump(node, "--json"), kind="configuration")
    assert [m["suffrage"] for m in entry["configuration"]["members"]] == ["voter", "learner"]


def test_snapshots_counts_a_keyspace_that_spans_several_blocks(node):
    node.fill(3, keys=3, value_bytes=300_000)
    send(node, "RAFT SESSION", *(f"XADD long 1-{n} f {'v' * 1000}" for n in range(300)))
    node.call("XADD", HOSTILE, "5-5", "f", "v")
    index = node.call("RAFT", "SNAPSHOT")
    newest = quiet(walinspect("snapshots", node.log, "--json")).records[0]
    assert newest["index"] == index
    assert newest["bytes"] == (node.log.path / newest["file"]).stat().st_size
    streams = [
        {"key": "long", "entries": 300, "lastID": "1-299"},
        {"key": ESCAPED, "entries": 1, "lastID": "5-5"},
    ]
    assert newest["keyspace"] == {"keys": 5, "strings": 3, "streams": streams, "sessions": 1}
    text = quiet(walinspect("snapshots", node.log)).stdout
    assert "5 (3 strings, 2 streams)" in text and f'"{ESCAPED}": 1 entry' in text
    assert f"node 1 at {node.peer_address}: voter" in text


def test_snapshots_tells_an_unknown_format_from_corruption(node):
    # The value keeps the snapshot uncompressed. Parts of the key could otherwise refer to its time.
    node.call("SET", "key", random.Random(0).randbytes(100_000))
    index = node.call("RAFT", "SNAPSHOT")
    node.stop()
    [file] = node.log.path.glob(f"snapshot-{index}-*")
    key = file.read_bytes().index(b"\x03\0\0\0key") + 4
    # Change the kind of the element, and then the length of its key.
    for offset in (key - 5, key - 4):
        forge(file, offset)
        assert "in an unknown format" in walinspect("snapshots", node.log).stdout
    overwrite(file, key, b"HARM")
    assert has_line(walinspect("snapshots", node.log).stdout, "unusable .*checksum")
