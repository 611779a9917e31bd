"""`raftlog scrub` compares the data of all members."""

import random
import shutil

import pytest

from harness.faults import overwrite
from harness.process import Exit, raftlog

# Adding the generator polynomial of CRC32C to any five bytes preserves every checksum.
POLYNOMIAL = (0x105EC76F1).to_bytes(5, "little")


def change_undetectably(node, value):
    (segment,) = [file for file in node.log.segments() if value in file.read_bytes()]
    offset = segment.read_bytes().index(value)
    overwrite(segment, offset, bytes(a ^ b for a, b in zip(value, POLYNOMIAL)))


@pytest.mark.parametrize(
    "command",
    [["SET", "key"], pytest.param(["XADD", "key", "*", "field"], marks=pytest.mark.extended)],
    ids=["string", "stream"],
)
def test_scrub_names_the_member_with_other_data(cluster, command):
    cluster.start("--snapshot-every", "off")
    value = random.Random(1).randbytes(64)
    cluster.retry_on_election(lambda: cluster.leader().call(*command, value))
    cluster.converge()
    at = ["--at", cluster[1].client_address]
    assert "agreeing nodes: 1, 2, 3\n" in raftlog("scrub", *at).stdout

    cluster[3].stop()
    change_undetectably(cluster[3], value)
    cluster[3].start()
    cluster.wait_until_ready()
    report = raftlog("scrub", *at, status=Exit.CORRUPT).stdout
    assert "agreeing nodes: 1, 2; differing nodes: 3\n" in report
    assert "replicas differ (nodes: 3)" in raftlog("status", *at, status=Exit.CORRUPT).stdout
    for node in cluster:
        cluster.wait_until(lambda: "replicas differ" in node.stderr, f"{node} logs the difference")
        assert node.metric("raftlog_differing_replicas") == 1
        assert node.is_ready()

    # Rebuild the cluster as the guide says.
    first = cluster[1]
    first.call("RAFT", "SNAPSHOT")
    raftlog("backup", "--data", first.log, "--to", "archive")
    for node in cluster:
        node.stop()
        shutil.rmtree(node.log.path)
    raftlog("restore", "--from", "archive", "--data", first.log, "--address", first.peer_address)
    first.start(peers=[first])
    cluster.wait_until_ready()
    if command[0] == "SET":
        assert not any(value in file.read_bytes() for file in first.log.segments())
        assert first.call("STRLEN", "key") == len(value)
    assert "agreeing nodes: 1\n" in raftlog("scrub", *at).stdout


@pytest.mark.slow
def test_scrub_fails_if_a_member_does_not_answer(cluster):
    cluster.start()
    leader, follower = cluster.leader(), cluster.follower()
    follower.stop()
    report = raftlog("scrub", "--at", leader.client_address, status=Exit.IO_ERROR).stdout
    assert "no corruption found" in report and f"no answer from node {follower.id}" in report


def test_scrub_fails_if_a_listed_node_was_not_compared(cluster):
    cluster.start()
    leader, removed = cluster.leader(), cluster.follower()
    raftlog("members", "remove", removed.id, "--at", leader.client_address)
    at = f"{leader.client_address},{removed.client_address}"
    report = raftlog("scrub", "--at", at, status=Exit.IO_ERROR).stdout
    assert f"{removed.client_address} was not compared" in report


def test_scrub_fails_for_a_copy_of_a_member(cluster):
    original, copy = cluster.nodes = cluster.create_nodes(2)
    original.start(peers=[original])
    cluster.wait_until(original.is_ready, "the first start")
    original.stop()
    original.log.copy(copy.log.path)
    for node in cluster:
        node.id = 1
        node.start(peers=[node])
    cluster.wait_until_ready()
    at = ",".join(node.client_address for node in cluster)
    assert "was not compared" in raftlog("scrub", "--at", at, status=Exit.IO_ERROR).stdout
