"""One bit flips on the disk of a running node."""

import functools
import os
import re

import pytest
import redis

from harness.cluster import Node, Workload, client_addresses
from harness.faults import flip_bits
from harness.process import Exit, raftlog


def start(cluster, size, keys):
    """Starts a cluster and writes to it until the leader has at least two sealed segments."""

    def write(first):
        # Small batches are mostly padding, so the node would repack and merge the segments.
        numbers = range(first, first + 25)
        commands = [("SET", f"key:{n:012}", os.urandom(8_000_000 // keys)) for n in numbers]
        with cluster.leader().connection() as connection:
            connection.send_packed_command(connection.pack_commands(commands))
            assert all(connection.read_response() == "OK" for _ in commands)

    cluster.start("--scrub-every", "3s", "--snapshot-every", "off", size=size)
    for first in range(0, keys, 25):
        cluster.retry_on_election(functools.partial(write, first))
    cluster.converge()
    assert len(cluster.leader().log.segments()) >= 3


def corrupt(node, kind):
    """Flips a bit in the data of a file, and returns the file and the offset."""

    def locate():
        if kind == "snapshot":
            # Snapshots are compressed, so keys cannot be found by searching.
            file = max(node.log.path.glob("snapshot-*"))
            return file, file.stat().st_size // 2
        # Order by first index, because a repaired segment gets a new file number.
        segments = sorted(node.log.segments(), key=lambda file: file.stem.split("-")[::-1])
        file = segments[{"sealed": 0, "active": -1}[kind]]
        offsets = [match.start() for match in re.finditer(b"key:0", file.read_bytes())]
        # Valid frames must follow, or the corruption would look like a torn write.
        if len(offsets) >= 100:
            return file, offsets[9]
        assert kind == "active", f"{file} has too few keys"
        node.cluster.retry_on_election(lambda: node.fill(100, 100, 1000))
        return None

    if kind == "snapshot":
        node.call("RAFT", "SNAPSHOT")
    file, offset = node.cluster.wait_until(locate, "the active segment has entries")
    flip_bits(file, offset)
    return file, offset


@pytest.mark.parametrize("role", ["leader", pytest.param("follower", marks=pytest.mark.extended)])
@pytest.mark.slow
def test_background_scrub_repairs_corruption_without_affecting_clients(cluster, scale, role):
    start(cluster, size=3, keys=scale(2000, extended=8000))
    node = cluster.leader() if role == "leader" else cluster.follower()

    def wait_for_repairs(count):
        metrics = ["raftlog_corrupt_files_total", "raftlog_repaired_files_total"]
        cluster.wait_until(
            lambda: all(node.metric(name) == count for name in metrics),
            f"{node} has found and repaired {count} files",
        )

    workload = Workload("scrub", cluster)
    for count, kind in enumerate(["sealed", "active", "snapshot"], 1):
        corrupt(node, kind)
        wait_for_repairs(count)
        node.log.verify()
    workload.stop_and_verify()

    # The command also succeeds after a repair, so only its output shows that none was needed.
    scrub = raftlog("scrub", "--at", client_addresses(cluster))
    assert scrub.stdout.count("no corruption found") == 3
    assert node.metric("raftlog_scrubbed_bytes_total") > 0
    cluster.stop_and_verify()


@pytest.mark.parametrize("kind", ["sealed", "active"])
def test_single_node_reports_corrupt_segment_and_discards_nothing(cluster, scale, kind):
    start(cluster, size=1, keys=scale(2000, extended=8000))
    node = cluster[1]
    file, offset = corrupt(node, kind)
    keys = node.call("DBSIZE")
    with pytest.raises(redis.ResponseError, match=f"^MISCONF.*{re.escape(file.name)}"):
        node.call("RAFT", "SCRUB")
    assert node.call("PING") == "PONG"

    node.kill()
    node.start()
    assert node.wait() == Exit.CORRUPT
    assert file.name in node.stderr.splitlines()[-1]

    flip_bits(file, offset)
    node.start()
    cluster.wait_until(lambda: node.try_call("DBSIZE") == keys, "all keys are back")
    assert node.call("SET", "after", "restart") == "OK"
    assert node.call("RAFT", "SNAPSHOT") > 0
    cluster.stop_and_verify()


def test_verify_names_corrupt_snapshot_and_its_fallback(cluster):
    node = cluster.start("--snapshot-every", "off", size=1)[1]
    node.fill(100, 100, 1000)
    node.call("RAFT", "SNAPSHOT")
    cluster.stop()
    fallback, newest = sorted(node.log.path.glob("snapshot-*"))
    offset = newest.stat().st_size // 2

    flip_bits(newest, offset)
    finding, _ = node.log.verify("--json", status=Exit.CORRUPT).records
    assert (finding["row"], finding["file"], finding["preventsOpen"]) == ("AB", newest.name, False)
    assert fallback.name in finding["action"]
    assert node.log.verify(status=Exit.CORRUPT).stdout.count(newest.name) == 1

    flip_bits(newest, offset)
    node.log.verify()


def test_sole_voter_gets_large_entries_from_a_learner_that_it_has_forgotten(cluster):
    voter, learner = cluster.nodes = [Node(cluster, 1), Node(cluster, 2)]
    voter.start(peers=[voter])
    learner.start("--join", voter.peer_address, peers=[learner])
    value = os.urandom(3 << 19).hex()
    cluster.wait_until(lambda: voter.try_call("SET", "large", value), "a leader")
    raftlog("members", "add", learner.member, "--learner", "--at", voter.client_address)
    cluster.converge()
    learner.stop()
    voter.call("SET", "late", "acknowledged")
    voter.stop()
    for text in learner.peer_address.encode(), value[:64].encode():
        (file,) = (file for file in voter.log.segments() if text in file.read_bytes())
        flip_bits(file, file.read_bytes().index(text))
    voter.start(peers=[voter])
    learner.start(peers=[learner])
    cluster.wait_until(lambda: voter.try_call("GET", "late"), "the repair")
    assert voter.call("GET", "large") == value
