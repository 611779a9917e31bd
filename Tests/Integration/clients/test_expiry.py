"""Key expiry, stream retention, WATCH and conditional writes on a cluster.

test_redis_differential.py covers the replies of commands whose deadlines are far away or past.
"""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

HOUR = 3_600_000


def now():
    return time.time_ns() // 1_000_000


def ask(connection, *command):
    connection.send_command(*command)
    return connection.read_response()


def wait_for(node, expected, *command):
    """Polls with a read, which adds nothing to the log."""
    node.cluster.wait_until(lambda: node.try_call(*command) == expected, f"{command} is {expected}")


def ids(node, key="s"):
    return [int(id.split("-")[0]) for id, _ in node.call("XRANGE", key, "-", "+")]


def keys_expire_on_an_idle_cluster(cluster):
    node = cluster.follower()
    node.call("SET", "later", "v", "PX", HOUR)
    node.call("XADD", "stream", 1, "f", "v")
    deadline = now() + 300
    node.call("SET", "string", "v", "PXAT", deadline)
    node.call("PEXPIREAT", "stream", deadline + 50)
    for other in cluster:
        wait_for(other, ["later"], "KEYS", "*")
        assert now() >= deadline + 50
        assert other.call("DBSIZE") == 1
    before = cluster.converge()
    for other in cluster:
        assert (other.call("GET", "string"), other.call("TTL", "stream")) == (None, -2)
    assert cluster.converge() == before


def watch_detects_writes_through_another_node(cluster):
    with cluster[1].connection() as client:
        for command, is_change in [
            ("SET k 1", True),
            ("SET k 1", True),
            ("SET k 2 NX", False),
            ("SET other 1", False),
            ("EXPIRE k 3600", True),
            ("FLUSHALL", True),
            ("DEL k", False),
            ("XADD k 1 f v", True),
        ]:
            assert ask(client, "WATCH", "k") == "OK"
            cluster[2].call(*command.split())
            assert [ask(client, "MULTI"), ask(client, "SET", "result", command)] == ["OK", "QUEUED"]
            assert ask(client, "EXEC") == (None if is_change else ["OK"]), command
            assert (cluster[3].call("GET", "result") != command) == is_change


def watch_detects_expiry(cluster):
    with cluster.follower().connection() as client:
        # On a busy host, the key can expire before WATCH.
        for milliseconds in (200, 2000, 20_000):
            ask(client, "SET", "k", "v", "PX", milliseconds)
            ask(client, "WATCH", "k")
            if ask(client, "EXISTS", "k"):
                break
            ask(client, "UNWATCH")
        wait_for(cluster[1], 0, "EXISTS", "k")
        assert [ask(client, c) for c in ("MULTI", "DBSIZE", "EXEC")] == ["OK", "QUEUED", None]


def watch_serializes_increments_from_all_nodes(cluster):
    def increment(node):
        with node.connection() as client:
            successes = 0
            while successes < 20:
                ask(client, "WATCH", "n")
                value = int(ask(client, "GET", "n") or 0)
                ask(client, "MULTI")
                ask(client, "SET", "n", value + 1)
                successes += ask(client, "EXEC") is not None

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(increment, cluster))
    assert cluster[1].call("GET", "n") == "60"


def only_the_holder_renews_or_releases_a_lock(cluster):
    assert cluster[1].call("SET", "lock", "a", "IFEQ", "a") is None
    assert cluster[1].call("DELIFEQ", "lock", "a") == 0
    assert cluster[1].call("SET", "lock", "a", "NX", "PX", HOUR) == "OK"
    assert cluster[2].call("SET", "lock", "b", "IFEQ", "b", "PX", 1) is None
    assert cluster[2].call("SET", "lock", "b", "IFEQ", "b", "GET") == "a"
    assert cluster[2].call("DELIFEQ", "lock", "b") == 0
    assert cluster[3].call("SET", "lock", "a", "IFEQ", "a", "PX", 3 * HOUR) == "OK"
    assert cluster[1].call("PTTL", "lock") > 2 * HOUR
    with pytest.raises(redis.ResponseError, match="syntax error"):
        cluster[1].call("SET", "lock", "a", "IFEQ", "a", "NX")
    assert cluster[2].call("DELIFEQ", "lock", "a") == 1
    cluster[1].call("XADD", "lock", 1, "f", "v")
    for command in ("DELIFEQ lock a", "SET lock b IFEQ a"):
        with pytest.raises(redis.ResponseError, match="^WRONGTYPE"):
            cluster[3].call(*command.split())


