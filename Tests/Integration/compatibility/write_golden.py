"""Writes golden/VERSION for the programs under test. It runs only when it is named.

Every expected value follows from the requests in this file. See golden/README.md.
"""

import json
import random
import shutil
import time
from pathlib import Path

from harness.faults import wrong_clock
from harness.log import Log
from harness.process import raftlog, walinspect

GOLDEN = Path(__file__).parent / "golden"

# The programs run with a clock that starts in 2020, so the tests always run after PAST and before
# FUTURE. The values are milliseconds since the Unix epoch.
START, PAST, FUTURE = 1_577_836_800_000, 1_609_459_200_000, 253_402_300_799_000

ALL_BYTES = bytes(range(256)).decode("latin-1")


def save(directory, name):
    """Stores a directory as NAME.zip, without the files that contain no log data."""
    ignored = shutil.ignore_patterns("LOCK", "reserve", "headroom", "spare-*")
    copy = shutil.copytree(str(directory), f"copies/{name}", ignore=ignored)
    shutil.make_archive(f"output/{name}", "zip", copy)


def write_log(clock):
    """Saves a standalone log and its archive, and returns their contents."""
    log = Log("log")
    noise = random.Random(1).randbytes(1500).hex()
    lines = [f"entry {index}" for index in range(1, 9)] + ["", "text " * 2000, noise, "truncated"]
    writer = log.writer("--segment-bytes", 16384, env=clock)
    writer.send(*lines)
    assert writer.close() == 0
    raftlog("trim", "--data", log, "--through", 3)
    raftlog("truncate", "--data", log, "--after", 11)
    raftlog("backup", "--data", log, "--to", "log-archive", env=clock)
    later = ["replacement 12", "NUL \0 and CR \r", "last"]
    writer = log.writer("--segment-bytes", 65536, env=clock)
    writer.send(*later)
    writer.kill()
    save(log, "log-killed")
    log.append([], env=clock)
    save(log, "log-stopped")
    raftlog("backup", "--data", log, "--to", "log-archive", env=clock)
    save("log-archive", "log-archive")
    return {"first": 4, "lines": lines[3:11] + later}


