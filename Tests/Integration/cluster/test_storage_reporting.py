"""A node reports findings, repairs and the I/O errors that it tolerates."""

import json
import shutil
import time

import pytest

from harness.cluster import Node
from harness.faults import SlowDisk, flip_bits, overwrite
from harness.process import Exit, raftlog


def logged(node, *parts):
    """The log lines of `node` that contain all of `parts`."""
    return [line for line in node.stderr.splitlines() if all(part in line for part in parts)]


@pytest.mark.linux
def test_shutdown_during_a_snapshot_leaves_no_finding(cluster, fault_library):
    node = cluster.start(size=1)[1]
    node.stop()
    disk = SlowDisk(fault_library, node.log.path)
    node.start(env={**disk.env, "FAULT_FILES": "snapshot.taken.tmp"})
    cluster.wait_until_ready()
    assert node.call("SET", "key", "value") == "OK"
    disk.hang()
    with node.connection() as connection:
        connection.send_command("RAFT", "SNAPSHOT")
        cluster.wait_until((node.log.path / "snapshot.taken.tmp").exists, "the snapshot starts")
    (node.log.path / "snapshot.received.tmp").write_bytes(b"part of a transfer")
    node.process.terminate()
    # This lets the log close first. The outcome must be the same if it does not.
    time.sleep(1)
    disk.delay(0)
    assert node.wait() == Exit.OK
    node.log.verify()


def test_node_logs_recovery_finding(cluster):
    node = cluster.start(size=1)[1]
    assert node.call("SET", "key", "value") == "OK"
    node.stop()
    overwrite(node.log.path / "vote-0", 0, b"garbage")

    node.start()
    cluster.wait_until_ready()
    assert node.call("GET", "key") == "value"
    assert node.status()["damage0"].startswith("file=vote-0,state=repaired,entries=none,fault=")
    assert "node 1: vote-0 (repaired)" in raftlog("status", "--at", node.client_address).stdout
    (file,) = json.loads(node.get("/status")[1])["damagedFiles"]
    assert (file["file"], file["state"]) == ("vote-0", "repaired")
    assert 'raftlog_recovery_findings_total{node="1",verdict="K"} 1' in node.get("/metrics")[1]
    assert node.metric("raftlog_corrupt_files_total") == 1
    assert node.metric("raftlog_repaired_files_total") == 1
    cluster.stop_and_verify()
    assert len(logged(node, " notice ", "recovery finding", "file=vote-0", "verdict=K")) == 1


def test_node_measures_its_disk_after_the_directory_is_moved(cluster):
    node = cluster.start(size=1).leader()
    cluster.wait_until(lambda: "space_capacity" in node.status(), "a measurement")
    moved = node.log.path.rename(node.log.path.with_name("moved"))
    time.sleep(1)
    status = node.status()
    moved.rename(node.log.path)
    assert "space_capacity" in status


def test_first_start_logs_no_finding(cluster):
    member = cluster.start(size=1)[1]
    node = Node(cluster, 2)
    node.start("--join", member.peer_address, peers=[node])
    cluster.wait_until(lambda: logged(node, "node started"), f"{node} has started")
    assert logged(member, "recovery finding") == logged(node, "recovery finding") == []


def test_node_with_loss_record_and_no_leader_names_range_and_command(cluster):
    cluster.start()
    cluster.retry_on_election(lambda: cluster.leader().call("SET", "key", "value"))
    cluster.stop()
    node = cluster[1]
    for segment in node.log.segments():
        segment.unlink()
    for manifest in node.log.path.glob("MANIFEST-*"):
        manifest.unlink()
    role_changes = len(logged(node, "role changed"))

    node.start()
    message = ["no leader is available", "entries after 0", "raftlog recover-quorum"]
    cluster.wait_until(lambda: logged(node, *message), f"{node} asks for an operator")
    assert len(logged(node, "role changed")) <= role_changes + 1
    assert node.metric("raftlog_has_loss_record") == 1
    assert node.metric("raftlog_unrepaired_files") > 0
    assert "state=repairing" in node.status()["damage0"]

    cluster[2].start()
    cluster[3].start()
    cluster.wait_until(lambda: logged(node, "loss record cleared"), f"{node} has caught up")
    assert node.status()["unrepaired"] == 0
    assert len(logged(node, *message)) == 1
    cluster.stop_and_verify()


