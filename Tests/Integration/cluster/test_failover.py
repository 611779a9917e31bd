"""Failover time with the default timeouts. `--rounds` sets the number of kills."""

import statistics
import time

import pytest


@pytest.mark.benchmark
def test_writes_resume_within_a_second_after_leader_is_killed(cluster, rounds, capsys):
    def write(node):
        cluster.wait_until(lambda: node.try_call("SET", "key", "value") == "OK", f"{node} writes")

    def rejoin(node):
        node.start()
        cluster.wait_until(
            lambda: (
                node.try_call("RAFT", "LEADER") == cluster.leader().id
                and node.try_call("GET", "key") == "value"
            ),
            f"{node} has rejoined",
        )

    for node in cluster.start():
        write(node)
    times = []
    for _ in rounds(20, extended=20):
        leader = cluster.leader()
        start = time.monotonic()
        leader.kill()
        for node in cluster.running:
            write(node)
        times.append(round((time.monotonic() - start) * 1000))
        rejoin(leader)

    median = statistics.median_low(times)
    with capsys.disabled():
        print(f"\nfailover times in ms: {times}\nmedian {median} ms, maximum {max(times)} ms")
    assert median < 500
    assert max(times) < 1000
