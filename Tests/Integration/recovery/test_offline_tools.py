"""`walinspect` and `raftlog recover-quorum` reach the same verdict as `raftlog serve`."""

from harness.faults import flip_bits, zero_pages
from harness.log import Log
from harness.process import Exit, raftlog, walinspect
from harness.recovery import kill_all, start_as_predicted


def test_repair_that_drops_needed_entries_does_not_make_a_node_look_clean(cluster, keys):
    node = cluster.start(size=1)[1]
    value = keys.write(3)[1]
    keys.fill_segment(node)
    node.stop()
    flip_bits(*node.log.find(value))
    assert not start_as_predicted(node)
    assert node.wait() == Exit.CORRUPT

    # No snapshot covers the dropped entries, so the node cannot start even if the repair succeeds.
    walinspect("repair", node.log, "--keep", "after", "--apply", "--accept-loss", "1-", status=None)
    assert not start_as_predicted(node)
    node.log.verify(status=(Exit.CORRUPT, Exit.FILE_MISSING))


def test_repair_of_an_erased_segment_does_not_let_a_member_forget_its_loss(cluster, keys):
    node = cluster.start().follower()
    value = keys.write(3)[-1]
    kill_all(cluster)
    zero_pages(node.log.find(value)[0], 0)
    (node.log.path / "watermark").unlink()

    walinspect("repair", node.log, "--apply", status=Exit.CORRUPT)
    walinspect("repair", node.log, "--apply", "--accept-loss", "1-", "--accept-stale")
    node.start()
    assert cluster.wait_until(node.status, f"{node} starts")["intact"] == "no"


def test_peers_accept_a_member_whose_outdated_manifests_were_repaired(cluster, keys):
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

    walinspect("repair", node.log, "--apply", "--accept-loss", "1-", "--accept-stale")
    node.start()
    keys.verify_recovery(node)


def test_repair_fails_on_a_member_whose_snapshots_are_lost(cluster, keys):
    node = cluster.start("--snapshot-every", "off", "--keep-entries", 1).follower()
    for _ in range(2):
        keys.fill_segment(node)
        node.call("RAFT", "SNAPSHOT")
    cluster.wait_until(lambda: node.status()["first"] > 1, "the log is compacted")
    node.stop()
    for file in node.log.path.glob("snapshot-*"):
        file.unlink()
    walinspect("repair", node.log, "--apply", status=Exit.FILE_MISSING)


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