def test_node_is_not_ready_while_committed_entry_is_unrepairable(cluster):
    cluster.start()
    marker = "qZ3xK9vB7mW1"
    for value in [marker, "later"]:
        cluster.retry_on_election(lambda value=value: cluster.leader().call("SET", "key", value))
    cluster.stop()
    for node in cluster:
        (segment,) = [file for file in node.log.segments() if marker.encode() in file.read_bytes()]
        flip_bits(segment, segment.read_bytes().index(marker.encode()))
        node.start()

    cluster.wait_until(
        lambda: f"file={segment.name},state=unrepairable" in node.status().get("damage0", ""),
        f"{node} finds no intact copy",
    )
    table = raftlog("status", "--at", node.client_address, status=Exit.CORRUPT).stdout
    assert any("(unrepairable, " in row and "recover-quorum" in row for row in table.splitlines())
    cluster.wait_until(
        lambda: node.get("/readyz")[1].startswith("awaitingRepair: "),
        f"{node} knows a leader but is not ready",
    )
    assert node.metric("raftlog_corrupt_files_total") == 1


def test_scrub_restores_deleted_metadata_and_discards_corrupt_fallback(cluster):
    node = cluster.start(size=1)[1]
    node.call("SET", "key", "value")
    node.call("RAFT", "SNAPSHOT")
    assert node.call("RAFT", "SCRUB")[1] == 0
    metadata = ["MANIFEST-0", "MANIFEST-1", "vote-0", "vote-1", "watermark"]
    for name in metadata:
        (node.log.path / name).unlink()
    flip_bits(node.log.path / "snapshot-0-0", 20)

    assert node.call("RAFT", "SCRUB")[1] == 6
    cluster.stop_and_verify()
    for name in [*metadata, "snapshot-0-0"]:
        assert len(logged(node, "corrupt file detected", f"file={name}")) == 1
        assert len(logged(node, "corrupt file repaired", f"file={name}")) == 1


def test_requested_scrub_ends_although_a_pass_outlasts_the_cycle(cluster):
    node = cluster.start("--scrub-every", "1ms", size=1)[1]
    node.fill(writes=200, keys=200, value_bytes=50_000)
    node.call("RAFT", "SNAPSHOT")
    assert node.call("RAFT", "SCRUB")[1] == 0


def test_later_requests_do_not_keep_a_scrub_from_ending(cluster):
    node = cluster.start(size=1)[1]
    node.fill(writes=200, keys=200, value_bytes=50_000)
    node.call("RAFT", "SNAPSHOT")
    with node.connection() as first:
        first.send_command("RAFT", "SCRUB")
        for _ in range(5000):
            if first.can_read(timeout=0.001):
                break
            with node.connection() as other:
                other.send_command("RAFT", "SCRUB")
        assert first.can_read() and first.read_response()[1] == 0


def test_scrub_redirects_writes_to_file_replaced_by_identical_copy(cluster):
    node = cluster.start(size=1)[1]
    node.call("RAFT", "SCRUB")
    manifest = node.log.path / "MANIFEST-0"
    shutil.move(shutil.copy(manifest, "copy"), manifest)
    node.call("RAFT", "SCRUB")
    # The shutdown appends an edit to both manifests.
    cluster.stop_and_verify()
    assert manifest.read_bytes() == (node.log.path / "MANIFEST-1").read_bytes()


def test_frequent_scrubs_under_load_find_nothing(cluster):
    node = cluster.start("--scrub-every", "10ms", size=1)[1]
    for _ in range(4):
        node.fill(500, 100, 4000)
        node.call("RAFT", "SNAPSHOT")
    cluster.stop_and_verify()
    assert logged(node, "corrupt file detected") == []


def test_node_logs_background_io_error_and_keeps_serving(cluster):
    node = cluster.start(size=1)[1]
    node.stop()
    # The node cannot create its reserve file while a directory has that name.
    reserve = node.log.path / "reserve"
    reserve.unlink(missing_ok=True)
    reserve.mkdir()

    node.start()
    cluster.wait_until_ready()
    assert node.call("SET", "key", "value") == "OK"
    cluster.wait_until(
        lambda: logged(node, " warning ", "background file operation failed", f"path={reserve}"),
        f"{node} logs the error",
    )
    assert node.call("INCR", "counter") == 1
    cluster.stop()
