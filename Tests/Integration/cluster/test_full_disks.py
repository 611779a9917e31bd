"""Clusters whose disks are full keep serving reads and recover through deletions."""

import contextlib
import errno
import os
import signal

import pytest
import redis

VALUE_BYTES = 256 << 10


def add_until_rejected(node, prefix):
    """Adds keys until the cluster has no space, and returns them."""
    keys = []
    while len(keys) < 1000:
        try:
            node.call("SET", f"{prefix}{len(keys)}", os.urandom(VALUE_BYTES))
            keys.append(f"{prefix}{len(keys)}")
        except redis.ResponseError as error:
            if str(error).startswith("MISCONF"):
                return keys
    pytest.fail("the cluster never rejected a write")


def wait_for_metric(cluster, value):
    cluster.wait_until(
        lambda: all(node.metric("raftlog_disk_full") == value for node in cluster),
        f"raftlog_disk_full to be {value}",
    )


@pytest.mark.parametrize("size", [3, pytest.param(1, marks=pytest.mark.extended)])
def test_deleting_half_of_the_data_frees_full_disks(network, size):
    network.create(size, volume_bytes=32 << 20)
    network.start(size=size)
    node = network.follower() if size > 1 else network[1]
    keys = add_until_rejected(node, "key")
    assert len(keys) * VALUE_BYTES > 8 << 20
    network.retry_on_election(lambda: node.call("DEL", *keys[::2]))
    network.wait_until(lambda: node.try_call("SET", "a", os.urandom(VALUE_BYTES)), "space")
    network.converge()
    network.stop_and_verify()


def test_cluster_restarts_and_deletes_after_another_process_filled_the_disks(network):
    network.create(volume_bytes=64 << 20)
    network.start()
    for key in range(60):
        network.wait_until(
            lambda key=key: network[1].try_call("SET", key, os.urandom(VALUE_BYTES)), "a write"
        )
    network.converge()
    # A running node could release space before the disk is full, and the ballast would take it.
    for node in network:
        node.process.send_signal(signal.SIGSTOP)
    for node in network:
        with open(node.volume / "ballast", "wb", buffering=0) as ballast:
            with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
                while True:
                    ballast.write(bytes(1 << 20))
    for node in network:
        node.process.send_signal(signal.SIGCONT)
    wait_for_metric(network, 1)
    for node in network:
        node.kill()
    for node in network:
        node.start()
    network.wait_until_ready()
    wait_for_metric(network, 1)

    node = network.follower()
    network.wait_until(lambda: node.try_call("DBSIZE") == 60, "a read")
    with contextlib.closing(redis.Redis(node.host, node.client_port, protocol=2)) as client:
        pipeline = client.pipeline(transaction=False)
        rejected, deleted, exists = (
            pipeline.set("a", 1).delete(0).exists(0).execute(raise_on_error=False)
        )
        assert str(rejected).startswith("MISCONF") and (deleted, exists) == (1, 0)
        assert client.pipeline().unlink(1).flushall().execute() == [1, True]
    wait_for_metric(network, 0)
    network.wait_until(lambda: node.try_call("SET", "a", os.urandom(VALUE_BYTES)), "space")
    network.converge()
    network.stop_and_verify()
