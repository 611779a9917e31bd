"""Checks that acknowledged writes survive damage to stopped nodes."""

import base64
from concurrent.futures import ThreadPoolExecutor

import pytest

from .process import Exit, wait_until


class Keys:
    """The keys that a cluster has acknowledged."""

    def __init__(self, cluster, rng):
        self.cluster, self.rng = cluster, rng
        self.values = {}

    def write(self, count, value_bytes=100, concurrently=False):
        """Sets new keys and returns their values, which `Log.find` can locate.

        The values are random, so their batches are not compressed. Only concurrent writes can share
        a batch.
        """
        names = [f"key:{len(self.values) + number}" for number in range(count)]
        values = {key: base64.b64encode(self.rng.randbytes(value_bytes * 3 // 4)) for key in names}

        def send():
            leader = self.cluster.leader()
            with ThreadPoolExecutor(count if concurrently else 1) as pool:
                replies = pool.map(lambda key: leader.call("SET", key, values[key]), names)
                assert set(replies) == {"OK"}

        self.cluster.retry_on_election(send)
        self.values.update({key: value.decode() for key, value in values.items()})
        self.cluster.converge()
        return list(values.values())

    def fill_segment(self, node):
        """Writes until the node starts a new segment, and then adds a few batches to it."""
        active = node.log.segments()[-1]
        while node.log.segments()[-1] == active:
            self.write(6, value_bytes=64_000)
        self.write(3)

    def verify(self, node):
        """Checks that the first successful read from the node returns every value."""
        values = self.cluster.wait_until(
            lambda: node.try_call("MGET", *self.values), f"{node} serves reads"
        )
        lost = [key for key, value in zip(self.values, values) if value != self.values[key]]
        assert not lost, f"{node} lost {len(lost)} of {len(values)} acknowledged keys"

    def verify_recovery(self, *damaged):
        """Checks that these nodes repair themselves and accept writes, then stops the cluster."""
        for node in damaged:
            self.verify(node)
            self.cluster.wait_until(
                lambda node=node: node.status().get("intact") == "yes", f"{node} is intact"
            )
            wait_until_repaired(node)
        self.write(1)
        self.cluster.stop_and_verify()


def wait_until_repaired(node):
    def is_clean():
        return node.log.verify(status=None).status == Exit.OK

    try:
        wait_until(is_clean, f"{node} has repaired its files", interval=0.2)
    except pytest.fail.Exception:
        print(node.log.verify(status=None))
        raise


def wait_for_watermarks(cluster):
    """Waits until each running node's watermark covers the last entry, and returns its index.

    From then on, a node can detect the loss of any of its entries.
    """
    index = cluster.converge()
    cluster.wait_until(
        lambda: all(min(node.log.watermark()) >= index for node in cluster.running),
        f"the watermarks reach entry {index}",
    )
    return index


def kill_all(cluster):
    """Kills the running nodes once their watermarks are current, and returns the last index."""
    index = wait_for_watermarks(cluster)
    for node in cluster.running:
        node.kill()
    return index


def start_as_predicted(node):
    """Starts a node and returns whether it serves requests.

    The test fails if `walinspect explain` predicted the opposite outcome.
    """
    predicted = node.log.opens()
    node.start()
    wait_until(
        lambda: node.has_exited() or node.try_call("DBSIZE") is not None, f"{node} serves or exits"
    )
    serves = not node.has_exited()
    assert predicted == serves, f"explain reports opens={predicted}, but serve disagrees"
    return serves
