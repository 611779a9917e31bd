"""Failover time with the default timeouts. `--rounds` sets the number of kills."""

import signal
import statistics
import time

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness import resp
from harness.process import wait_until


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


@pytest.mark.benchmark
def test_sentinel_client_pauses_no_longer_after_sigterm_than_after_sigkill(cluster, rounds, capsys):
    def pause(number):
        """Returns the time from the signal to the first write through another node, in ms."""
        leader = cluster.leader()
        sentinel = redis.Sentinel([(node.host, node.client_port) for node in cluster])
        client = sentinel.master_for("raftlog", retry=Retry(NoBackoff(), 0))

        def write():
            try:
                client.set("key", "value")
            except redis.RedisError:
                return None
            return client.connection_pool.master_address[1]

        # An idle connection, as in a pool, delays the exit of a stopping node.
        with client, resp.Connection(leader.client_port):
            cluster.wait_until(lambda: write() == leader.client_port, "the client writes")
            start = time.monotonic()
            leader.process.send_signal(number)
            wait_until(lambda: write() not in (None, leader.client_port), "it resumes", interval=0)
            elapsed = time.monotonic() - start
        leader.wait()
        leader.start()
        cluster.wait_until_ready()
        return round(elapsed * 1000)

    cluster.start()
    pauses = [(pause(signal.SIGTERM), pause(signal.SIGKILL)) for _ in rounds(10, extended=10)]
    stopped, killed = zip(*pauses)
    with capsys.disabled():
        print(f"\npauses in ms after SIGTERM: {stopped}\nafter SIGKILL: {killed}")
    assert statistics.median(stopped) <= statistics.median(killed)
    assert max(stopped) <= max(killed)