def each_retention_limit_trims_existing_and_new_records(cluster):
    # A record counts as 10 bytes.
    for limit, before, after in [
        ("MAXLEN 3", [3, 4, 5], [4, 5, 6]),
        ("MINID 4", [4, 5], [4, 5, 6]),
        ("MAXBYTES 29", [4, 5], [5, 6]),
        ("MAXLEN 1 MAXBYTES 1000", [5], [6]),
    ]:
        cluster[1].call("DEL", "s")
        for number in range(1, 6):
            cluster[1].call("XADD", "s", number, "f", "v")
        assert cluster[2].call("XRETENTION", "SET", "s", *limit.split()) == "OK"
        assert ids(cluster[3]) == before, limit
        cluster[1].call("XADD", "s", 6, "f", "v")
        assert ids(cluster[3]) == after, limit
    cluster[2].call("XRETENTION", "RESET", "s")
    cluster[1].call("XADD", "s", 7, "f", "v")
    assert ids(cluster[3]) == [6, 7]


def old_records_are_trimmed_on_an_idle_cluster(cluster):
    cluster[1].call("XRETENTION", "SET", "s", "MKSTREAM", "MAXAGE", 60)
    start = now()
    for age in (2 * HOUR, 60_000 - 200, 60_000 - 400, 0):
        cluster[2].call("XADD", "s", start - age, "f", "v")
    wait_for(cluster[3], 1, "XLEN", "s")
    assert now() >= start + 400
    assert ids(cluster[1]) == [start]


def default_retention_applies_to_streams_without_a_policy(cluster):
    cluster[1].call("XRETENTION", "SET", "own", "MKSTREAM", "MAXLEN", 3)
    cluster[1].call("XADD", "old", 1, "f", "v")
    cluster[2].call("XRETENTION", "SETDEFAULT", "MAXLEN", 1)
    for number in range(2, 6):
        for key in ("own", "old", "new"):
            cluster[3].call("XADD", key, number, "f", "v")
    assert [ids(cluster[1], key) for key in ("own", "old", "new")] == [[3, 4, 5], [5], [5]]
    cluster[2].call("XRETENTION", "RESET", "own")
    assert ids(cluster[1], "own") == [5]
    cluster[2].call("XRETENTION", "SETDEFAULT")
    cluster[3].call("XADD", "new", 6, "f", "v")
    assert ids(cluster[1], "new") == [5, 6]


@pytest.mark.parametrize(
    "scenario",
    [
        keys_expire_on_an_idle_cluster,
        watch_detects_writes_through_another_node,
        watch_detects_expiry,
        watch_serializes_increments_from_all_nodes,
        only_the_holder_renews_or_releases_a_lock,
        each_retention_limit_trims_existing_and_new_records,
        old_records_are_trimmed_on_an_idle_cluster,
        default_retention_applies_to_streams_without_a_policy,
    ],
)
def test_across_nodes(cluster, scenario):
    def check():
        cluster[1].call("FLUSHALL")
        cluster[1].call("XRETENTION", "SETDEFAULT")
        scenario(cluster)

    cluster.start().retry_on_election(check)
    cluster.stop_and_verify()


def test_deadlines_survive_failover_and_restart(cluster):
    def prepare(key):
        node = cluster.leader()
        node.call("SET", "later", "v", "PXAT", far)
        node.call("XRETENTION", "SET", "s", "MKSTREAM", "MAXAGE", 1)
        node.call("XADD", "s", "*", "f", "v")
        node.call("SET", key, "v", "PX", 1000)

    def check():
        for node in cluster.running:
            wait_for(node, 2, "DBSIZE")
            wait_for(node, 0, "XLEN", "s")
            wait_for(node, far, "PEXPIRETIME", "later")

    far = now() + HOUR
    cluster.start().retry_on_election(lambda: prepare("before failover"))
    cluster.leader().kill()
    check()
    cluster.retry_on_election(lambda: prepare("before restart"))
    cluster.converge()
    for node in cluster.running:
        node.call("RAFT", "SNAPSHOT")
    for node in cluster.running:
        node.kill()
    for node in cluster:
        node.start()
    check()
    cluster.stop_and_verify()
