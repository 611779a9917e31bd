"""A full node accepts writes again, whatever its data is and however it became full."""

import contextlib
import fcntl
import itertools
import os
import random
import re
import shutil
import signal
import socket
import struct
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from harness.cluster import Node
from harness.faults import compile_fault_library, overwrite, preload
from harness.process import TIMEOUT, Exit, raftlog, spawn, walinspect

pytestmark = pytest.mark.slow

MIB = 1 << 20


def fill(node, commands):
    """Runs each result of `commands` as a transaction until the node is full. Returns the count."""
    options = {"protocol": 2, "socket_timeout": TIMEOUT, "retry": None}
    with contextlib.closing(redis.Redis(node.host, node.client_port, **options)) as client:
        for count in range(5000):
            transaction = client.pipeline()
            for command in commands():
                transaction.execute_command(*command)
            try:
                transaction.execute()
            except redis.ResponseError as error:
                assert "MISCONF" in str(error)
                return count
    pytest.fail("the node never rejected a write")


def call_each(node, commands):
    """Sends commands one at a time on one connection, and returns their replies."""
    replies = []
    with node.connection() as connection:
        for command in commands:
            connection.send_command(*command)
            replies.append(connection.read_response())
    return replies


def transact(node, *lines):
    """Returns the reply to the `EXEC` of some commands."""
    return call_each(node, map(str.split, ("MULTI", *lines, "EXEC")))[-1]


def shared_event():
    """Records that compress well, but only while they are in one batch."""
    event = b"".join(os.urandom(32) + b'", "next field": "' for _ in range(800))
    return [("XADD", f"inbox{i}", "*", "event", event) for i in range(14)]


