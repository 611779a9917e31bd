"""Compatibility with redis-cli and redis-benchmark."""

import pytest

from harness.process import run


def redis_cli(node, *arguments, **options):
    return run("redis-cli", "-p", node.client_port, *arguments, **options).lines


@pytest.mark.needs("redis-cli")
def test_redis_cli_runs_commands_on_leader_and_follower(cluster):
    def check():
        leader, follower = cluster.leader(), cluster.follower()
        leader.call("FLUSHALL")
        assert redis_cli(leader, "SET", "greeting", "hello") == ["OK"]
        assert redis_cli(follower, "GET", "greeting") == ["hello"]
        assert redis_cli(follower, "INCR", "counter") == ["1"]
        assert redis_cli(leader, "-3", "GET", "counter") == ["1"]  # RESP3
        assert redis_cli(follower, "XADD", "stream", "5-1", "field", "value") == ["5-1"]
        assert redis_cli(follower, "RAFT", "LEADER") == [str(leader.id)]
        assert redis_cli(follower, input='set typed "a b"\nget typed\nquit\n') == ["OK", "a b"]

    cluster.start().retry_on_election(check)
    cluster.stop_and_verify()


@pytest.mark.needs("redis-benchmark")
@pytest.mark.parametrize("depth", [1, 16], ids=["sequential", "pipelined"])
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_redis_benchmark_completes(cluster, scale, role, depth):
    load = ["-t", "set,get,incr,mset", "-n", scale(2_000, extended=20_000), "-c", 64, "-P", depth]

    def check():
        node = cluster.leader() if role == "leader" else cluster.follower()
        result = run("redis-benchmark", "-q", "-p", node.client_port, *load)
        assert result.stdout.count("requests per second") == 4

    cluster.start().retry_on_election(check)
    cluster.stop_and_verify()
