"""Nodes stay within the memory that their process may use."""

import contextlib
import resource
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from harness.cluster import Node
from harness.process import process_status
from harness.resp import Connection, encode

pytestmark = pytest.mark.linux

MIB = 1 << 20
OOM = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n"
DATA_LIMIT = (resource.RLIMIT_DATA, 288 * MIB)
ADDRESS_SPACE_LIMIT = (resource.RLIMIT_AS, 416 * MIB)
# Both limits leave 96 MiB for the keyspace, its copies and the clients.
MAXMEMORY = 32 * MIB


def start_node(node, limit=DATA_LIMIT):
    kind, size = limit
    node.start(preexec_fn=lambda: resource.setrlimit(kind, (size, size)))


def start(cluster, limit=DATA_LIMIT, size=3):
    cluster.nodes = [Node(cluster, id) for id in range(1, size + 1)]
    for node in cluster:
        start_node(node, limit)
    cluster.wait_until_ready()


def pipeline(node, commands):
    with Connection(node.client_port) as client:
        client.send(b"".join(encode(*command) for command in commands))
        return [client.read_reply() for _ in commands]


def fill(node, command, count):
    while OOM not in pipeline(node, [command] * count):
        pass


def restart(cluster, limit=DATA_LIMIT):
    for node in cluster:
        node.kill()
        start_node(node, limit)
    cluster.wait_until_ready()
    cluster.converge()


@pytest.mark.parametrize(
    "limit",
    [
        pytest.param(DATA_LIMIT, id="data"),
        pytest.param(ADDRESS_SPACE_LIMIT, id="address_space", marks=pytest.mark.extended),
    ],
)
def test_full_cluster_rejects_growth_restarts_and_accepts_deletions(cluster, limit):
    start(cluster, limit)
    assert cluster[1].call("CONFIG", "GET", "maxmemory") == ["maxmemory", str(MAXMEMORY)]
    command = (b"APPEND", b"events", bytes(32 << 10))
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda node: fill(node, command, 20), cluster.nodes * 2))
    cluster[1].call("RAFT", "SNAPSHOT")
    restart(cluster, limit)
    for node in cluster:
        with pytest.raises(redis.OutOfMemoryError):
            node.call("SET", "key", "value")
        assert node.metric("raftlog_memory_limit_bytes") == MAXMEMORY
        assert MAXMEMORY < node.metric("raftlog_memory_used_bytes") < MAXMEMORY * 1.2

    def delete_and_write():
        cluster[1].call("DEL", "events")
        assert cluster[2].call("SET", "key", "value") == "OK"

    cluster.retry_on_election(delete_and_write)
    cluster.stop_and_verify()


@pytest.mark.parametrize("value_bytes", [MIB - 1000, 3 * MIB])
def test_session_replies_do_not_keep_copies_of_a_value(cluster, value_bytes):
    start(cluster, size=1)
    cluster[1].call("SET", "value", bytes(value_bytes))
    commands = []
    for session in pipeline(cluster[1], [(b"RAFT", b"SESSION")] * 300):
        prefix = (b"RAFT", b"SESSION", session[1:-2], b"1")
        commands += [(*prefix, b"SET", b"value", b"x", b"NX", b"GET"), (b"APPEND", b"value", b"y")]
    assert pipeline(cluster[1], commands)[-1] == b":%d\r\n" % (value_bytes + 300)
    restart(cluster)
    assert pipeline(cluster[1], commands[:1])[0].startswith(b"-REPLYDROPPED ")
    cluster.stop()


