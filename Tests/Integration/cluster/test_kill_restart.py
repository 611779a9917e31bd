"""Nodes are killed or paused while clients write and read.

The sleeps only randomize the moment of a fault. No assertion depends on their length.
"""

import itertools
import signal
import time

import pytest

from harness.cluster import Workload
from harness.process import walinspect


def restart(node):
    node.kill()
    node.start()


def kill_leader(cluster, rng):
    restart(cluster.leader())


def kill_any_node(cluster, rng):
    restart(rng.choice(cluster.nodes))


def kill_all_nodes(cluster, rng):
    for node in cluster:
        node.process.kill()
    assert {node.wait() for node in cluster} == {-signal.SIGKILL}
    for node in cluster:
        node.start()


def kill_during_recovery(cluster, rng):
    node = rng.choice(cluster.nodes)
    restart(node)
    time.sleep(rng.uniform(0, 0.06))
    restart(node)


def pause_leader(cluster, rng):
    """Pauses the leader for longer than the election timeout."""
    process = cluster.leader().process
    process.send_signal(signal.SIGSTOP)
    time.sleep(rng.uniform(0.3, 1))
    process.send_signal(signal.SIGCONT)


FAULTS = [kill_leader, kill_all_nodes, kill_during_recovery, pause_leader, kill_any_node]


@pytest.mark.parametrize("repacks", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_history_stays_linearizable_and_no_acknowledged_write_is_lost(
    cluster, rounds, rng, repacks
):
    def read_values(node, name):
        keys = [f"{name}:{key}" for key in range(5)]
        return cluster.wait_until(lambda: node.try_call("MGET", *keys), f"{node} serves reads")

    if repacks:
        # A busy node does not repack the entries that an automatic snapshot will compact.
        cluster.arguments = "--snapshot-every", "off"
    cluster.start()
    values = {}
    for number, fault in zip(rounds(10, extended=30), itertools.cycle(FAULTS)):
        print(fault.__name__)
        name = f"round{number}"
        workload = Workload(name, cluster)
        cluster.wait_for_writes()
        time.sleep(rng.uniform(0, 0.3))
        if rng.randrange(3) == 0 and not repacks:
            rng.choice(cluster.nodes).try_call("RAFT", "SNAPSHOT")
        fault(cluster, rng)
        time.sleep(rng.uniform(0.05, 0.55))
        workload.stop_and_verify()
        cluster.wait_until_logs_match()
        values[name] = read_values(cluster[1], name)
        assert len(values[name]) == 5

    assert any(map(any, values.values())), "the workload uses other keys than this test reads"
    for node in cluster:
        assert {name: read_values(node, name) for name in values} == values, node
    cluster.stop_and_verify()
    for node in cluster if repacks else []:
        assert walinspect("stat", "--json", node.log).records[0]["repackedSegments"] > 0
