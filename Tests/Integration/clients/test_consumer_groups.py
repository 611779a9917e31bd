"""Consumer groups on a cluster: blocking, failover, sessions, and the cost in log entries.

test_redis_differential.py covers the replies of commands that do not block.
"""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis


def read_group(consumer, *options, id=">"):
    return ("XREADGROUP", "GROUP", "g", consumer, *options, "STREAMS", "s", id)


def delivery(*numbers):
    """The reply to XREADGROUP for the records that `add` appended with these numbers."""
    return [["s", [[f"{number}-0", ["n", str(number)]] for number in numbers]]]


def add(node, *numbers):
    for number in numbers:
        node.call("XADD", "s", number, "n", number)


def pending(node):
    """The ID, the consumer and the delivery count of each pending record."""
    entries = node.call("XPENDING", "s", "g", "-", "+", 10_000)
    return [(id, consumer, count) for id, consumer, _, count in entries]


def blocked_clients(node):
    return int(node.call("INFO", "clients").split("blocked_clients:")[1].split()[0])


def block(stack, node, *command):
    """Returns a connection that is blocked in `command`. Its `id` is its client ID."""
    before = blocked_clients(node)
    connection = stack.enter_context(node.connection())
    connection.send_command("CLIENT", "ID")
    connection.id = connection.read_response()
    connection.send_command(*command)
    node.cluster.wait_until(lambda: blocked_clients(node) > before, "the client blocks")
    return connection


def blocked_consumer_on_any_node_receives_a_record(cluster, stack):
    for number, node in enumerate(cluster, 1):
        consumer = block(stack, node, *read_group("c", "BLOCK", 0))
        consumer.send_command("XACK", "s", "g", number)
        add(cluster.nodes[number % 3], number)
        assert consumer.read_response() == delivery(number)
        assert consumer.read_response() == 1, "a pipelined command runs after the blocked one"


def consumers_wake_in_the_order_in_which_they_blocked(cluster, stack):
    node = cluster.follower()
    consumers = [block(stack, node, *read_group(n, "COUNT", 1, "BLOCK", 0)) for n in range(6)]
    for number in range(3):
        add(cluster.leader(), number + 1)
        assert consumers[number].read_response() == delivery(number + 1)
    transaction(cluster.leader(), *(("XADD", "s", n, "n", n) for n in (4, 5, 6)))
    assert [c.read_response() for c in consumers[3:]] == [delivery(n) for n in (4, 5, 6)]


def one_record_wakes_one_of_many_consumers(cluster, stack):
    consumers = [block(stack, cluster.nodes[n % 3], *read_group(n, "BLOCK", 0)) for n in range(60)]
    before = cluster.converge()
    add(cluster[1], 1)
    [(_, winner, count)] = cluster.wait_until(lambda: pending(cluster[1]), "the record is pending")
    assert (consumers.pop(int(winner)).read_response(), count) == (delivery(1), 1)
    cluster.wait_until(lambda: sum(map(blocked_clients, cluster)) == 59, "the others still wait")
    assert cluster.converge() - before <= 4, "one XADD, and at most one attempt per node"
    assert not any(consumer.can_read() for consumer in consumers)


def every_group_and_plain_reader_receives_the_record(cluster, stack):
    node = cluster.follower()
    node.call("XGROUP", "CREATE", "s", "h", "$")
    node.call("XGROUP", "CREATE", "t", "h", "$", "MKSTREAM")
    readers = [
        block(stack, node, *read_group("c", "BLOCK", 0, "NOACK")),
        block(stack, node, *"XREADGROUP GROUP h c BLOCK 0 STREAMS t s > >".split()),
        block(stack, node, "XREAD", "BLOCK", 0, "STREAMS", "s", "$"),
    ]
    add(node, 1)
    assert [reader.read_response() for reader in readers] == [delivery(1)] * 3
    assert pending(node) == []


def disconnected_consumer_does_not_take_a_record(cluster, stack):
    node = cluster.follower()
    first, second = (block(stack, node, *read_group(name, "BLOCK", 0)) for name in "ab")
    first.disconnect()
    cluster.wait_until(lambda: blocked_clients(node) == 1, "the node notices the disconnect")
    add(node, 1)
    assert second.read_response() == delivery(1)


