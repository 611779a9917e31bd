"""Checks compatibility with redis-py.

Each call to `node()` in a scenario returns a client for the next node, in round-robin order.
"""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.cluster import HOST
from harness.process import TIMEOUT


def string_commands(node):
    assert node().set("k", "1") is True
    assert node().set("k", "2", nx=True) is None
    assert node().set("k", "2", get=True) == "1"
    assert node().get("k") == "2"
    assert node().incr("n", 5) == 5
    assert node().decr("n") == 4
    assert node().mset({"a": "1", "b": "2"}) is True
    assert node().mget("a", "b", "c") == ["1", "2", None]
    assert node().append("a", "23") == 3
    assert node().strlen("a") == 3
    assert node().exists("a", "b", "c") == 2
    assert node().delete("a", "b", "c") == 2
    assert node().set("k", "v", ex=3600) is True
    assert node().persist("k") is True
    assert sorted(node().scan_iter(count=1)) == ["k", "n"]


def transactions(node):
    assert node().pipeline().set("p", 1).incr("p").get("p").execute() == [True, 2, "2"]
    with pytest.raises(redis.ResponseError, match="integer"):
        node().pipeline().set("t", "text").incr("t").set("after", 1).execute()
    assert node().get("after") == "1", "a failed command must not abort its transaction"


def pipelines(node):
    pipeline = node().pipeline(transaction=False)
    for _ in range(1000):
        pipeline.incr("n").get("n")
    assert pipeline.execute() == [reply for n in range(1, 1001) for reply in (n, str(n))]


def stream_commands(node):
    first = node().xadd("s", {"f": "1"})
    second = node().xadd("s", {"f": "2", "g": "3"})
    entries = [(first, {"f": "1"}), (second, {"f": "2", "g": "3"})]
    assert first < second
    assert node().xlen("s") == 2
    assert node().xrange("s") == entries
    assert node().xrevrange("s", count=1) == entries[1:]
    assert node().xread({"s": first}) == [["s", entries[1:]]]
    assert node().xread({"s": second}, block=10) == []


def stream_tailing_and_trimming(node):
    def tail(client, last):
        values = []
        while len(values) < 100:
            for _, entries in client.xread({"s": last}, block=0):
                values += [fields["n"] for _, fields in entries]
                last = entries[-1][0]
        return values

    start = node().xadd("s", {"n": "before the reader starts"})
    with ThreadPoolExecutor() as pool, node().client() as reader:
        received = pool.submit(tail, reader, start)
        for n in range(100):
            node().xadd("s", {"n": n}, maxlen=1000)
        assert received.result() == [str(n) for n in range(100)]
    assert node().xtrim("s", maxlen=10, approximate=False) == 91
    assert node().xlen("s") == 10


def server_commands(node):
    assert node().ping() is True
    assert node().echo("x") == "x"
    assert node().info()["role"] == "master"
    assert node().config_get("appendonly") == {"appendonly": "yes"}
    client = node()
    assert client.client_setname("tests")
    assert client.client_getname() == "tests"
    assert "tests" in [entry["name"] for entry in client.client_list()]
    client.set("k", "v")
    assert client.wait(1, 1000) >= 1
    assert node().dbsize() == 1
    assert node().flushall() is True
    assert node().dbsize() == 0


def scripts(node):
    lock = node().lock("lock", timeout=3600)
    assert lock.acquire()
    for action in (
        lock.release,
        lambda: node().eval("return 1", 0),
        lambda: node().script_load("return 1"),
    ):
        with pytest.raises(redis.ResponseError, match="unknown command.*DELIFEQ.*SET IFEQ"):
            action()


def connect(node, options):
    return redis.Redis(
        HOST,
        node.client_port,
        # By default redis-py resends a command after a disconnect, so INCR could apply twice.
        retry=Retry(NoBackoff(), 0),
        single_connection_client=True,
        decode_responses=True,
        socket_timeout=TIMEOUT,
        **options,
    )


@pytest.mark.parametrize(
    "options",
    [
        pytest.param({}, id="defaults"),
        pytest.param({"protocol": 2}, id="resp2"),
        pytest.param({"client_name": "named"}, id="named", marks=pytest.mark.extended),
    ],
)
@pytest.mark.parametrize(
    "scenario",
    [
        string_commands,
        transactions,
        pipelines,
        stream_commands,
        stream_tailing_and_trimming,
        server_commands,
        scripts,
    ],
)
def test_redis_py_works_across_nodes(cluster, scenario, options):
    def check():
        cluster.follower().call("FLUSHALL")
        with contextlib.ExitStack() as stack:
            clients = itertools.cycle([stack.enter_context(connect(n, options)) for n in cluster])
            scenario(lambda: next(clients))

    cluster.start().retry_on_election(check)
    cluster.stop_and_verify()
