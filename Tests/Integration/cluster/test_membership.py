"""Nodes are replaced, or move to another address."""

import os
import shutil
import tempfile
import time
from pathlib import Path

import pytest

from harness.cluster import Node, Workload, client_addresses, free_port
from harness.process import Exit, kill_children, raftlog, spawn


def measure_election(cluster, name):
    """Kills the leader under load, and returns the resulting outage in milliseconds."""
    workload = Workload(name, cluster)
    cluster.wait_for_writes()
    leader = cluster.leader()
    leader.kill()
    cluster.wait_for_writes()
    leader.start()
    return workload.stop_and_verify()


def replace(cluster, old):
    """Replaces a node under load, and returns the longest outage in milliseconds."""
    new = Node(cluster, old.id + 3)
    new.start("--join", ",".join(node.peer_address for node in cluster), peers=[new])
    involved = [*cluster, new]
    cluster.nodes.append(new)
    remaining = [node for node in involved if node is not old]
    workload = Workload(f"replace{old.id}", involved, "--verify-at", client_addresses(remaining))
    cluster.wait_for_writes()
    raftlog("members", "replace", old.id, new.member, "--at", client_addresses(involved))
    old.stop()
    cluster.nodes.remove(old)
    cluster.wait_for_writes()
    return workload.stop_and_verify()


@pytest.fixture
def in_memory(scratch, monkeypatch):
    """Moves the test to a tmpfs, if there is one. A busy shared disk stalls all nodes at once."""
    memory = Path("/dev/shm")
    fits = memory.is_dir() and shutil.disk_usage(memory).free > 1 << 30
    with tempfile.TemporaryDirectory(dir=memory if fits else scratch) as directory:
        monkeypatch.chdir(directory)
        yield
        kill_children()


@pytest.mark.usefixtures("in_memory")
def test_rolling_replacement_stalls_clients_no_longer_than_two_elections(cluster):
    cluster.start()
    election = max(measure_election(cluster, f"election{number}") for number in range(3))
    # An election takes about 40 ms, which one scheduling delay can exceed. A real stall recurs.
    for _ in range(3):
        outages = [replace(cluster, old) for old in list(cluster)]
        if max(outages) <= 2 * election:
            break
    cluster.stop_and_verify()
    print(f"outages: replacements {outages} ms, slowest election {election} ms")
    assert max(outages) <= 2 * election


def test_learner_is_replaced_with_a_learner(cluster):
    voter = cluster.start(size=1)[1]
    old, new = Node(cluster, 2), Node(cluster, 3)
    at = "--at", voter.client_address
    for node in old, new:
        node.start("--join", voter.peer_address, peers=[node])
    raftlog("members", "add", "--learner", old.member, *at)
    raftlog("members", "replace", old.id, old.member, *at, status=Exit.BAD_INPUT)
    old.kill()
    raftlog("members", "replace", old.id, new.member, *at)
    members = {id: suffrage for id, _, suffrage in voter.call("RAFT", "MEMBERS")}
    assert members == {voter.id: "voter", new.id: "learner"}


@pytest.mark.parametrize("size", [1, 3 << 20])
def test_removed_node_does_not_hide_the_successor_with_its_id(cluster, size):
    leader = cluster.start().leader()
    stale, removed = (node for node in cluster if node is not leader)
    stale.stop()
    cluster.wait_until(lambda: leader.try_call("SET", "missed", os.urandom(size)), "a write")
    interim, successor = Node(cluster, 4), Node(cluster, 5)
    successor.id = removed.id
    for old, new in (removed, interim), (interim, successor):
        new.start("--join", leader.peer_address, peers=[new])
        raftlog("members", "replace", old.id, new.member, "--at", leader.client_address)
    interim.kill()
    leader.kill()
    stale.start()
    cluster.nodes = [stale, successor]
    cluster.wait_until(lambda: stale.try_call("SET", "key", 1), "a write")


def test_new_node_receives_an_entry_that_takes_longer_than_its_election_timeout(network):
    leader, new = network.create(2).nodes
    leader.start(peers=[leader])
    network.wait_until(lambda: leader.try_call("SET", "key", os.urandom(3 << 20)), "a leader")
    network.shape(bytes_per_second=1 << 20)
    new.start("--join", leader.peer_address, peers=[new])
    raftlog("members", "add", new.member, "--at", leader.client_address)


def test_distant_learner_is_accepted_under_writes(network):
    voter, old, new = network.create().nodes
    voter.start(peers=[voter])
    network.wait_until(lambda: voter.try_call("SET", "key", 1), "a leader")
    at = "--at", voter.client_address
    for node in old, new:
        node.start("--join", voter.peer_address, peers=[node])
    raftlog("members", "add", "--learner", old.member, *at)
    network.set_round_trip(0.3)
    command = spawn("raftlog", "members", "replace", old.id, new.member, *at)
    network.wait_until(lambda: voter.call("INCR", "key") and command.poll() is not None, "the end")
    assert command.returncode == Exit.OK


def test_dead_voter_is_removed_right_after_another_has_died(cluster):
    cluster.start(size=5)
    leader = cluster.leader()
    dead = [leader, next(node for node in cluster if node is not leader)]
    for node in dead:
        node.kill()
    for node in dead:
        raftlog("members", "remove", node.id, "--at", client_addresses(cluster))
    assert len(cluster.leader().call("RAFT", "MEMBERS")) == 3


@pytest.mark.parametrize(
    "addresses", ["unused", pytest.param("of-former-members", marks=pytest.mark.extended)]
)
def test_moved_nodes_find_each_other_after_restart(cluster, addresses):
    cluster.start()
    if addresses == "unused":
        ports = [free_port(), free_port()]
    else:
        ports = [node.peer_port for node in cluster]
        for node in list(cluster):
            replace(cluster, node)

    # Each node is given only its own address, so it must take the others from its log.
    *moved, unmoved = cluster
    for node, port in zip(moved, ports):
        node.stop()
        node.peer_port = port
        node.start(peers=[node])
        raftlog("members", "add", node.member, "--at", client_addresses(cluster))
    cluster.converge()

    for node in cluster:
        node.kill()
    for node in moved:
        node.start(peers=[node])
    cluster.leader()
    unmoved.start(peers=[unmoved])
    cluster.wait_until_ready()
    cluster.stop_and_verify()


def test_clocks_count_at_addresses_that_are_only_advertised(cluster):
    unmoved, *moved = cluster.start()
    cluster.stop()
    time.sleep(3)
    for node in moved:
        node.peer_port = free_port()
        node.start("--election-timeout", "2s", peers=[node])
    unmoved.start(peers=[unmoved])

    def has_current_time():
        start = time.time()
        record = unmoved.try_call("XADD", "s", "*", "f", "v")
        return record and int(record.split("-")[0]) / 1000 > start - 1

    cluster.wait_until(has_current_time, "the time of the log has caught up")
