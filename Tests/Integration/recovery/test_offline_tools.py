"""`walinspect` and `raftlog recover-quorum` reach the same verdict as `raftlog serve`."""

from harness.faults import flip_bits, zero_pages
from harness.log import Log
from harness.process import Exit, raftlog, walinspect
from harness.recovery import kill_all, start_as_predicted


def test_repair_leaves_a_node_with_its_readable_records(cluster):
    node = cluster.start(size=1).leader()
    for number in range(1, 11):
        node.call("XADD", "s", f"{number}-0", "field", f"<record {number}>")
    node.call("RAFT", "SNAPSHOT")
    node.stop()
    flip_bits(*node.log.find(b"<record 9>"))
    before = node.log.fingerprint()

    repair = walinspect("repair", node.log, "--apply", "--accept-loss", "1-", status=Exit.USAGE)
    assert "next step: start the node" in repair.stderr
    assert node.log.fingerprint() == before
    node.start()
    cluster.wait_until(lambda: node.try_call("XDEL", "s", "9-0"), "the record is deleted")
    assert len(node.call("XRANGE", "s", "-", "+")) == 9


def test_member_with_an_erased_segment_and_no_watermark_records_its_loss(cluster, keys):
    node = cluster.start().follower()
    value = keys.write(3)[-1]
    kill_all(cluster)
    zero_pages(node.log.find(value)[0], 0)
    (node.log.path / "watermark").unlink()

    node.start()
    assert cluster.wait_until(node.status, f"{node} starts")["intact"] == "no"


def test_peers_accept_a_member_with_the_manifests_of_an_earlier_boot(cluster, keys):
    node = cluster.start().follower()
    node.stop()
    manifests = {file: file.read_bytes() for file in node.log.path.glob("MANIFEST-?")}
    for _ in range(3):
        node.start()
        keys.write(1)
        cluster.converge()
        node.stop()
    for file, content in manifests.items():
        file.write_bytes(content)

    assert start_as_predicted(node)
    keys.verify_recovery(node)


def test_only_member_without_snapshot_and_watermark_needs_quorum_recovery(cluster, keys):
    node = cluster.start(size=1)[1]
    keys.write(3)
    node.stop()
    for name in ("snapshot-0-0", "watermark"):
        (node.log.path / name).unlink()

    assert "recover-quorum" in walinspect("explain", node.log).stdout
    assert not start_as_predicted(node)
    node.log.verify(status=Exit.FILE_MISSING)


def test_quorum_recovery_does_not_drop_segments_that_stale_manifests_omit(cluster, keys):
    node = cluster.start(size=1)[1]
    keys.write(3)
    manifests = {file: file.read_bytes() for file in node.log.path.glob("MANIFEST-?")}
    keys.fill_segment(node)
    kill_all(cluster)
    for file, content in manifests.items():
        file.write_bytes(content)

    recovered = Log("recovered")
    statuses = (Exit.OK, Exit.CORRUPT, Exit.FILE_MISSING)
    result = raftlog("recover-quorum", "--data", node.log, "--into", recovered, status=statuses)
    if result.status == Exit.OK:
        node.log = recovered
        node.start()
        keys.verify_recovery(node)
    else:
        assert not recovered.path.exists()
        assert not start_as_predicted(node)