def populate(node, prefix):
    """Writes keys that start with `prefix`, and returns the expected replies to later commands."""
    call = node.call
    queries = []

    def expect(reply, *command):
        queries.append({"command": command, "reply": reply})

    strings = {"plain": "value", "empty": "", "binary": ALL_BYTES, "long": "text " * 1000}
    for name, value in strings.items():
        call("SET", prefix + name, value)
        expect(value, "GET", prefix + name)
    expect(-1, "PEXPIRETIME", prefix + "plain")

    with node.connection() as connection:
        for command in (
            ["WATCH", prefix + "plain"],
            ["MULTI"],
            ["MSET", prefix + "a", "1", prefix + "deleted", "2"],
            ["APPEND", prefix + "a", "0"],
            ["DEL", prefix + "deleted"],
            ["EXEC"],
        ):
            connection.send_command(*command)
            connection.read_response()
    expect(["10", None], "MGET", prefix + "a", prefix + "deleted")

    for name, deadline in ("expired", START), ("overdue", PAST), ("future", FUTURE):
        call("SET", prefix + name, name, "PXAT", deadline)
    assert call("GET", prefix + "overdue") == "overdue"
    expect([None, None, "future"], "MGET", *(prefix + n for n in ("expired", "overdue", "future")))
    expect(FUTURE, "PEXPIRETIME", prefix + "future")

    def add(stream, *ids):
        records = [[id, ["id", id, "key", stream, "bytes", "\0\r\n\xff"]] for id in ids]
        for id, fields in records:
            call("XADD", stream, id, *fields)
        return records

    jobs = prefix + "jobs"
    records = add(jobs, *(f"{number}-1" for number in range(1, 10)))
    call("XTRIM", jobs, "MINID", "3-1")
    call("XGROUP", "CREATE", jobs, "workers", "0")
    call("XREADGROUP", "GROUP", "workers", "ada", "COUNT", 3, "STREAMS", jobs, ">")
    call("XREADGROUP", "GROUP", "workers", "bob", "COUNT", 1, "STREAMS", jobs, ">")
    call("XACK", jobs, "workers", "3-1")
    call("XCLAIM", jobs, "workers", "bob", 0, "5-1")
    call("XDEL", jobs, "7-1", "9-1")
    expect([*records[2:6], records[7]], "XRANGE", jobs, "-", "+")
    pending = [["4-1", "ada", "ANY", 1], ["5-1", "bob", "ANY", 2], ["6-1", "bob", "ANY", 1]]
    expect(pending, "XPENDING", jobs, "workers", "-", "+", 10)
    expect([[jobs, [records[7]]]], "XREADGROUP", "GROUP", "workers", "eve", "STREAMS", jobs, ">")
    expect("9-2", "XADD", jobs, "9-*", "after", "the deleted last record")

    capped = prefix + "capped"
    limits = ["maxlen", 2, "minid", "2-0", "maxage", FUTURE // 1000, "maxbytes", 9000]
    call("XRETENTION", "SET", capped, "MKSTREAM", *limits)
    records = add(capped, "2-1", "3-1", "4-1")
    expect(records[1:], "XRANGE", capped, "-", "+")
    expect([*limits, "source", "stream", "bytes", "ANY"], "XRETENTION", "GET", capped)
    expect("5-1", "XADD", capped, "5-1", "a", "b")
    expect([records[2], ["5-1", ["a", "b"]]], "XRANGE", capped, "-", "+")

    aged = prefix + "aged"
    call("XRETENTION", "SET", aged, "MKSTREAM", "MAXAGE", 3600)
    records = add(aged, "1-1", f"{PAST}-1", f"{FUTURE}-1")
    expect(records[2:], "XRANGE", aged, "-", "+")

    session = call("RAFT", "SESSION")
    request = ["RAFT", "SESSION", session, 7, "INCRBY", prefix + "counter", 42]
    call(*request)
    expect("42", "GET", prefix + "counter")
    return {"queries": queries, "retry": {"command": request, "reply": 42}, "keys": 10}


def write_node(cluster, clock):
    """Saves a server node, its archive and a restored copy, and returns their contents."""
    cluster.client_options = {"encoding": "latin-1"}
    # The quota makes the leader relocate records after about 9 MiB of other writes.
    cluster.arguments = "--log-max", "32MB", "--snapshot-every", "off", "--keep-entries", 1
    (node,) = cluster.nodes = cluster.create_nodes(1)

    def back_up():
        node.stop()
        raftlog("backup", "--data", node.log, "--to", "node-archive", env=clock)

    def start():
        node.start(env=clock)
        cluster.wait_until_ready()

    start()
    node.call("XRETENTION", "SETDEFAULT", "MAXLEN", 1000)
    old = populate(node, "old:")
    default = ["maxlen", 1000, "minid", None, "maxage", None, "maxbytes", None]
    old["queries"].append({"command": ["XRETENTION", "GETDEFAULT"], "reply": default})
    last = node.status()["applied"]
    # The log cannot compress one copy of this value, but ZIP compresses the repetitions.
    filler = random.Random(1).randbytes(7900)
    while not node.metric("raftlog_relocated_records_total"):
        for _ in range(200):
            node.call("SET", "filler", filler)
        time.sleep(0.5)
    node.call("DEL", "filler")
    old["lastIndex"] = node.status()["applied"]
    back_up()

    start()
    node.call("RAFT", "SNAPSHOT")
    node.call("DEL", "filler")
    node.call("RAFT", "SNAPSHOT")
    cluster.wait_until(lambda: node.status()["first"] > last, "the original records are compacted")
    new = populate(node, "new:")
    node.kill()
    save(node.log, "node-killed")
    start()
    back_up()
    save(node.log, "node-stopped")
    save("node-archive", "node-archive")
    raftlog("restore", "--from", "node-archive", "--data", "restored", env=clock)
    save("restored", "node-restored")

    snapshot = walinspect("snapshots", "--json", node.log).records[0]["file"]
    assert (node.log.path / snapshot).read_bytes()[80:88] != bytes(8), "it has no boundary"
    return {"inSnapshot": old, "afterSnapshot": new}


def test_write_golden_files(cluster):
    destination = GOLDEN / raftlog("--version").stdout.strip()
    assert not destination.exists(), f"{destination} exists, and golden files are never replaced"
    clock = wrong_clock(START // 1000 + 60 - int(time.time()))
    expected = {"log": write_log(clock), "node": write_node(cluster, clock)}
    Path("output/expected.json").write_text(json.dumps(expected, indent=1) + "\n")
    shutil.copytree("output", destination)