def timeouts_do_not_lose_delivered_records(cluster, stack):
    is_done = threading.Event()

    def consume(number):
        received = []
        with cluster.nodes[number % 3].connection() as connection:
            while not is_done.is_set():
                connection.send_command(*read_group(number, "COUNT", 2, "BLOCK", 1 + number))
                for _, records in connection.read_response() or []:
                    received += [(id, str(number), 1) for id, _ in records]
        return received

    with ThreadPoolExecutor(6) as pool:
        consumers = [pool.submit(consume, number) for number in range(6)]
        try:
            add(cluster[1], *range(1, 201))
            cluster.wait_until(lambda: len(pending(cluster[1])) == 200, "all are delivered")
        finally:
            is_done.set()
    assert sorted(sum((c.result() for c in consumers), [])) == sorted(pending(cluster[2]))


def deleting_the_stream_or_the_group_unblocks_consumers(cluster, stack):
    no_group = "^NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option$"
    node = cluster.follower()
    reader = block(stack, node, "XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    for command, error in [
        ("XGROUP DESTROY s g", no_group),
        ("DEL s", no_group),
        ("FLUSHALL", no_group),
        ("PEXPIRE s 1", no_group),
        ("SET s text", "^WRONGTYPE"),
    ]:
        consumers = [block(stack, node, *read_group(name, "BLOCK", 0)) for name in "ab"]
        cluster.leader().call(*command.split())
        for consumer in consumers:
            with pytest.raises(redis.ResponseError, match=error):
                consumer.read_response()
        node.call("DEL", "s")
        node.call("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    add(node, 1)
    assert reader.read_response() == delivery(1), "XREAD keeps waiting, as in Redis"


def blocked_consumer_follows_the_position_of_its_group(cluster, stack):
    node = cluster.follower()
    add(node, 1, 2)
    node.call("XGROUP", "SETID", "s", "g", "$")
    consumer = block(stack, node, *read_group("c", "BLOCK", 0))
    node.call("XGROUP", "SETID", "s", "g", 3)
    add(node, 3, 4)
    assert consumer.read_response() == delivery(4)
    consumer = block(stack, node, *read_group("c", "BLOCK", 0))
    node.call("XGROUP", "SETID", "s", "g", 1)
    assert consumer.read_response() == delivery(2, 3, 4)


def client_unblock_ends_the_wait(cluster, stack):
    node = cluster.follower()
    first, second, third = (block(stack, node, *read_group(name, "BLOCK", 0)) for name in "abc")
    assert node.call("CLIENT", "UNBLOCK", first.id) == 1
    assert first.read_response() is None
    assert node.call("CLIENT", "UNBLOCK", second.id, "ERROR") == 1
    with pytest.raises(redis.ResponseError, match="^UNBLOCKED client unblocked"):
        second.read_response()
    add(node, 1)
    assert third.read_response() == delivery(1)


def idle_consumers_write_nothing_to_the_log(cluster, stack):
    add(cluster[1], 1)
    cluster[1].call(*read_group("c"))
    before = cluster.converge()
    for node in cluster:
        for consumer in ("c", "new"):
            assert node.call(*read_group(consumer)) is None
            assert node.call(*read_group(consumer, "BLOCK", 5)) is None
            assert node.call("XAUTOCLAIM", "s", "g", consumer, 3_600_000, 0) == ["0-0", [], []]
            assert node.call("XCLAIM", "s", "g", consumer, 3_600_000, 1) == []
        assert node.call(*read_group("c", id=1)) == delivery()
    assert cluster.converge() == before


def session_retry_repeats_a_delivery(cluster, stack):
    add(cluster[1], 1, 2, 3)
    request = ("RAFT", "SESSION", cluster[1].call("RAFT", "SESSION"), 1)
    request += read_group("c", "COUNT", 2)
    for node in cluster:
        assert node.call(*request) == delivery(1, 2)
    cluster[1].call("XDEL", "s", 1)
    assert cluster[2].call(*request) == [["s", [["1-0", None], ["2-0", ["n", "2"]]]]]
    assert pending(cluster[3]) == [("1-0", "c", 1), ("2-0", "c", 1)]
    # A new stream with the same key and ID must not supply the body.
    cluster[1].call("DEL", "s")
    add(cluster[1], 2)
    assert cluster[2].call(*request) == [["s", [["1-0", None], ["2-0", None]]]]


def transaction(node, *commands):
    with node.connection() as connection:
        for command in [("MULTI",), *commands]:
            connection.send_command(*command)
            assert connection.read_response() in ("OK", "QUEUED")
        connection.send_command("EXEC")
        return connection.read_response()


def session_retry_repeats_the_replies_of_a_transaction(cluster, stack):
    add(cluster[1], 1, 2)
    session = cluster[1].call("RAFT", "SESSION")
    commands = [read_group("c", "COUNT", 1), ("INCR", "done"), ("GET", "done")]
    for number in (1, 2):
        for node in cluster:
            replies = transaction(node, ("RAFT", "SESSION", session, number), *commands)
            assert replies == ["OK", delivery(number), number, str(number)]


@pytest.mark.parametrize(
    "scenario",
    [
        blocked_consumer_on_any_node_receives_a_record,
        consumers_wake_in_the_order_in_which_they_blocked,
        one_record_wakes_one_of_many_consumers,
        every_group_and_plain_reader_receives_the_record,
        disconnected_consumer_does_not_take_a_record,
        timeouts_do_not_lose_delivered_records,
        deleting_the_stream_or_the_group_unblocks_consumers,
        blocked_consumer_follows_the_position_of_its_group,
        client_unblock_ends_the_wait,
        idle_consumers_write_nothing_to_the_log,
        session_retry_repeats_a_delivery,
        session_retry_repeats_the_replies_of_a_transaction,
    ],
)
def test_consumer_group(cluster, scenario):
    def check():
        cluster.wait_until(lambda: not any(map(blocked_clients, cluster)), "no client is blocked")
        cluster[1].call("FLUSHALL")
        cluster[1].call("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
        with contextlib.ExitStack() as stack:
            scenario(cluster, stack)

    cluster.start().retry_on_election(check)
    cluster.stop_and_verify()


def test_group_state_survives_failover_and_restart(cluster):
    def state(node):
        command = ("XINFO", "STREAM", "s", "FULL", "COUNT", 0)
        return cluster.wait_until(lambda: node.try_call(*command), f"{node} replies")

    def prepare():
        cluster[1].call("FLUSHALL")
        add(cluster[1], *range(1, 11))
        cluster[1].call("XGROUP", "CREATE", "s", "g", 0)
        cluster[2].call(*read_group("a", "COUNT", 4))
        cluster[3].call("XACK", "s", "g", 1)
        cluster[3].call("XDEL", "s", 9)
        request = ("RAFT", "SESSION", cluster[1].call("RAFT", "SESSION"), 1)
        request += read_group("b", "COUNT", 2)
        cluster[1].call(*request)
        cluster.converge()
        for node in cluster:
            node.call("RAFT", "SNAPSHOT")
        cluster[2].call("XCLAIM", "s", "g", "b", 0, 2)
        return request

    request = cluster.start().retry_on_election(prepare)
    expected = state(cluster[1])
    cluster.leader().kill()
    assert [state(node) for node in cluster.running] == [expected] * 2
    for node in cluster.running:
        node.kill()
    for node in cluster:
        node.start()
    assert [state(node) for node in cluster] == [expected] * 3

    def check():
        for node in cluster:
            assert node.call(*request) == delivery(5, 6)
        owners = [("2-0", "b", 2), ("3-0", "a", 1), ("4-0", "a", 1), ("5-0", "b", 1)]
        assert pending(cluster[1]) == [*owners, ("6-0", "b", 1)]
        retry = (*request[:3], 2, *read_group("c"))
        assert cluster[2].call(*retry) == delivery(7, 8, 10)

    cluster.retry_on_election(check)
    cluster.stop_and_verify()


def test_consumer_stays_blocked_on_a_follower_during_failover(cluster):
    cluster.start()[1].call("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    leader = cluster.leader()
    node = next(node for node in cluster if node is not leader)
    with contextlib.ExitStack() as stack:
        consumer = block(stack, node, *read_group("c", "BLOCK", 0))
        leader.kill()

        def is_appended():
            node.try_call("XADD", "s", 1, "n", 1)
            return node.try_call("XLEN", "s")

        cluster.wait_until(is_appended, "the new leader accepts a record")
        assert consumer.read_response() == delivery(1)
