"""Makes one write or sync fail on one node of a three-node cluster.

The tests transfer leadership to that node, unless the fault makes it exit first.
"""

import re

import pytest
import redis

from harness.process import Exit, wait_until

WRITES = 12
CALLS_MAX = 60

pytestmark = [
    pytest.mark.linux,
    pytest.mark.parametrize(
        "call, kind",
        [("*sync", "EIO"), ("pwrite", "EIO"), ("pwrite", "TORN"), ("pwrite", "ENOSPC")],
    ),
]


class Counter:
    """Increments a counter, and checks that each reply is a higher value or an expected error."""

    def __init__(self, node):
        self.node, self.acknowledged = node, 0

    def try_increment(self):
        try:
            value = self.node.call("INCR", "counter")
        except redis.exceptions.ClusterDownError:
            return False
        except redis.ResponseError as error:
            assert re.match("(CLUSTERDOWN|UNKNOWNOUTCOME|OVERLOADED|MISCONF) ", str(error))
            return False
        assert value > self.acknowledged
        self.acknowledged = value
        return True


@pytest.fixture
def run_with_fault(cluster, inject, call, kind):
    """Returns a function that runs node 1 and makes its nth matching system call fail.

    The function then restarts the node without the fault, checks that it has recovered, and returns
    the calls that failed.
    """
    node = cluster.start()[1]
    node.stop()
    counter = Counter(cluster[2])

    def transfer_leadership():
        leader = cluster.current_leader()
        if leader not in (None, node):
            leader.try_call("RAFT", "TRANSFER", node.id)
        return leader is node

    def run(nth):
        print(f"{kind} in {call} number {nth}")
        fault = inject(node.log.path, call, kind, nth=nth)
        earlier_messages = len(node.stderr)
        node.start(env=fault.env)
        wait_until(lambda: node.has_exited() or transfer_leadership(), f"{node} leads or exits")
        for _ in range(WRITES):
            counter.try_increment()
        node.process.terminate()
        status = node.wait()
        assert status in (Exit.OK, Exit.IO_ERROR, Exit.NO_SPACE)
        if status != Exit.OK:
            assert fault.hits
            assert str(node.log) in "\n".join(node.stderr[earlier_messages:].splitlines()[-3:])
        cluster.wait_until(counter.try_increment, "the other nodes accept a write")

        node.start()
        cluster.wait_until(
            lambda: int(node.try_call("GET", "counter") or 0) >= counter.acknowledged,
            f"{node} has every acknowledged write",
        )
        assert cluster.log_difference() is None
        node.stop()
        node.log.verify()
        return fault.hits

    return run


def test_node_recovers_from_fault_during_startup_or_while_leading(cluster, run_with_fault):
    assert run_with_fault(1)
    assert run_with_fault(WRITES)
    cluster.stop()


@pytest.mark.extended
def test_node_recovers_from_fault_in_each_call(cluster, run_with_fault):
    nth = 1
    while run_with_fault(nth):
        nth += 1
        assert nth <= CALLS_MAX, "the node makes more calls than expected"
    assert nth > WRITES, "each write should have reached the fault injection library"
    cluster.stop()