@pytest.mark.parametrize(
    "requests",
    [
        b"GET large\r\n" * 50,
        b"MGET large large large large\r\n" * 10,
        b"APPEND large x\r\nGET large\r\n" * 10,
        b"APPEND large x\r\nGET large\r\nGET large\r\nGET large\r\n",
        b"XREAD BLOCK 0 STREAMS stream 0\r\n" * 10,
    ],
    ids=["get", "mget", "append_get", "deferred", "blocked"],
)
def test_many_clients_that_do_not_read_cannot_exhaust_memory(cluster, requests):
    start(cluster, size=1)
    node = cluster[1]
    node.call("SET", "large", bytes(3 * MIB))
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Connection(node.client_port)) for _ in range(150)]
        for client in clients:
            client.try_send(requests)
        if b"BLOCK" in requests:
            cluster.wait_until(
                lambda: "blocked_clients:150" in node.call("INFO"), "all readers are blocked"
            )
            node.call("XADD", "stream", "*", "field", bytes(3 * MIB))
        for _ in range(20):
            assert node.call("SET", "key", "value") == "OK"
    cluster.wait_until(lambda: node.try_call("GET", "large"), "large reads work again")
    cluster.stop()


def test_idle_connections_cannot_exhaust_memory(cluster):
    def resident_kib():
        return int(process_status(node.process.pid)["VmRSS"].split()[0])

    start(cluster, size=1)
    node = cluster[1]
    limit = int(node.call("CONFIG", "GET", "maxclients")[1])
    assert 1000 <= limit < 5000
    with contextlib.ExitStack() as stack:
        before = resident_kib()
        for _ in range(500):
            client = stack.enter_context(Connection(node.client_port))
            assert client.call(b"EXISTS", b"k" * 200_000) == b":0\r\n"
        assert resident_kib() - before < 500 * 20


def test_pending_records_can_be_claimed_after_they_have_used_the_reserve(cluster):
    node = cluster.start("--maxmemory", "1MiB", size=1)[1]
    pipeline(node, [b"XADD s * f v".split()] * 20_000)
    node.call("XGROUP", "CREATE", "s", "g", 0)
    read = "XREADGROUP GROUP g dead STREAMS s".split()
    node.call(*read, ">")
    with pytest.raises(redis.OutOfMemoryError):
        node.call(*read, ">")
    assert node.call(*read, 0)
    ids = node.call(*"XAUTOCLAIM s g new 0 0 COUNT 20000 JUSTID".split())[1]
    node.call("XACK", "s", "g", *ids)
    assert node.call(*read, ">")


@pytest.mark.parametrize(
    "requests",
    [b"XRANGE s - + COUNT 127\r\n" * 150, b"XRANGE s - + COUNT 1\r\n" * 1024],
    ids=["short", "tiny"],
)
def test_many_small_replies_count_like_a_large_one(cluster, requests):
    start(cluster, size=1)
    node = cluster[1]
    pipeline(node, [b"XADD s * f v".split()] * 200)
    with contextlib.ExitStack() as stack:
        for client in [stack.enter_context(Connection(node.client_port)) for _ in range(700)]:
            client.try_send(requests)
        for _ in range(5):
            cluster.wait_until(lambda: node.try_call("SET", "key", "value"), "a write succeeds")
    cluster.stop()


def test_appends_leave_memory_for_the_copies_of_snapshots_and_comparisons(cluster):
    start(cluster, size=1)
    node = cluster[1]
    keys = [b"%d" % number for number in range(30)]
    pipeline(node, [(b"SET", key, bytes(MIB)) for key in keys])
    commands = [[(b"RAFT", b"SNAPSHOT")], [(b"RAFT", b"VERIFY")]]
    commands.append([(b"APPEND", key, b"x") for key in keys])
    with ThreadPoolExecutor(3) as pool:
        replies = list(pool.map(lambda c: [pipeline(node, c) for _ in range(5)], commands))
    assert OOM in replies[-1][-1]
    cluster.stop()


def test_unread_replies_do_not_keep_deleted_streams(cluster):
    start(cluster, size=1)
    node = cluster[1]
    reads = b"SET key value\r\n" + b"XRANGE stream - + COUNT 4\r\n" * 30
    with contextlib.ExitStack() as stack:
        for round in range(10):
            for _ in range(28):
                node.call("XADD", "stream", "*", "field", bytes(MIB))
            if round == 0:
                # The stream exceeds the memory for clients, but these replies do not.
                read = (b"XRANGE", b"stream", b"-", b"+", b"COUNT", b"1")
                replies = pipeline(node, [(b"SET", b"key", b"value")] + [read] * 7)
                assert all(len(reply) > MIB for reply in replies[1:])
            client = stack.enter_context(Connection(node.client_port))
            client.send(reads)
            assert client.read_reply() == b"+OK\r\n"
            node.call("DEL", "stream")
    cluster.stop()


