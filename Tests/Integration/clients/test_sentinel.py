"""Discovery and failover through the Redis Sentinel protocol."""

import asyncio
import contextlib
import functools

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness import resp
from harness.certificates import Authority
from harness.cluster import HOST
from harness.process import TIMEOUT, Exit, raftlog, spawn, wait_until

# The retries of redis-py itself may go to the same address. Only a new command asks the sentinels.
NO_RETRY = (NoBackoff(), 0)


def eventually(command):
    """Repeats a command until it succeeds, and returns its reply."""

    def attempt():
        with contextlib.suppress(redis.RedisError):
            return [command()]

    return wait_until(attempt, "the command succeeds")[0]


def endpoint(node):
    return node.host, node.client_port


def master_of(node, name="raftlog"):
    address = node.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
    return address and (address[0], int(address[1]))


@pytest.mark.parametrize("protocol", [2, 3])
def test_every_node_describes_the_cluster(cluster, protocol):
    def check():
        leader = cluster.leader()
        for node in cluster:
            with redis.Redis(*endpoint(node), protocol=protocol) as client:
                master = client.sentinel_masters()["raftlog"]
                assert (master["ip"], master["port"]) == endpoint(leader) == master_of(node)
                assert master["is_master"] and not master["is_sdown"]
                counts = master["num-slaves"], master["num-other-sentinels"], master["quorum"]
                assert counts == (2, 2, 2)
                assert client.sentinel_master("raftlog")["runid"] == master["runid"]
                assert master["runid"] == leader.call("SENTINEL", "MYID")
                for peers, without in [
                    (client.sentinel_slaves("raftlog"), leader),
                    (client.sentinel_sentinels("raftlog"), node),
                ]:
                    expected = [endpoint(other) for other in cluster if other is not without]
                    assert [(peer["ip"], peer["port"]) for peer in peers] == expected
                assert client.role()[0] == b"master"
            assert node.call("SENTINEL", "CKQUORUM", "raftlog").startswith("OK")
        assert len(leader.call("ROLE")[2]) == 2

    cluster.start()
    # A follower learns the address of another follower only from a handshake.
    cluster.wait_until(
        lambda: all(len(node.call("SENTINEL", "SENTINELS", "raftlog")) == 2 for node in cluster),
        "all nodes know each other",
    )
    cluster.retry_on_election(check)


def test_redis_py_survives_the_loss_of_each_master(cluster):
    sentinel = redis.Sentinel(map(endpoint, cluster.start()))
    client = sentinel.master_for("raftlog", retry=Retry(*NO_RETRY))
    for value in (b"1", b"2", b"3"):
        eventually(functools.partial(client.set, "key", value))
        address = client.connection_pool.master_address
        victim = next(node for node in cluster if endpoint(node) == address)
        victim.kill()
        assert eventually(lambda: client.get("key")) == value
        assert client.connection_pool.master_address != address
        victim.start()
        cluster.wait_until_ready()


def test_asyncio_client_fails_over_with_tls_and_a_password(cluster):
    Authority("ca").issue("node")
    options = {"ssl": True, "ssl_ca_certs": "ca.pem", "password": "secret"}
    cluster.client_options = options
    tls = "--tls-cert node.pem --tls-key node.key --tls-ca ca.pem".split()
    cluster.start(*tls, "--requirepass", "secret", "--admin-password", "other")

    sentinel = redis.asyncio.Sentinel(map(endpoint, cluster), sentinel_kwargs=options)
    client = sentinel.master_for("raftlog", retry=redis.asyncio.retry.Retry(*NO_RETRY), **options)
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        eventually(lambda: loop.run_until_complete(client.set("key", "value")))
        address = client.connection_pool.master_address
        next(node for node in cluster if endpoint(node) == address).kill()
        assert eventually(lambda: loop.run_until_complete(client.get("key"))) == b"value"
        for connection in (client, *sentinel.sentinels):
            loop.run_until_complete(connection.aclose())
    with redis.Redis(*endpoint(cluster.running[0]), **{**options, "password": None}) as client:
        with pytest.raises(redis.AuthenticationError):
            client.sentinel_masters()


@pytest.mark.parametrize("protocol", [2, 3])
def test_subscribers_learn_the_new_master(cluster, protocol):
    old = cluster.start().leader()
    survivor = next(node for node in cluster if node is not old)
    client = redis.Redis(*endpoint(survivor), protocol=protocol, decode_responses=True)
    with client, client.pubsub() as events:
        events.subscribe("+switch-master", "+sdown")
        events.psubscribe("*-master")
        assert [events.get_message(timeout=TIMEOUT)["data"] for _ in range(3)] == [1, 2, 3]
        known = master_of(survivor)
        old.kill()
        # Replay the events as a client does. Each one must start from the previous master.
        while known != (master := master_of(survivor)) or master == endpoint(old):
            direct, matched = (events.get_message(timeout=TIMEOUT) for _ in range(2))
            assert (direct["type"], matched["type"]) == ("message", "pmessage")
            assert direct["channel"] == matched["channel"] == "+switch-master"
            assert direct["data"] == matched["data"]
            name, _, old_port, host, port = direct["data"].split(" ")
            assert name == "raftlog" and old_port != port
            known = (host, int(port))


