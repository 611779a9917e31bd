"""The default timeouts adapt to slow networks and disks, and options can set them."""

import signal
import time
from pathlib import Path

import pytest

from harness.cluster import Node, Workload
from harness.process import Exit

ROUND_TRIP, SYNC = 0.4, 2
TIMEOUT_METRIC = "raftlog_election_timeout_seconds"


def leadership(cluster):
    """The term and the leader according to each running node."""
    return [(status["term"], status["leader"]) for status in map(Node.status, cluster.running)]


def wait_for_service(cluster):
    for node in cluster.running:
        cluster.wait_until(lambda n=node: n.try_call("SET", "probe", 1), f"{node} accepts a write")


def assert_stable_service(cluster, seconds):
    """Writes and reads on every node for some time. No request may fail, and no term may begin."""
    before, end = leadership(cluster), time.monotonic() + seconds
    while time.monotonic() < end:
        for writer, reader in zip(cluster.running, cluster.running[1:] + cluster.running):
            value = writer.call("INCR", "counter")
            assert reader.call("GET", "counter") == str(value)
    assert leadership(cluster) == before


def assert_failover(cluster):
    leader = cluster.leader()
    value = leader.call("INCR", "counter")
    leader.kill()
    wait_for_service(cluster)
    assert [node.call("GET", "counter") for node in cluster.running] == [str(value)] * 2
    return leader


@pytest.mark.extended
@pytest.mark.needs("openssl")
@pytest.mark.parametrize("tls", [False, True], ids=["plaintext", "tls"])
def test_distant_nodes_bootstrap_serve_and_fail_over(network, tls):
    network.create().set_round_trip(ROUND_TRIP)
    if tls:
        network.use_tls()
    wait_for_service(network.start())
    assert_stable_service(network, seconds=8)
    assert_failover(network).start()
    wait_for_service(network)
    assert_stable_service(network, seconds=1)
    network.stop_and_verify()


@pytest.mark.extended
def test_timeout_follows_a_sudden_rise_and_fall_of_the_delay(network):
    def timeouts():
        return [node.metric(TIMEOUT_METRIC) for node in network]

    workload = Workload("clients", network.start(), "--pause", "20ms")
    network.wait_for_writes()
    network.set_round_trip(ROUND_TRIP)
    wait_for_service(network)
    network.wait_until(lambda: min(timeouts()) > ROUND_TRIP, "the timeouts rise")
    wait_for_service(network)
    assert_stable_service(network, seconds=5)

    raised = min(timeouts())
    network.set_round_trip(0)
    wait_for_service(network)
    network.wait_until(lambda: max(timeouts()) < raised / 2, "the timeouts fall")
    workload.stop_and_verify()


@pytest.mark.extended
def test_leader_stays_when_all_disks_become_slow(network):
    def slow_down():
        wait_for_service(network)
        try:
            for node in network:
                node.disk.delay(SYNC)
            assert_stable_service(network, seconds=10)
        finally:
            for node in network:
                node.disk.delay(0)

    # Slow disks do not raise the election timeout, so a busy host can still cause an election.
    network.start().retry_on_election(slow_down)


@pytest.mark.extended
def test_slow_disks_elect_a_new_leader(network):
    wait_for_service(network.start())
    for node in network:
        node.disk.delay(SYNC)
    wait_for_service(network)
    term = network.leader().status()["term"]
    assert_failover(network)
    # Each election syncs several times, so repeated elections would cause a long outage.
    assert network.leader().status()["term"] <= term + 3


@pytest.mark.extended
@pytest.mark.parametrize("sync", [SYNC, 3600], ids=["slow", "hung"])
def test_leader_with_the_only_slow_disk_yields_to_a_faster_peer(network, sync):
    workload = Workload("clients", network.start(), "--pause", "20ms")
    network.wait_for_writes()
    slow = network.leader()
    slow.disk.delay(sync)
    network.wait_until(lambda: network.current_leader() not in (None, slow), "another node leads")
    network.wait_for_writes(100)
    assert network.leader() is not slow
    slow.disk.delay(0)
    workload.stop_and_verify()


def test_election_timeout_option_delays_failover_from_a_silent_leader(cluster):
    wait_for_service(cluster.start("--election-timeout", "1s", "--heartbeat-interval", "20ms"))
    assert all(node.metric(TIMEOUT_METRIC) >= 1 for node in cluster)
    leader = cluster.leader()
    # A quorum hears from the leader after this time, and then waits for a whole timeout.
    start = time.monotonic()
    leader.call("SET", "key", 1)
    leader.process.send_signal(signal.SIGSTOP)
    others = [node for node in cluster if node is not leader]
    cluster.wait_until(lambda: any(n.status().get("role") == "leader" for n in others), "a leader")
    assert time.monotonic() - start >= 1
    leader.kill()


def test_heartbeat_interval_option_limits_idle_traffic(network):
    def packets_sent(node):
        lines = Path(f"/proc/{node.process.pid}/net/dev").read_text().splitlines()
        return next(int(line.split()[10]) for line in lines if "peers:" in line)

    wait_for_service(network.start("--election-timeout", "1s", "--heartbeat-interval", "300ms"))
    leader = network.leader()
    # Readiness probes dominate the number of packets, so look for the pauses between heartbeats.
    pauses, deadline = 0, time.monotonic() + 30
    while pauses < 3:
        assert time.monotonic() < deadline, "the leader sends as often as without the option"
        before, end = packets_sent(leader), time.monotonic() + 0.23
        while packets_sent(leader) == before and time.monotonic() < end:
            time.sleep(0.002)
        pauses += packets_sent(leader) == before


@pytest.mark.parametrize(
    "arguments",
    [
        "--election-timeout soon",
        "--election-timeout 500",
        "--election-timeout 0ms",
        "--heartbeat-interval 0ms",
        "--heartbeat-interval 1s --election-timeout 1s",
    ],
)
def test_invalid_timing_is_rejected_with_the_option_and_its_value(cluster, arguments):
    node = Node(cluster, 1)
    node.start(*arguments.split(), peers=[node])
    assert node.wait() == Exit.USAGE
    assert "Unknown option" not in node.stderr
    for word in arguments.split():
        assert word.removeprefix("--") in node.stderr
    assert not node.log.path.exists()
