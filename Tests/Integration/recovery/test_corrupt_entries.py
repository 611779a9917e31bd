"""Nodes start with corrupt data and repair it from their peers."""

import pytest
import redis

from harness.faults import flip_bits
from harness.output import has_line
from harness.process import walinspect
from harness.recovery import kill_all, start_as_predicted


def uncompressed_batches(node):
    """Returns one dictionary for each uncompressed batch in the node's log.

    Each dictionary maps the index of an entry to the file and offset of its payload.
    """
    batches = []
    for record in walinspect("dump", "--json", node.log).records:
        if record["type"] == "frame":
            # The payloads follow the frame header and the batch header.
            file, offset, batch = node.log.path / record["file"], record["offset"] + 136, {}
            if record.get("codec") == "none":
                batches.append(batch)
        elif record["type"] == "entry":
            batch[record["index"]] = file, offset
            offset += record["length"]
    return batches


def corrupt_and_start(cluster, values):
    """Flips a bit in the first value on node 1, in the second value on node 2, and so on."""
    for node, value in zip(cluster, values):
        flip_bits(*node.log.find(value))
        node.start()


def test_follower_repairs_its_segments_and_its_only_snapshot(cluster, keys):
    node = cluster.start().follower()
    sealed = keys.write(3)[1]
    keys.fill_segment(node)
    active = keys.write(3)[1]
    node.stop()
    flip_bits(*node.log.find(sealed))
    flip_bits(*node.log.find(active))
    flip_bits(node.log.path / "snapshot-0-0", 110)
    assert start_as_predicted(node)
    keys.verify_recovery(node)


def test_cluster_repairs_a_different_batch_on_each_node(cluster, keys):
    cluster.start()
    values = keys.write(10)
    kill_all(cluster)
    corrupt_and_start(cluster, values[2::3])
    keys.verify_recovery(*cluster)


def test_cluster_repairs_a_different_entry_of_one_batch_on_each_node(cluster, keys):
    cluster.start()

    def write_batch():
        keys.write(32, value_bytes=2000, concurrently=True)
        copies = [{tuple(batch): batch for batch in uncompressed_batches(n)} for n in cluster]
        for indexes in copies[0]:
            if len(indexes) >= 3 and all(indexes in copy for copy in copies):
                return [copy[indexes][index] for copy, index in zip(copies, indexes)]
        return None

    positions = cluster.wait_until(write_batch, "three entries share an uncompressed batch")
    kill_all(cluster)
    for node, position in zip(cluster, positions):
        flip_bits(*position)
        node.start()
    keys.verify_recovery(*cluster)


@pytest.mark.slow
def test_entry_without_an_intact_copy_is_reported_and_nothing_is_discarded(cluster, keys):
    cluster.start()
    *values, lost = keys.write(16)
    index = cluster.converge()
    values += keys.write(4)
    kill_all(cluster)
    corrupt_and_start(cluster, [lost] * 3)

    def is_reported(node):
        # The timestamp at the start of a line could contain the same number.
        return has_line(node.stderr, rf"^(?=.*recover-quorum)\S+ .*\b{index}\b")

    cluster.wait_until(lambda: any(map(is_reported, cluster)), f"entry {index} is reported")
    for node in cluster:
        assert node.status()["applied"] < index
    # Requests fail instead of waiting for a repair that may never succeed.
    for command in [("SET", "blocked", "value"), ("GET", "blocked")]:
        with pytest.raises(redis.ResponseError, match="UNKNOWNOUTCOME|corrupt|repair|leader"):
            cluster[1].call(*command)
    for node in cluster:
        node.kill()
        for value in values:
            node.log.find(value)

    # One intact copy is enough to recover everything.
    flip_bits(*cluster[1].log.find(bytes([lost[0] ^ 1]) + lost[1:]))
    for node in cluster:
        node.start()
    keys.verify_recovery(*cluster)