def test_patterns_receive_only_the_events_that_they_match(cluster):
    old = cluster.start().leader()
    survivor = next(node for node in cluster if node is not old)
    client = redis.Redis(*endpoint(survivor), decode_responses=True)
    with client, client.pubsub() as events:
        events.psubscribe("switch-master", "[-+]sdown", "[-+]sl?ve")
        assert [events.get_message(timeout=TIMEOUT)["data"] for _ in range(3)] == [1, 2, 3]
        cluster.wait_until(lambda: master_of(survivor), "the survivor knows the master")
        old.kill()
        replica = f"slave {old.client_address} {old.host} {old.client_port} @ raftlog "
        while True:
            event = events.get_message(timeout=TIMEOUT)
            assert (event["pattern"], event["channel"]) == ("[-+]sl?ve", "+slave")
            if event["data"].startswith(replica):
                break
        host, port = event["data"].removeprefix(replica).split(" ")
        assert (host, int(port)) in map(endpoint, cluster.running)


def test_stopping_leader_closes_connections_only_after_the_transfer(cluster):
    # The transfer is abandoned after an election timeout, which must suffice on a busy host.
    old = cluster.start("--election-timeout", "1s").leader()
    cluster.converge()
    term = old.status()["term"]
    with resp.Connection(old.client_port) as idle:
        assert idle.call(b"PING") == b"+PONG\r\n"
        old.process.terminate()
        assert idle.read_until_closed() == b""
        assert max(node.status()["term"] for node in cluster if node is not old) > term
    assert old.wait() == Exit.OK


def test_no_node_names_a_leader_that_has_crashed(cluster):
    old = cluster.start("--election-timeout", "1s", "--leader-timeout", "20s").leader()
    cluster.converge()
    old.kill()
    masters = {master_of(node) for node in cluster.running}
    assert masters <= set(map(endpoint, cluster.running))


def test_node_without_a_quorum_names_no_master(cluster):
    survivor = cluster.start("--leader-timeout", "100ms").leader()
    for node in cluster:
        if node is not survivor:
            node.kill()
    cluster.wait_until(lambda: master_of(survivor) is None, "the leader steps down")
    assert survivor.call("SENTINEL", "MASTERS") == []
    with pytest.raises(redis.ResponseError, match="NOQUORUM"):
        survivor.call("SENTINEL", "CKQUORUM", "raftlog")
    with pytest.raises(redis.exceptions.ClusterDownError):
        survivor.call("SENTINEL", "MASTER", "raftlog")


def test_node_without_an_advertised_address_names_the_one_that_the_client_used(cluster):
    (node,) = cluster.nodes = cluster.create_nodes(1)
    node.process = spawn(
        *f"raftlog serve --data data --client 0.0.0.0:{node.client_port} --insecure".split(),
        *f"--metrics {HOST}:{node.admin_port} --sentinel-name orders".split(),
    )
    cluster.wait_until_ready()
    assert master_of(node, "orders") == endpoint(node)
    assert master_of(node, "raftlog") is None
    assert node.call("SENTINEL", "REPLICAS", "orders") == []


def test_malformed_requests_get_errors_and_subscribe_to_nothing(cluster):
    many = b" ".join(b"+%d" % number for number in range(33))
    with resp.Connection(cluster.start(size=1)[1].client_port) as client:
        for request, reply in [
            (b"SENTINEL MASTER other", b"-ERR No such master with that name"),
            (b"SENTINEL MASTER", b"-ERR wrong number of arguments for 'sentinel|master'"),
            (b"SENTINEL FAILOVER raftlog", b"-ERR unknown subcommand 'FAILOVER'"),
            (b"SENTINEL HELP", b"*8\r\n+SENTINEL CKQUORUM"),
            (b"SUBSCRIBE +switch-master news", b"-ERR pub/sub is supported only for Sentinel"),
            (b"PSUBSCRIBE news.*", b"-ERR pub/sub is supported only for Sentinel"),
            (b"PSUBSCRIBE " + b"*" * 65, b"-ERR pub/sub is supported only for Sentinel"),
            (b"PSUBSCRIBE " + many, b"-ERR too many subscriptions"),
            (b"SUBSCRIBE " + many, b"-ERR too many subscriptions"),
            (b"UNSUBSCRIBE", b"*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n"),
            (b"SUBSCRIBE +sdown", b"*3\r\n$9\r\nsubscribe\r\n$6\r\n+sdown\r\n:1\r\n"),
            (b"PING", b"*2\r\n$4\r\npong\r\n$0\r\n\r\n"),
            (b"GET key", b"-ERR Can't execute 'get'"),
            (b"UNSUBSCRIBE", b"*3\r\n$11\r\nunsubscribe\r\n$6\r\n+sdown\r\n:0\r\n"),
            (b"GET key", b"$-1\r\n"),
        ]:
            assert client.call(*request.split()).startswith(reply), request


def test_service_name_with_a_space_is_rejected():
    result = raftlog("serve", "--data", "data", "--sentinel-name", "a b", status=Exit.USAGE)
    assert "sentinel-name: invalid name 'a b'" in result.stderr