@pytest.mark.extended
def test_fragmentation_cannot_exhaust_memory(cluster):
    start(cluster, (resource.RLIMIT_DATA, 512 * MIB), size=1)
    node = cluster[1]

    def fill_with(size):
        """Adds values of `size` bytes until one is rejected, and returns the keys."""
        keys, value = [], bytes(size)
        while True:
            batch = [b"%d:%d" % (size, len(keys) + i) for i in range(max(1, 500_000 // size))]
            keys += batch
            if OOM in pipeline(node, [(b"SET", key, value) for key in batch]):
                return keys

    # The remaining values separate gaps that are too small for the values of the next round.
    for size in (500, 4000, 32_000, 250_000, 2_000_000, 3_000_000):
        keys = fill_with(size)
        unwanted = [key for i, key in enumerate(keys) if i % 8]
        for first in range(0, len(unwanted), 50_000):
            node.call("DEL", *unwanted[first : first + 50_000])
        # A snapshot needs memory too.
        node.call("RAFT", "SNAPSHOT")
    node.call("FLUSHALL")
    assert node.call("SET", "key", "value") == "OK"

    def is_refilled():
        fill_with(100_000)
        return node.metric("raftlog_memory_used_bytes") > node.metric("raftlog_memory_limit_bytes")

    cluster.wait_until(is_refilled, "the whole limit is usable again")
    cluster.stop()


def test_lowest_maxmemory_of_the_voters_applies(cluster):
    cluster.nodes = [Node(cluster, id) for id in (1, 2, 3)]
    for node, limit in zip(cluster, ("0", "1GiB", "1MiB")):
        node.start("--maxmemory", limit)

    def wait_for_limits(*limits):
        cluster.wait_until(
            lambda: tuple(n.metric("raftlog_memory_limit_bytes") for n in cluster) == limits,
            f"the limits are {limits}",
        )

    wait_for_limits(MIB, MIB, MIB)
    fill(cluster[1], (b"APPEND", b"key", bytes(100_000)), 5)
    cluster.wait_until(lambda: "lowest maxmemory" in cluster[1].stderr, "the node logs the limit")
    cluster[3].stop()
    cluster[3].start("--maxmemory", "2MiB")
    wait_for_limits(2 * MIB, 2 * MIB, 2 * MIB)
    cluster.wait_until(lambda: cluster[1].try_call("SET", "a", "b"), "writes resume")
    cluster.stop_and_verify()


def test_range_far_larger_than_the_memory_for_clients_is_sent_incrementally(cluster):
    def body(number):
        return number.to_bytes(4, "big") * (MIB // 16)

    start(cluster, size=1)
    node, count = cluster[1], 1280
    budget = int(node.call("CONFIG", "GET", "maxmemory-clients")[1])
    assert count * len(body(0)) > max(10 * budget, DATA_LIMIT[1])
    for first in range(1, count + 1, 16):
        numbers = range(first, first + 16)
        pipeline(node, [(b"XADD", b"s", b"%d" % n, b"f", body(n)) for n in numbers])
    with Connection(node.client_port) as client:
        client.send(b"XRANGE s - +\r\nXREVRANGE s + -\r\nXLEN s\r\n")
        for numbers in (range(1, count + 1), range(count, 0, -1)):
            assert client.reader.readline() == b"*%d\r\n" % count
            assert node.call("SET", "key", "a reply in progress does not delay others") == "OK"
            for number in numbers:
                expected = b"*2" + encode(b"%d-0" % number)[2:] + encode(b"f", body(number))
                assert client.read_reply() == expected
        assert client.read_reply() == b":%d\r\n" % count
    cluster.stop()