def delete_nothing(node, total_bytes):
    for _ in range(total_bytes // 100_000):
        assert node.call("DEL", os.urandom(100_000)) == 0


def wait_for_space(node):
    node.cluster.wait_until(lambda: node.try_call("SET", "key", "value"), "space")


def live_bytes(node):
    return int(node.status()["space_live"])


def unmergeable_records():
    """Batches that compress well, but only apart: LZ4 misses either the far or the near matches."""
    while True:
        tile = os.urandom(28_650) + bytes(900) + os.urandom(22_450)
        far = (tile * 3)[:150_000] + os.urandom(20_000)
        near = b"".join(os.urandom(4) * 6 for _ in range(3750))
        for value in far, near, bytes(262_000):
            yield [("XADD", "inbox0", "*", "f", value)]


@pytest.mark.parametrize("tool", [None, "restore", "recover-quorum"])
@pytest.mark.parametrize("is_shared", [True, False])
@pytest.mark.extended
def test_records_do_not_grow_when_they_are_rewritten(cluster, tool, is_shared):
    mib, commands = (16, shared_event) if is_shared else (48, unmergeable_records().__next__)
    node = cluster.start("--log-max", mib * MIB, size=1)[1]
    count, live = fill(node, commands), live_bytes(node)
    if tool:
        node.stop()
        shutil.move(node.log.path, "old")
        if tool == "restore":
            raftlog("backup", "--data", "old", "--to", "archive")
            raftlog(tool, "--from", "archive", "--data", node.log, "--address", node.peer_address)
        else:
            raftlog(tool, "--data", "old", "--into", node.log)
        node.start()
        cluster.wait_until_ready()
    delete_nothing(node, 8 * MIB)
    assert node.metric("raftlog_relocated_records_total") >= len(commands()) * count
    assert node.call("XLEN", "inbox0") == count
    cluster.wait_until(lambda: live_bytes(node) < live + 3 * MIB, "the end of the cleaning")
    raftlog("scrub", "--at", node.client_address)


def test_paced_cleaner_adds_no_markers(cluster):
    """Each batch takes two pages, and so much of the cleaner's rate that the log becomes idle."""
    node = cluster.start("--log-max", 16 * MIB, size=1)[1]
    count = fill(node, lambda: [("XADD", "s", "*", "f", os.urandom(2000) * 450)])
    while node.metric("raftlog_relocated_records_total") < count:
        delete_nothing(node, MIB // 2)
    node.stop()
    frames = re.findall(r"frame \d+: (\w+)", walinspect("dump", node.log).stdout)
    assert frames.count("batch") > 0.9 * len(frames)


@pytest.mark.parametrize("records, page_count", [(10, 1), (40, 2)])
def test_batches_that_just_fill_their_pages_do_not_grow(cluster, records, page_count):
    """The cleaner's headers must not add a page to each highly compressed batch."""
    node = cluster.start("--log-max", 32 * MIB, size=1)[1]

    def append(noise_bytes):
        with node.connection() as connection:
            values = [os.urandom(noise_bytes)] + [bytes(25_000)] * records
            commands = [("MULTI",), *(("XADD", "s", "*", "f", v) for v in values), ("EXEC",)]
            connection.send_packed_command(connection.pack_commands(commands))
            assert len([connection.read_response() for _ in commands][-1]) == len(values)

    def frames():
        """Returns the number of transactions and the unpadded size of each large frame."""
        files = b"".join(path.read_bytes() for path in sorted(node.log.path.glob("*.wal")))
        for start in range(0, len(files), 4096):
            magic, kind, size, raw_bytes = struct.unpack_from("<4s4xB3xI92xI", files, start)
            if (magic, kind) == (b"RLF1", 1) and raw_bytes > 25_000 * records:
                yield raw_bytes // (25_000 * records), 64 + size

    noise_bytes = 2000
    for _ in range(3):
        append(noise_bytes)
        noise_bytes += page_count * 4096 - 8 - list(frames())[-1][1]
    for _ in range(100):
        append(noise_bytes)
    while node.metric("raftlog_relocated_records_total") < 103 * (records + 1):
        delete_nothing(node, MIB // 2)
    node.stop()
    batches, sizes = zip(*frames())
    assert sum(-(-size // 4096) for size in sizes) <= 1.05 * page_count * sum(batches)


def test_restore_fails_without_room_for_the_next_snapshot(network):
    network.create(1, volume_bytes=64 * MIB)
    node = network.start(size=1)[1]
    fill(node, lambda: [("SET", os.urandom(8), os.urandom(100_000))])
    network.wait_until(lambda: node.try_call("RAFT", "SNAPSHOT"), "a snapshot")
    node.stop()
    raftlog("backup", "--data", node.log, "--to", "archive")
    shutil.rmtree(node.log.path)
    (node.volume / "ballast").write_bytes(bytes(16 * MIB))
    restore = "restore", "--from", "archive", "--data", node.log
    assert "for its next snapshot" in raftlog(*restore, status=Exit.NO_SPACE).stderr
    (node.volume / "ballast").unlink()
    raftlog(*restore)


def test_quorum_recovery_fails_without_room_for_the_cleaner(network):
    network.create(1, volume_bytes=48 * MIB)
    node = network.start(size=1)[1]
    for _ in range(150):
        node.call("XADD", "s", "*", "v", os.urandom(200_000))
    node.stop()
    shutil.move(node.log.path, "old")
    (node.volume / "ballast").write_bytes(bytes(16 * MIB))
    recover = "recover-quorum", "--data", "old", "--into", node.log
    assert "to move records" in raftlog(*recover, status=Exit.NO_SPACE).stderr
    (node.volume / "ballast").unlink()
    raftlog(*recover)


def test_new_node_is_warned_if_its_entries_may_not_fit_in_a_snapshot(network):
    network.create(1, volume_bytes=200 * MIB)
    node = network.start(size=1)[1]
    for key in range(100):
        node.call("SET", key, os.urandom(200_000))
    node.stop()
    shutil.move(node.log.path, "old")
    raftlog("backup", "--data", "old", "--to", "archive")
    for ballast in 0, 168 * MIB:
        (node.volume / "ballast").write_bytes(bytes(ballast))
        for command in "recover-quorum --data old --into", "restore --from archive --data":
            errors = raftlog(*command.split(), node.log).stderr
            assert ("the next snapshot can need" in errors) == (ballast > 0)
            shutil.rmtree(node.log.path)


def number():
    return int.from_bytes(os.urandom(7), "little") + 1


@pytest.mark.extended
def test_records_with_generated_ids_do_not_grow_when_they_are_moved(cluster):
    node = cluster.start("--log-max", 16 * MIB, size=1)[1]
    ids = itertools.chain((f"{number()}-{number()}" for _ in range(4000)), itertools.repeat("*"))
    count = fill(node, lambda: [("XADD", key, next(ids), "f", "v") for key in range(4000)])
    live = live_bytes(node)
    while node.metric("raftlog_relocated_records_total") < 4000 * count:
        delete_nothing(node, MIB // 2)

    # The estimate includes garbage that shares a segment with records, which varies by pass.
    def has_old_size():
        return live_bytes(node) < live + 2 * MIB or delete_nothing(node, MIB // 2)

    cluster.wait_until(has_old_size, "the live data has its old size")


def test_only_claims_and_deletions_continue_once_deliveries_have_used_their_share(network):
    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    session = node.call("RAFT", "SESSION")
    for group in range(2000):
        node.call("XGROUP", "CREATE", "jobs", group, 0, "MKSTREAM")
    fill(node, lambda: [("XADD", "jobs", "*", "v", os.urandom(500)) for _ in range(200)])
    groups = itertools.count()
    read = "XREADGROUP GROUP {} w COUNT 500 STREAMS jobs >"
    # The snapshot that is being written can show that a little more fits.
    while fill(node, lambda: [read.format(next(groups)).split()]):
        node.call("RAFT", "SNAPSHOT")
    for command in [
        "XGROUP SETID jobs 0 0",
        "XRETENTION SET jobs MAXLEN 999999",
        f"RAFT SESSION {session} 1 GETDEL key",
    ]:
        with pytest.raises(redis.ResponseError, match="MISCONF"):
            node.call(*command.split())
    node.call(*"XAUTOCLAIM jobs 0 w 0 0 COUNT 1 JUSTID".split())
    assert node.call("RAFT", "SESSION", session, 1, "XGROUP", "DESTROY", "jobs", 1999) == 1
    deletion = transact(node, f"RAFT SESSION {session} 2", "XACK jobs 0 1", "XDEL jobs 1")
    assert deletion[-2:] == [0, 0]
    # A little space can return between two requests, so this can take several attempts.
    for sequence in range(3, 8):
        # New consumers can use up the rest, but an existing one adds nothing.
        while fill(node, lambda: [("XAUTOCLAIM", "jobs", 1, os.urandom(1000), 0, 0, "COUNT", 1)]):
            node.call("RAFT", "SNAPSHOT")
        # Even the stored error of a deletion takes space.
        try:
            node.call("RAFT", "SESSION", session, sequence, "XDEL", "jobs", 1)
        except redis.ResponseError as error:
            assert "MISCONF" in str(error)
            break
    else:
        pytest.fail("a deletion in a session was never rejected")
    claimed = node.call(*"XAUTOCLAIM jobs 0 w 0 0 COUNT 1 JUSTID".split())[1]
    assert node.call("XCLAIM", "jobs", 0, "w", 0, *claimed, "JUSTID") == claimed
    assert transact(node, f"XCLAIM jobs 0 w 0 {claimed[0]} JUSTID", "XACK jobs 0 1")[0] == claimed
    assert node.call("EXPIRE", "jobs", 0) == 1
    wait_for_space(node)


@pytest.mark.parametrize(
    ("value_bytes", "command"), [(1_000_000, "GETEX v"), (1, "SET v 1 NX GET")]
)
def test_concurrent_stored_replies_are_rejected_only_at_their_limit(network, value_bytes, command):
    network.create(1, volume_bytes=64 * MIB)
    node = network.start(size=1)[1]
    node.call("SET", "v", os.urandom(value_bytes))
    for _ in range(600):
        node.call("XADD", "s", "*", "v", os.urandom(65_000))
    sessions = [node.call("RAFT", "SESSION") for _ in range(60)]
    connections = [
        socket.create_connection((node.host, node.client_port), TIMEOUT) for _ in sessions
    ]
    for connection, session in zip(connections, sessions, strict=True):
        connection.sendall(f"RAFT SESSION {session} 1 {command} EX 9999\r\n".encode())
    replies = set()
    for connection in connections:
        with connection:
            replies.add(connection.recv(2))
    assert replies == ({b"$1", b"-M"} if value_bytes > 1 else {b"$1"})
    assert node.call("DEL", "s") == 1
    wait_for_space(node)


def test_concurrent_strings_behind_a_record_leave_room_for_the_cleaner(network):
    network.create(volume_bytes=64 * MIB)
    leader = network.start().leader()
    leader.resize_volume(256 * MIB)
    for key in "kept", *["old"] * 100:
        leader.call("XADD", key, "*", "v", os.urandom(100_000))
    address = leader.host, leader.client_port
    connections = [socket.create_connection(address, TIMEOUT) for _ in range(5)]
    for i, connection in enumerate(connections):
        connection.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\n%d\r\n$4096000\r\n" % i + os.urandom(4096000))
    for connection in connections:
        connection.sendall(b"\r\n")
    for connection in connections:
        with connection:
            connection.recv(1)
    network.retry_on_election(lambda: leader.call("DEL", "old"))
    wait_for_space(leader)


def test_follower_catches_up_with_a_leader_that_has_larger_segments(network):
    network.create(volume_bytes=48 * MIB)
    leader = network.start().leader()
    leader.resize_volume(1000 * MIB)
    follower = next(node for node in network if node is not leader)
    for i in range(3100):
        if i == 100:
            follower.stop()
        leader.call("SET", i % 750, os.urandom(20_000))
    leader.call("SET", "last", "value")
    follower.start()
    network.wait_until(lambda: follower.try_call("GET", "last"), "the follower catches up")


def test_requests_with_many_tiny_arguments_stay_within_the_margin(network):
    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    node.call("XGROUP", "CREATE", "q", "g", 0, "MKSTREAM")
    ids = itertools.count(1)
    fill(node, lambda: [("XADD", "q", next(ids), "v", os.urandom(200)) for _ in range(1000)])
    claim = ("XCLAIM", "q", "g", "w", 0, *range(1, 60_000), "FORCE", "JUSTID")
    with pytest.raises(redis.ResponseError, match="MISCONF"):
        node.call(*claim)
    node.call("XTRIM", "q", "MINID", 15_000)
    wait_for_space(node)
    fill(node, lambda: [("MSET", *itertools.islice(ids, 45_000)) for _ in range(2)])
    node.call("RAFT", "SNAPSHOT")
    assert live_bytes(node) < node.status()["space_threshold"] + 4 * MIB


def test_deleting_the_incompressible_records_frees_their_space(cluster):
    node = cluster.start("--log-max", 18 * MIB, size=1)[1]
    text = ("XADD", "text", "*", "v", bytes(500_000))
    count = fill(node, lambda: [text, ("XADD", "images", "*", "v", os.urandom(25_000))])
    assert node.call("DEL", "images") == 1
    wait_for_space(node)
    assert node.call("XLEN", "text") == count


def test_large_writes_do_not_stop_just_below_the_threshold(network):
    """They are rejected before the node is full, so the cleaner must already resolve its doubt."""
    network.create(1, volume_bytes=34 * MIB)
    node = network.start(size=1)[1]
    text = ("XADD", "text", "*", "v", b"a" * 900_000)
    fill(node, lambda: [text, ("XADD", "images", "*", "v", os.urandom(40_000))])
    assert node.call("DEL", "images") == 1
    for _ in range(1000):
        network.wait_until(lambda: node.try_call(*text), "space")


@pytest.mark.parametrize("record_bytes", [50_000, 3_900_000])
def test_segments_and_records_from_a_larger_quota_can_be_moved(cluster, record_bytes):
    node = cluster.start("--log-max", 1024 * MIB, size=1)[1]
    for _ in range(16_000_000 // record_bytes):
        node.call("XADD", "old", "*", "v", os.urandom(record_bytes))
    node.stop()
    cluster.arguments = ("--log-max", 32 * MIB)
    node.start()
    cluster.wait_until_ready()
    delete_nothing(node, 24 * MIB)
    wait_for_space(node)


@pytest.mark.extended
def test_compressed_segment_from_a_larger_quota_can_be_moved(cluster):
    node = cluster.start("--log-max", 4096 * MIB, size=1)[1]
    for _ in range(1200):
        node.call("XADD", "old", "*", "v", b"".join(os.urandom(250) * 4 for _ in range(100)))
    node.stop()
    cluster.arguments = ("--log-max", 64 * MIB)
    node.start()
    cluster.wait_until_ready()
    wait_for_space(node)
    for _ in range(1000):
        node.call("XADD", "capped", "MAXLEN", 1, "*", "v", os.urandom(50_000))


@pytest.mark.parametrize("pause", [0, 0.003, 0.02])
def test_records_can_be_deleted_while_they_move_under_a_lowered_quota(cluster, pause):
    node = cluster.start("--log-max", 1024 * MIB, size=1)[1]
    ids = [node.call("XADD", "old", "*", "v", os.urandom(3_900_000)) for _ in range(20)]
    node.stop()
    cluster.arguments = ("--log-max", 32 * MIB)
    node.start()
    cluster.wait_until_ready()
    for record in ids[1:-1]:
        assert node.call("XDEL", "old", record) == 1
        time.sleep(pause)
    wait_for_space(node)


def test_full_node_is_restored_to_its_own_disk(network):
    network.create(1, volume_bytes=40 * MIB)
    node = network.start(size=1)[1]
    # Only one of these records fits in a segment, which leaves half of its preallocation unused.
    count = fill(node, lambda: [("XADD", "events", "*", "v", os.urandom(530_000))])
    node.stop()
    raftlog("backup", "--data", node.log, "--to", "archive")
    shutil.rmtree(node.log.path)
    raftlog("restore", "--from", "archive", "--data", node.log, "--address", node.peer_address)
    node.start()
    network.wait_until_ready()
    assert node.call("XLEN", "events") == count


@pytest.mark.extended
def test_cleaner_stops_on_a_full_disk_with_a_much_smaller_quota(network):
    network.create(1, volume_bytes=256 * MIB)
    node = network.start(size=1)[1]
    for _ in range(20):
        transact(node, *["XADD s * a 1"] * 1000)
    call_each(node, [("XGROUP", "CREATE", "s", group, 0) for group in range(20)])
    fill(node, lambda: [("XADD", "large", "*", "v", os.urandom(3_900_000))])

    def deliver():
        for i in range(80):
            node.try_call("XREADGROUP", "GROUP", i // 4, "c", "COUNT", 5000, "STREAMS", "s", ">")

    deliver()
    node.stop()
    network.arguments = ("--log-max", 32 * MIB)
    node.start()
    network.wait_until_ready()
    deliver()
    delete_nothing(node, 8 * MIB)
    assert node.call("DEL", "large") == 1
    wait_for_space(node)


def test_follower_without_room_for_its_retained_records_is_not_ready(network):
    network.create(3, volume_bytes=48 * MIB)
    leader = network.start().leader()
    follower = next(node for node in network if node is not leader)
    follower.stop()
    other = follower.volume / "ballast"
    other.write_bytes(bytes(24 * MIB))
    delete_nothing(leader, 50 * MIB)
    call_each(leader, [("XADD", "s", "*", "v", os.urandom(100_000)) for _ in range(299)])
    last = leader.call("XADD", "s", "*", "v", "last")
    leader.call("RAFT", "SNAPSHOT")
    follower.start()
    network.wait_until(lambda: follower.try_call("XLEN", "s") == 300, "the snapshot is installed")
    network.wait_until(lambda: "disk is full" in follower.status().get("detail", ""), "a reason")
    other.unlink()
    network.wait_until(lambda: follower.status()["ready"] == "yes", "readiness")
    assert follower.call("XRANGE", "s", last, "+") == [[last, ["v", "last"]]]


def test_backup_requires_what_the_snapshot_of_a_receiving_node_covers(network):
    network.create(3, volume_bytes=96 * MIB)
    leader = network.start().leader()
    follower = next(node for node in network if node is not leader)
    follower.stop()
    stale = follower.log.copy("stale")
    (follower.volume / "ballast").write_bytes(bytes(72 * MIB))
    delete_nothing(leader, 100 * MIB)
    call_each(leader, [("XADD", "s", "*", "v", os.urandom(100_000)) for _ in range(600)])
    leader.call("RAFT", "SNAPSHOT")
    follower.start()
    network.wait_until(lambda: follower.try_call("XLEN", "s") == 600, "the snapshot is installed")
    backup = "backup", "--data", stale, "--to", "archive", "--at", follower.client_address
    error = raftlog(*backup, status=Exit.FILE_MISSING).stderr
    status = follower.status()
    assert status["commit"] < status["snapshot"]
    assert f"-{status['snapshot']}; wait until" in error


def test_full_follower_catches_up_after_a_deletion_that_no_snapshot_covers(network):
    network.create(3, volume_bytes=64 * MIB)
    leader = network.start().leader()
    follower = next(node for node in network if node is not leader)
    (follower.volume / "ballast").write_bytes(bytes(32 * MIB))
    call_each(leader, [("XADD", "s", "*", "v", os.urandom(100_000)) for _ in range(400)])
    network.wait_until(lambda: "disk is full" in follower.status().get("detail", ""), "a reason")
    stored = call_each(follower, [("READONLY",), ("XLEN", "s")])[1]
    # The boundary of the snapshots is then just before the end of the follower's log.
    for _ in range(2):
        leader.call("XTRIM", "s", "MAXLEN", 400 - stored + 1)
        leader.call("RAFT", "SNAPSHOT")
    leader.call("FLUSHALL")
    network.wait_until(lambda: follower.try_call("XLEN", "s") == 0, "the follower catches up")


def test_useless_deletions_do_not_make_a_full_node_rewrite_its_state(network):
    """Each snapshot would also abort the transfer of the previous one to a new member."""
    network.create(1, volume_bytes=64 * MIB)
    node = network.start(size=1)[1]
    fill(node, lambda: [("SET", os.urandom(8), os.urandom(100_000))])
    snapshots = set()
    for _ in range(60):
        assert node.call("DEL", "missing") == 0
        time.sleep(0.05)
        snapshots.add(node.status()["snapshot"])
    assert len(snapshots) <= 3


def test_member_joins_a_full_node_while_clients_keep_deleting(network):
    network.create(2, volume_bytes=128 * MIB)
    leader, new = network.nodes
    leader.start(peers=[leader])
    network.wait_until(lambda: leader.try_call("SET", "key", "value"), "a leader")
    fill(leader, lambda: [("SET", os.urandom(8), os.urandom(100_000))])
    new.start("--join", leader.peer_address, peers=[new])
    with ThreadPoolExecutor() as pool:
        result = pool.submit(raftlog, "members", "add", new.member, "--at", leader.client_address)
        while not result.done():
            assert leader.call("DEL", os.urandom(20_000)) == 0
            time.sleep(0.02)
        result.result()


def add_large_strings(leader):
    call_each(leader, [("SET", i, os.urandom(100_000)) for i in range(120)])
    delete_nothing(leader, 50 * MIB)
    leader.call("RAFT", "SNAPSHOT")


def start_without_room(follower, keys):
    """Checks that a follower keeps the segments after its snapshot, and then removes its ballast."""
    segments = follower.log.segments()
    follower.start()
    follower.cluster.wait_until(
        lambda: "snapshot.received.tmp" in follower.stderr or follower.try_call("DBSIZE") == keys,
        "a transfer",
    )
    time.sleep(2)
    deleted = [int(segment.stem.split("-")[1]) for segment in segments if not segment.exists()]
    status = follower.status()
    assert max(deleted, default=0) <= int(status["snapshot"]) + 1
    (follower.volume / "ballast").unlink()
    return status


@pytest.mark.parametrize("damage", [None, "bit", "watermark", "segment"])
def test_follower_deletes_released_records_to_make_room_for_a_snapshot(network, damage):
    for node in network.create(3, volume_bytes=160 * MIB):
        (node.volume / "ballast").write_bytes(bytes(64 * MIB))
    leader = network.start().leader()
    follower, other = (node for node in network if node is not leader)
    fill(leader, lambda: [("XADD", "jobs", "*", "f", os.urandom(200_000))])
    assert follower.call("XLEN", "jobs") > 300
    follower.kill()
    segments = follower.log.segments()
    if damage == "bit":
        overwrite(segments[2], 100_000, b"flip")
    elif damage == "watermark":
        (follower.log.path / damage).unlink()
    elif damage:
        segments[2].unlink()
    leader.call("DEL", "jobs")
    wait_for_space(leader)
    count = fill(leader, lambda: [("SET", os.urandom(8), os.urandom(200_000))])
    for node in leader, other:
        node.call("RAFT", "SNAPSHOT")
    # A leader whose disk fills first hands over.
    if network.leader() is other:
        leader, other = other, leader
    # A new leader does not know which of the follower's entries are committed.
    leader.call("RAFT", "TRANSFER", other.id)
    leader.kill()
    if damage:
        start_without_room(follower, count + 1)
    else:
        follower.start()
    network.wait_until(lambda: follower.try_call("DBSIZE") == count + 1, "the follower")
    follower.call("FLUSHALL")
    wait_for_space(follower)


def test_follower_that_made_room_for_a_snapshot_is_not_a_complete_copy(network):
    network.create(3, volume_bytes=96 * MIB)
    leader = network.start().leader()
    follower, other = (node for node in network if node is not leader)
    fill(leader, lambda: [("XADD", "jobs", "*", "f", os.urandom(200_000))])
    assert follower.call("XLEN", "jobs") > 300
    follower.stop()
    leader.call("DEL", "jobs")
    wait_for_space(leader)
    count = fill(leader, lambda: [("SET", os.urandom(8), os.urandom(200_000))])
    for node in leader, other:
        node.call("RAFT", "SNAPSHOT")
    network.shape(targets=[follower], bytes_per_second=MIB)
    follower.start()
    network.wait_until(lambda: follower.status().get("intact") == "no", "a compaction")
    network.wait_until(lambda: walinspect("verify", follower.log, status=None).status, "a finding")
    follower.kill()
    assert "has compacted" in walinspect("verify", follower.log, status=Exit.FILE_MISSING).stdout
    walinspect("salvage", follower.log, "--to", "records", status=Exit.CORRUPT)
    network.shape(bytes_per_second=float("inf"))
    follower.start()
    network.wait_until(lambda: follower.try_call("DBSIZE") == count + 1, "the follower")
    assert follower.status()["intact"] == "yes"
    follower.stop()
    walinspect("verify", follower.log)


def test_node_that_has_yet_to_receive_retained_records_is_not_a_complete_copy(network):
    network.create(2)
    leader, new = network.nodes
    leader.start("--log-max", 64 * MIB, peers=[leader])
    network.wait_until(lambda: leader.try_call("SET", "key", "value"), "a leader")
    delete_nothing(leader, 80 * MIB)
    call_each(leader, [("XADD", "jobs", "*", "f", os.urandom(100_000)) for _ in range(300)])
    leader.call("RAFT", "SNAPSHOT")
    network.shape(bytes_per_second=MIB)
    new.start("--join", leader.peer_address, peers=[new])
    raftlog("members", "add", new.member, "--learner", "--at", leader.client_address)
    network.wait_until(lambda: int(new.status().get("snapshot", 0)), "the snapshot")
    network.wait_until(lambda: new.status()["intact"] == "no", "the installation")
    first = int(new.status()["first"])
    network.wait_until(lambda: int(new.status()["durable"]) > first + 20, "the first records")
    network.isolate(new)
    network.wait_until(lambda: walinspect("verify", new.log, status=None).status, "a note")
    for state in "running", "stopped":
        assert "yet to receive" in walinspect("verify", new.log, status=Exit.RECOVERABLE).stdout
        walinspect("salvage", new.log, "--to", state, status=Exit.CORRUPT)
        if new.process:
            new.stop()
    new.start("--join", leader.peer_address, peers=[new])
    network.wait_until(new.status, "the start")
    # An export stays incomplete if the node catches up while it is written.
    export = spawn("walinspect", "salvage", new.log, "--to", "-", stdout=subprocess.PIPE)
    assert export.stdout.read(1)
    network.heal()
    network.shape(bytes_per_second=float("inf"))
    network.wait_until(lambda: new.status().get("intact") == "yes", "the records")
    export.communicate(timeout=TIMEOUT)
    assert export.returncode == Exit.CORRUPT
    new.stop()
    walinspect("verify", new.log)


@pytest.mark.parametrize("damage", ["missing", "corrupt", "unreadable"])
def test_node_without_its_snapshot_is_not_a_complete_copy(network, damage):
    network.create(1, volume_bytes=48 * MIB)
    node = network.start(size=1)[1]
    fill(node, lambda: [("SET", os.urandom(8), os.urandom(100_000))])
    node.call("RAFT", "SNAPSHOT")
    network.wait_until(lambda: len(list(node.log.path.glob("snapshot*"))) == 1, "a compaction")
    walinspect("salvage", node.log, "--to", "complete")
    node.process.send_signal(signal.SIGSTOP)
    (snapshot,) = node.log.path.glob("snapshot*")
    if damage == "corrupt":
        overwrite(snapshot, 100_000, b"flip")
    elif damage == "unreadable":
        snapshot.chmod(0)
    else:
        snapshot.unlink()
    status = Exit.IO_ERROR if damage == "unreadable" else Exit.FILE_MISSING
    for state in "running", "stopped":
        walinspect("verify", node.log, status=status)
        walinspect("salvage", node.log, "--to", state, status=Exit.CORRUPT)
        if node.process:
            node.kill()


@pytest.mark.parametrize("spare_bytes", [MIB, 3 * MIB // 2, 2 * MIB])
def test_deletions_do_not_wait_for_a_segment_that_has_no_successor(network, spare_bytes):
    network.create(1, volume_bytes=64 * MIB)
    node = network.start(size=1)[1]
    call_each(node, [("SET", i, os.urandom(20_000)) for i in range(500)])
    for _ in range(2):
        call_each(node, [("SET", i, os.urandom(20_000)) for i in range(30)])
        node.call("RAFT", "SNAPSHOT")
    # Another file leaves room for two snapshots and the reserve, but not for two segments as well.
    needed = 2 * max(path.stat().st_size for path in node.log.path.glob("snapshot-*")) + 2_190_000
    size = int(node.status()["space_capacity"]) - needed - spare_bytes
    with open(node.volume / "ballast", "wb", buffering=0) as ballast:

        def is_written():
            with contextlib.suppress(OSError):
                ballast.write(bytes(size - ballast.tell()))
            return ballast.tell() == size

        network.wait_until(is_written, "the node yields its space")
    network.wait_until(lambda: int(node.status()["space_capacity"]) < needed + 3 * MIB, "a check")
    assert call_each(node, [("DEL", "missing")] * 120) == [0] * 120
    assert node.call("DEL", *range(500)) == 500
    wait_for_space(node)


def test_follower_without_room_for_its_own_snapshot_keeps_its_log(network):
    network.create(3, volume_bytes=96 * MIB)
    leader = network.start().leader()
    follower, other = (node for node in network if node is not leader)
    obstacle = follower.log.path / "snapshot.taken.tmp"
    obstacle.mkdir()
    call_each(leader, [("SET", i % 60, os.urandom(200_000)) for i in range(120)])
    network.wait_until(lambda: follower.try_call("DBSIZE") == 60, "the follower")
    follower.stop()
    obstacle.rmdir()
    leader.call("SET", "last", 1)
    leader.call("RAFT", "SNAPSHOT")
    # The leader compacts its log when it is short of space.
    (leader.volume / "ballast").write_bytes(bytes(shutil.disk_usage(leader.volume).free - 4 * MIB))
    network.wait_until(lambda: int(leader.status()["first"]) > 120, "a compaction")
    (leader.volume / "ballast").unlink()
    (follower.log.path / "headroom").unlink(missing_ok=True)
    free = shutil.disk_usage(follower.volume).free
    (follower.volume / "ballast").write_bytes(bytes(free - 6 * MIB))
    status = start_without_room(follower, 61)
    # A snapshot during the replay fits if it has at most 31 keys, which start at entry 2.
    assert int(status["snapshot"]) <= 32 and "no room" in status["detail"]
    network.wait_until(lambda: follower.try_call("DBSIZE") == 61, "the follower")


@pytest.mark.parametrize("has_lost_tail", [False, True])
def test_follower_keeps_entries_that_only_it_and_the_leader_may_have(network, has_lost_tail):
    network.create(3, volume_bytes=96 * MIB)
    leader = network.start().leader()
    follower, other = (node for node in network if node is not leader)
    other.stop()
    call_each(leader, [("SET", i % 60, os.urandom(200_000)) for i in range(120)])
    follower.stop()
    leader.call("RAFT", "SNAPSHOT")
    # The leader compacts its log when it is short of space.
    (leader.volume / "ballast").write_bytes(bytes(shutil.disk_usage(leader.volume).free - 4 * MIB))
    network.wait_until(lambda: int(leader.status()["first"]) > 120, "a compaction")
    (leader.volume / "ballast").unlink()
    segments = follower.log.segments()
    if has_lost_tail:
        segments.pop().unlink()
        segments.pop().unlink()
        other.start()  # The follower may not vote, and cannot know what this node has.
    else:
        overwrite(segments[1], 100_000, b"flip")
    (follower.log.path / "headroom").unlink(missing_ok=True)
    ballast = follower.volume / "ballast"
    ballast.write_bytes(bytes(shutil.disk_usage(follower.volume).free - 6 * MIB))
    follower.start()
    network.wait_until(lambda: "snapshot.received.tmp" in follower.stderr, "a failed transfer")
    time.sleep(2)
    assert all(segment.exists() for segment in segments[3:-1])
    ballast.unlink()
    network.wait_until(lambda: follower.try_call("DBSIZE") == 60, "the follower")


def test_follower_without_room_for_a_snapshot_says_so_and_fails_a_comparison(network):
    network.create(3, volume_bytes=48 * MIB)
    leader = network.start().leader()
    follower = next(node for node in network if node is not leader)
    follower.stop()
    other = follower.volume / "ballast"
    other.write_bytes(bytes(38 * MIB))
    add_large_strings(leader)
    follower.start()
    network.wait_until(lambda: "no room" in follower.status().get("detail", ""), "a reason")
    result = raftlog("scrub", "--at", leader.client_address, status=None)
    assert result.status != Exit.OK and "no room" in result.stdout + result.stderr
    other.unlink()
    network.wait_until_ready()
    raftlog("scrub", "--at", leader.client_address)


@pytest.mark.extended
def test_adding_a_node_without_room_for_the_snapshot_ends(network):
    network.create(2, volume_bytes=48 * MIB)
    leader, new = network.nodes
    leader.start(peers=[leader])
    network.wait_until(lambda: leader.try_call("SET", "key", "value"), "a leader")
    add_large_strings(leader)
    other = new.volume / "ballast"
    other.write_bytes(bytes(38 * MIB))
    new.start("--join", leader.peer_address, peers=[new])
    add = "members", "add", new.member, "--at", leader.client_address
    assert "disk space" in raftlog(*add, status=Exit.IO_ERROR).stderr
    assert "no room" in new.status()["detail"]
    other.unlink()
    raftlog(*add)


@pytest.mark.extended
@pytest.mark.parametrize("has_strings", [False, True])
def test_node_whose_promotion_would_stop_writes_stays_a_learner(network, has_strings):
    network.create(2, volume_bytes=48 * MIB)
    leader, new = network.nodes
    leader.start(peers=[leader])
    network.wait_until(lambda: leader.try_call("SET", "key", "value"), "a leader")
    # Strings make the new node full only once it has taken a snapshot.
    strings = [("SET", i) for i in range(110)]
    commands = strings if has_strings else [("XADD", "s", "*", "v")] * 240
    call_each(leader, [(*command, os.urandom(100_000)) for command in commands])
    other = new.volume / "ballast"
    other.write_bytes(bytes(16 * MIB))
    new.start("--join", leader.peer_address, peers=[new])
    add = "members", "add", new.member, "--at", leader.client_address
    with ThreadPoolExecutor() as pool:
        result = pool.submit(raftlog, *add, status=Exit.IO_ERROR)
        while not result.done():
            assert leader.call("SET", "key", "value") == "OK"
            time.sleep(0.2)
        assert "disk space" in result.result().stderr
    other.unlink()
    raftlog(*add)


def test_log_shrinks_to_a_lowered_quota(cluster):
    node = cluster.start("--log-max", 40 * MIB, size=1)[1]
    count = fill(node, lambda: [("XADD", key, "*", "v", os.urandom(50_000)) for key in "abcde"])
    node.stop()
    cluster.arguments = ("--log-max", 22 * MIB)
    node.start()
    cluster.wait_until_ready()
    assert node.call("DEL", *"abcd") == 4
    wait_for_space(node)
    assert node.call("XLEN", "e") == count
    node.stop()
    assert sum(file.stat().st_size for file in node.log.segments()) < 22 * MIB


def test_flushall_frees_a_disk_that_stored_replies_have_filled(network):
    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    with pytest.raises(redis.ResponseError, match="MISCONF"):
        for _ in range(60):
            node.call("SET", "key", os.urandom(150_000).hex())
            node.call("RAFT", "SESSION", node.call("RAFT", "SESSION"), 1, "GETDEL", "key")
    node.call("FLUSHALL")
    network.wait_until(lambda: live_bytes(node) < 6 * MIB, "a snapshot without the replies")


def test_cluster_without_inodes_says_so_and_serves_reads(network):
    network.create(volume_bytes=32 * MIB, inodes=200)
    network.start()
    network.retry_on_election(lambda: network[1].call("SET", "old", "value"))
    for node in network:
        node.process.send_signal(signal.SIGSTOP)
    for node in network:
        (node.volume / "files").mkdir()
        with contextlib.suppress(OSError):
            for i in itertools.count():
                (node.volume / "files" / str(i)).touch()
    for node in network:
        node.process.send_signal(signal.SIGCONT)
    for node in network:
        network.wait_until(lambda node=node: "no free inodes" in node.stderr, "the error")
    network.wait_until_ready()

    # One node may have no room for the last entries that the other two commit. A write on that node
    # then has an unknown outcome after a long wait, so use the leader.
    def rejects_writes():
        leader = network.leader()
        with pytest.raises(redis.ResponseError) as error:
            for _ in range(5000):
                leader.call("SET", "new", os.urandom(30_000))
        return "MISCONF" in str(error.value)

    network.wait_until(rejects_writes, "a rejected write")
    network.wait_until(
        lambda: [node.try_call("GET", "old") for node in network].count("value") >= 2, "reads"
    )
    for node in network:
        shutil.rmtree(node.volume / "files")
    wait_for_space(network[1])


def test_leader_serves_reads_while_no_follower_can_store_its_last_entry(network):
    network.create(volume_bytes=32 * MIB)
    leader = network.start().leader()
    leader.call("SET", "old", "value")
    followers = [node for node in network if node is not leader]
    for node in followers:
        network.wait_until((node.log.path / "headroom").exists, "the headroom")
    for node in followers:
        # With a second link, releasing the headroom frees nothing.
        os.link(node.log.path / "headroom", node.volume / "link")
        with open(node.volume / "ballast", "wb", buffering=0) as ballast:
            with contextlib.suppress(OSError):
                while True:
                    ballast.write(bytes(MIB))
    with pytest.raises(redis.ResponseError):
        delete_nothing(leader, 20 * MIB)
    assert int(leader.status()["commit"]) < int(leader.status()["last"])
    with pytest.raises(redis.ResponseError, match="MISCONF"):
        leader.call("SET", "new", "value")
    assert leader.call("GET", "old") == "value" and leader.status()["ready"] == "yes"
    for node in followers:
        (node.volume / "ballast").unlink()
    wait_for_space(leader)


@pytest.mark.parametrize("mib", [32, 64])
def test_full_node_can_delete_after_another_process_takes_the_rest(network, mib):
    network.create(1, volume_bytes=mib * MIB)
    node = network.start(size=1)[1]
    fill(node, lambda: [("SET", os.urandom(8), os.urandom(5000)) for _ in range(20)])
    network.wait_until(lambda: node.try_call("RAFT", "SNAPSHOT"), "a snapshot")
    network.wait_until((node.log.path / "headroom").exists, "the headroom")
    with open(node.volume / "ballast", "wb", buffering=0) as ballast, contextlib.suppress(OSError):
        while True:
            ballast.write(bytes(MIB))
    network.wait_until(lambda: node.try_call("FLUSHALL"), "the deletion")
    wait_for_space(node)


@pytest.mark.linux
def test_capacity_follows_the_quota_of_the_user(cluster, scratch):
    node = cluster.start(size=1)[1]
    node.stop()
    node.start(env=preload(compile_fault_library(scratch, "user_quota")))
    cluster.wait_until_ready()
    cluster.wait_until(
        lambda: 200 * MIB < int(node.status()["space_capacity"]) < 220 * MIB, "the capacity"
    )


@pytest.mark.extended
def test_padding_between_compressed_records_is_not_live_data(cluster):
    node = cluster.start("--log-max", 32 * MIB, size=1)[1]

    def events():
        if live_bytes(node) > 16.6 * MIB:
            return [("XADD", "last", "*", "v", os.urandom(4000)) for _ in range(50)]
        bodies = [os.urandom(500).hex() for _ in range(25)]
        return [("XADD", key, "*", "v", body) for body in bodies for key in range(30)]

    fill(node, events)
    node.call("XTRIM", "last", "MAXLEN", node.call("XLEN", "last") - 1000)
    assert set(call_each(node, (("DEL", os.urandom(16).hex()) for _ in range(20_000)))) == {0}
    wait_for_space(node)


def test_snapshot_counts_at_its_uncompressed_size(network):
    network.create(1, volume_bytes=64 * MIB)
    node = network.start(size=1)[1]
    keys, value = itertools.count(), os.urandom(65_400)
    count = fill(node, lambda: [("SET", next(keys), value)])
    assert 20 * MIB < count * len(value) < 30 * MIB
    node.call("DEL", *range(count // 2))
    wait_for_space(node)


def test_one_transaction_cannot_fill_the_margin_with_consumers(network):
    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    for key in range(70):
        node.call("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    fill(node, lambda: [("XADD", "queue", "*", "v", os.urandom(200_000))])
    streams = ("COUNT", 1, "STREAMS", *range(70), *[0] * 70)
    reads = [("XREADGROUP", "GROUP", "g", os.urandom(1000), *streams) for _ in range(70)]
    assert fill(node, lambda: reads) == 0


def test_transaction_with_many_reads_fits_on_an_empty_disk(cluster):
    node = cluster.start("--log-max", 32 * MIB, size=1)[1]
    node.call("XGROUP", "CREATE", "jobs", "g", 0, "MKSTREAM")
    reads = ["XREADGROUP GROUP g w STREAMS jobs >"] * 40
    assert transact(node, *reads, "SET key value")[-1] == "OK"


def test_one_transaction_cannot_fill_the_margin_with_claims_and_a_reply(network):
    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    node.call("SET", "value", os.urandom(1_000_000))
    node.call("XADD", "jobs", 1, "f", "v")
    node.call("XGROUP", "CREATE", "jobs", "g", 0)
    node.call("XREADGROUP", "GROUP", "g", "w", "STREAMS", "jobs", ">")
    session = ("RAFT", "SESSION", node.call("RAFT", "SESSION"), 1)
    fill(node, lambda: [("XADD", "queue", "*", "v", os.urandom(200_000))])
    claims = [("XCLAIM", "jobs", "g", os.urandom(1000), 0, 1) for _ in range(900)]
    with contextlib.closing(redis.Redis(node.host, node.client_port, protocol=2)) as client:
        transaction = client.pipeline().execute_command(*session).get("value")
        for claim in claims:
            transaction.execute_command(*claim)
        with pytest.raises(redis.ResponseError, match="MISCONF"):
            transaction.execute()
    assert fill(node, lambda: [(*c[:3], os.urandom(1000), *c[4:]) for c in claims]) > 0
    delete_nothing(node, 8 * MIB)
    assert node.call("DEL", "queue") == 1
    wait_for_space(node)


def test_records_with_short_matches_do_not_grow_when_they_are_merged(cluster):
    node = cluster.start("--log-max", 64 * MIB, size=1)[1]
    words = [os.urandom(4) for _ in range(350)]
    fill(node, lambda: [("XADD", "s", "*", "v", b"".join(random.choices(words, k=15_000)))])
    live = live_bytes(node)
    delete_nothing(node, 8 * MIB)
    cluster.wait_until(lambda: live_bytes(node) < live + 2 * MIB, "the end of the cleaning")


def test_stored_errors_of_transactions_stay_within_their_share(network):
    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    node.call("SET", "string", "value")
    with contextlib.closing(redis.Redis(node.host, node.client_port, protocol=2)) as client:
        sessions = [client.execute_command("RAFT", "SESSION") for _ in range(5000)]
        fill(node, lambda: [("XADD", "queue", "*", "v", os.urandom(200_000))])
        with pytest.raises(redis.ResponseError, match="MISCONF"):
            for session in sessions:
                transaction = client.pipeline().execute_command("RAFT", "SESSION", session, 1)
                for _ in range(16):
                    transaction.xdel("string", "1-1")
                transaction.execute(raise_on_error=False)
    assert node.call("DEL", "queue") == 1
    wait_for_space(node)


@pytest.mark.parametrize("expiring_keys", [0, 3000])
def test_restart_admits_a_deletion_after_a_corrupt_record_has_stopped_the_cleaner(
    network, expiring_keys
):
    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    transact(node, *(f"SET key{i} v PX {1000 + 30 * i}" for i in range(expiring_keys)))
    fill(node, lambda: [("XADD", "queue", "*", "v", os.urandom(200_000))])
    node.call("RAFT", "SNAPSHOT")
    overwrite(node.log.segments()[0], 100_000, bytes(100))
    for size in 20_000, 2000:
        fill(node, lambda: [("DEL", os.urandom(size))])
    node.stop()
    node.start()
    if expiring_keys:
        time.sleep(2)  # An operator is slower than the expiry timer.
    network.wait_until(lambda: node.try_call("DEL", "queue"), "the stream is deleted")
    wait_for_space(node)


@pytest.mark.parametrize("size", [1, 3])
def test_nodes_restart_past_a_corrupt_record_that_no_snapshot_covered(cluster, size):
    def has_snapshot(node):
        return any(int(file.name.split("-")[1]) > 1 for file in node.log.path.glob("snapshot-*"))

    cluster.start(size=size)
    records = [("XADD", "queue", i, "v", os.urandom(100_000).hex()) for i in range(1, 51)]
    call_each(cluster.leader(), records)
    cluster.converge()
    # A restart empties the cache from which a node would repair the entry.
    for node in cluster:
        node.stop()
        node.start()
        cluster.wait_until_ready()
        node.call("RAFT", "SCRUB")  # Waits for the scrub that follows a start.
    assert not any(map(has_snapshot, cluster))
    for node in cluster:
        node.process.send_signal(signal.SIGSTOP)
    for node in cluster:
        segment = node.log.segments()[0]
        overwrite(segment, segment.read_bytes().index(records[0][-1][:8].encode()), bytes(100))
    for node in cluster:
        node.process.send_signal(signal.SIGCONT)
    for node in cluster:
        node.try_call("RAFT", "SCRUB")
        cluster.wait_until(lambda: has_snapshot(node), "a snapshot")
    for node in cluster:
        node.kill()
    for node in cluster:
        node.start()
    cluster.wait_until_ready()
    assert cluster.leader().call("XDEL", "queue", 1) == 1
    assert len(cluster.leader().call("XRANGE", "queue", "-", "+")) == 49


def test_deleting_a_corrupt_record_frees_a_log_that_useless_deletions_have_filled(network):
    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    numbers = itertools.count(1)
    count = fill(node, lambda: [("XADD", "queue", next(numbers), "v", os.urandom(200_000))])
    node.call("RAFT", "SNAPSHOT")
    ids = range(1, count + 1)
    overwrite(node.log.segments()[0], 100_000, bytes(100))
    for size in 20_000, 2000:
        fill(node, lambda: [("DEL", os.urandom(size))])
    node.stop()
    node.start()
    network.wait_until(lambda: node.try_call("XDEL", "queue", ids[0]), "the record is deleted")
    # Only the cleaner can free the space of the newest records.
    network.wait_until(lambda: node.try_call("XDEL", "queue", *ids[-20:]), "a further deletion")
    wait_for_space(node)
    assert node.call("XLEN", "queue") == len(ids) - 21


def test_status_shows_a_full_disk_while_a_corrupt_record_blocks_the_cleaner(cluster):
    node = cluster.start("--log-max", 32 * MIB, size=1)[1]
    node.call("XADD", "old", 1, "v", os.urandom(200_000))
    node.call("RAFT", "SNAPSHOT")
    overwrite(node.log.segments()[0], 100_000, bytes(100))
    node.stop()
    node.start()
    wait_for_space(node)
    fill(node, lambda: [("XADD", "capped", "MAXLEN", 1, "*", "v", os.urandom(200_000))])
    assert node.status()["disk_full"] == "yes"
    assert node.call("XDEL", "old", 1) == 1
    cluster.wait_until(lambda: node.status()["disk_full"] == "no", "the cleaner has resumed")
    wait_for_space(node)


def test_records_that_a_recovery_has_lost_can_be_deleted_from_a_full_log(cluster):
    node = cluster.start("--log-max", 32 * MIB, size=1)[1]
    numbers = itertools.count(1)
    count = fill(node, lambda: [("XADD", "queue", next(numbers), "v", os.urandom(200_000))])
    node.call("RAFT", "SNAPSHOT")
    node.stop()
    overwrite(node.log.segments()[1], 100_000, bytes(100))
    shutil.move(node.log.path, "old")
    loss = re.search(r"--accept-loss \S+", raftlog("recover-quorum", "--data", "old").stdout)[0]
    raftlog("recover-quorum", "--data", "old", "--into", node.log, *loss.split())
    node.start()
    cluster.wait_until(lambda: node.try_call("XDEL", "queue", *range(count // 2, count)), "XDEL")
    fill(node, lambda: [("DEL", os.urandom(20_000))])
    assert "cannot relocate stream records" in node.stderr
    node.stop()
    node.start()
    cluster.wait_until(lambda: node.try_call("XTRIM", "queue", "MAXLEN", 20), "the trim")
    wait_for_space(node)


def test_garbage_that_is_copied_with_records_does_not_enlarge_the_cleaning_step(network):
    def linked_by_garbage():
        body, gap = os.urandom(4500), bytes(30_500)
        records = ("s", body), ("s", gap), ("garbage", body), ("s", gap), ("s", body)
        return [("XADD", key, "*", "v", v) for key, v in (*records, ("garbage", bytes(970_000)))]

    network.create(1, volume_bytes=32 * MIB)
    node = network.start(size=1)[1]
    with contextlib.closing(redis.Redis(node.host, node.client_port, protocol=2)) as client:
        for _ in range(28):
            transaction = client.pipeline()
            for command in linked_by_garbage():
                transaction.execute_command(*command)
            transaction.execute()
    node.call("DEL", "garbage")
    fill(node, lambda: [("XADD", "queue", "*", "v", os.urandom(50_000))])
    delete_nothing(node, 16 * MIB)
    assert node.metric("raftlog_relocated_records_total") >= 4 * 28
    limit = int(node.status()["space_threshold"]) + 2 * MIB
    network.wait_until(lambda: live_bytes(node) < limit, "the end of the cleaning")


def test_records_that_compress_only_with_deleted_ones_do_not_grow(cluster):
    node = cluster.start("--log-max", 32 * MIB, size=1)[1]
    ids = itertools.count(1)

    def alternating():
        pair = ["".join(os.urandom(750).hex() + " " * 500 for _ in range(15)) for _ in range(2)]
        return [("XADD", "s", next(ids), "v", pair[i % 2]) for i in range(33)]

    count = 33 * fill(node, alternating)
    expected = node.call("XRANGE", "s", 1, 99)
    del expected[1::3]
    # The repetitions in the remaining records are further apart than LZ4 looks.
    node.call("XDEL", "s", *range(2, count, 3))
    delete_nothing(node, 8 * MIB)
    assert node.metric("raftlog_relocated_records_total") >= count // 2
    assert node.call("XRANGE", "s", 1, 99) == expected
    node.call("XDEL", "s", *range(count // 2, count))
    wait_for_space(node)


@pytest.mark.needs("strace")
def test_stopped_backup_does_not_keep_the_space_of_deleted_files(network):
    network.create(1, volume_bytes=48 * MIB)
    node = network.start(size=1)[1]
    fill(node, lambda: [("SET", os.urandom(8), os.urandom(100_000))])
    node.call("RAFT", "SNAPSHOT")
    # The backup opens the snapshot, and stops when it creates the archive.
    stop = ["strace", "-fDo/dev/null", "-emkdirat", "-einject=mkdirat:signal=STOP:when=1"]
    backup = spawn(*stop, "raftlog", "backup", "--data", node.log, "--to", "archive")
    network.wait_until(lambda: os.path.exists("archive"), "the start of the backup")
    delete_nothing(node, 40 * MIB)
    while backup.poll() is None:
        backup.send_signal(signal.SIGCONT)
        time.sleep(0.1)
    assert backup.returncode == 0
    raftlog("restore", "--from", "archive", "--data", "restored")


def test_reader_does_not_keep_the_space_of_a_rewritten_snapshot(network):
    network.create(1, volume_bytes=48 * MIB)
    node = network.start(size=1)[1]
    keys = itertools.count()
    count = fill(node, lambda: [("SET", next(keys), os.urandom(100_000))])
    node.call("RAFT", "SNAPSHOT")
    snapshot = max(node.log.path.glob("snapshot-*"))
    with snapshot.open("rb") as reader:
        fcntl.flock(reader, fcntl.LOCK_SH)
        overwrite(snapshot, 100_000, bytes(100))
        node.call("RAFT", "SCRUB")
        assert os.fstat(reader.fileno()).st_nlink == 0
        node.call("DEL", *range(count // 3))
        node.call("RAFT", "SNAPSHOT")
        wait_for_space(node)


def test_large_delivery_is_not_starved_by_deletions(network):
    network.create(1, volume_bytes=48 * MIB)
    node = network.start(size=1)[1]
    node.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    fill(node, lambda: [("XADD", "s", "*", "v", os.urandom(150).hex()) for _ in range(300)])
    done = threading.Event()

    def delete(size):
        with contextlib.closing(redis.Redis(node.host, node.client_port, protocol=2)) as client:
            while not done.is_set():
                client.delete(os.urandom(size))

    with ThreadPoolExecutor(7) as pool:
        results = pool.map(delete, [3000] * 6 + [800_000])
        try:
            delete_nothing(node, 2 * MIB)
            for _ in range(3):
                assert node.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
        finally:
            done.set()
        list(results)


@pytest.mark.parametrize("quota", [(), ("--log-max", 16 * MIB)], ids=["disk", "quota"])
@pytest.mark.extended
def test_follower_repacks_the_retained_entries_that_follow_a_snapshot(network, quota):
    network.create(3, volume_bytes=32 * MIB)
    leader = network.start(*quota).leader()
    follower = next(node for node in network if node is not leader)
    follower.stop()
    delete_nothing(leader, 40 * MIB)
    call_each(leader, [("XADD", "s", "*", "v", "tiny")] * 9000)
    leader.call("RAFT", "SNAPSHOT")
    follower.start()
    leader.call("XADD", "s", "*", "v", "last")
    network.wait_until(lambda: follower.try_call("XLEN", "s") == 9001, "the follower catches up")


@pytest.mark.parametrize("has_leader_joined", [False, True])
def test_node_joins_through_a_log_that_exceeds_its_quota(cluster, has_leader_joined):
    def join(*options):
        new = Node(cluster, len(cluster.nodes) + 1)
        new.start("--join", leader.peer_address, *options, peers=[new])
        cluster.nodes.append(new)
        raftlog("members", "add", new.member, "--at", leader.client_address)
        return new

    leader = cluster.start(size=1)[1]
    if has_leader_joined:
        leader = join()
        raftlog("members", "remove", 1, "--at", cluster[1].client_address)
        wait_for_space(leader)
    delete_nothing(leader, 30 * MIB)
    leader.call("SET", "key", "value")
    assert join("--log-max", 16 * MIB).call("GET", "key") == "value"


def test_crashes_during_cleaning_do_not_use_up_the_margin(network):
    network.create(1, volume_bytes=256 * MIB)
    node = network.start().leader()
    call_each(node, (("XADD", "old", "*", "v", os.urandom(100_000)) for _ in range(1500)))
    fill(node, lambda: [("XADD", "new", "*", "v", os.urandom(500_000))])
    node.call("DEL", "new")

    def segments():
        return set(node.log.path.glob("*.wal"))

    def is_large(segment):
        with contextlib.suppress(FileNotFoundError):
            return segment.stat().st_size > 3 * MIB

    for _ in range(20):
        # A crash wastes the most right after the cleaner has begun to fill a large segment.
        known, deadline = segments(), time.monotonic() + 2
        while time.monotonic() < deadline and not any(map(is_large, segments() - known)):
            time.sleep(0.001)
        time.sleep(0.012)
        node.kill()
        node.start()
        network.wait_until_ready()
    wait_for_space(node)
    assert node.call("XLEN", "old") == 1500


def test_full_leader_does_not_yield_to_followers_behind_a_lost_record(cluster):
    node, *others = cluster.start()
    value = os.urandom(30_000)
    node.call("XADD", "s", 1, "v", value)
    cluster.converge()
    node.call("RAFT", "SNAPSHOT")
    for member in cluster:
        member.kill()
    for member in cluster:
        file = next(file for file in member.log.segments() if value[:64] in file.read_bytes())
        overwrite(file, file.read_bytes().index(value[:64]), bytes(8))
    node.start("--log-max", 16 * MIB)
    for member in others:
        member.start()
    cluster.wait_until(lambda: node.try_call("SET", "key", 1), "writes resume")
    cluster.wait_until(lambda: cluster.current_leader() is node, "the only applying node leads")
    fill(node, lambda: [("XADD", "s", "*", "v", os.urandom(60_000))])
    term = int(node.status()["term"])
    time.sleep(10)
    # A busy host can cause one election. Yielding back and forth causes two in four seconds.
    assert int(node.status()["term"]) <= term + 2
    cluster.wait_until(lambda: node.try_call("XTRIM", "s", "MAXLEN", 0) is not None, "the trim")
    cluster.wait_until(lambda: all(n.try_call("GET", "key") for n in cluster), "the repair")


@pytest.mark.parametrize("lost", [1, 330])
def test_followers_behind_a_lost_record_store_deletions_on_half_full_disks(network, lost):
    """The disks have no room for a second copy of the records before the later one."""
    network.create(3, volume_bytes=64 * MIB)
    leader = network.start().leader()
    values = [os.urandom(100_000) for _ in range(340)]
    call_each(leader, (("XADD", "s", id, "v", value) for id, value in enumerate(values, 1)))
    network.converge()
    followers = [node for node in network if node is not leader]
    for node in followers:
        node.kill()
    start = values[lost - 1][:64]
    for node in network:
        file = next(file for file in node.log.segments() if start in file.read_bytes())
        overwrite(file, file.read_bytes().index(start), bytes(8))
    for node in followers:
        node.start()
    network.wait_until(lambda: leader.try_call("XDEL", "s", lost) is not None, "the deletion")
    if lost > 1:
        network.wait_until(lambda: not leader.try_call("SET", "key", 1), "the followers are full")
        time.sleep(2)
        assert leader.call("XTRIM", "s", "MAXLEN", 5) == 334
    network.wait_until(lambda: all(node.try_call("XLEN", "s") for node in network), "the repair")
    wait_for_space(leader)


def test_restarted_follower_knows_its_live_data_without_a_new_entry(cluster):
    cluster.start("--log-max", 32 * MIB)
    leader = cluster.leader()
    for _ in range(50):
        records = [("XADD", key, "*", "f", os.urandom(100_000)) for key in "aab"]
        call_each(leader, records)
    leader.call("DEL", "b")
    node = cluster.follower()
    assert node.call("XLEN", "b") == 0
    node.call("RAFT", "SNAPSHOT")
    node.stop()
    node.start()
    cluster.wait_until_ready()
    # The estimate is about 13 MiB, depending on the padding, and 17 MiB with the garbage.
    cluster.wait_until(lambda: live_bytes(node) < 14 * MIB, "an estimate without the garbage")


def test_restart_does_not_report_garbage_as_a_full_disk(cluster):
    node = cluster.start("--log-max", 32 * MIB, size=1)[1]
    fill(node, lambda: [("XADD", key, "*", "f", os.urandom(50_000)) for key in "aaab"])
    node.call("DEL", "b")
    wait_for_space(node)
    for _ in range(5):
        delete_nothing(node, MIB)
        node.call("RAFT", "SNAPSHOT")
        node.stop()
        count = node.stderr.count("disk full")
        node.start()
        cluster.wait_until_ready()
        assert node.stderr.count("disk full") == count


def test_repairs_on_a_full_disk_do_not_quarantine_its_margin(network):
    network.create(3, volume_bytes=32 * MIB)
    node = network.start().leader()
    count = fill(node, lambda: [("XADD", "s", "*", "f", os.urandom(30_000))])
    network.converge()
    segments = [file for file in node.log.segments()[:-1] if file.stat().st_size > MIB // 2]
    assert len(segments) > 8
    for segment in segments:
        overwrite(segment, 200_000, os.urandom(64))
    raftlog("scrub", "--at", node.client_address)
    assert not list(node.log.path.glob("quarantine/*"))
    assert node.call("XLEN", "s") == count


def test_replayed_log_counts_as_live_data_once_the_node_is_ready(cluster):
    node = cluster.start("--log-max", 32 * MIB, size=1)[1]
    fill(node, lambda: [("XADD", "s", "*", "f", os.urandom(30_000))])
    live = live_bytes(node)
    node.stop()
    shutil.move(node.log.path, "old")
    raftlog("backup", "--data", "old", "--to", "archive")
    raftlog("restore", "--from", "archive", "--data", node.log, "--address", node.peer_address)
    node.start()
    cluster.wait_until_ready()
    assert live_bytes(node) > live - 3 * MIB
