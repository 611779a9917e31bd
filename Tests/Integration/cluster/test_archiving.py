"""`raftlog serve --archive` with a store that becomes unavailable."""

import json
import os
import time

import pytest

from harness.cluster import client_addresses
from harness.privileges import system_call
from harness.process import Exit, process_status, raftlog, run


def wait_until_archived(cluster):
    """Waits until the commit index is a restore point, and returns the leader's status."""

    def status():
        fields = cluster.leader().status()
        is_complete = fields.get("archive_last", "none") == fields.get("commit")
        return is_complete and "archive_error" not in fields and fields

    return cluster.wait_until(status, "the archive has all entries")


def test_archive_catches_up_after_an_outage_and_a_failover(cluster, store):
    cluster.start(
        "--archive",
        store.url("archive"),
        "--archive-every=100ms",
        "--snapshot-entries=20",
        "--keep-entries=1",
    )
    before = wait_until_archived(cluster)
    with store.outage():
        cluster.retry_on_election(lambda: cluster.leader().fill(100, keys=10, value_bytes=100))
        cluster.wait_until(lambda: cluster.leader().metric("raftlog_archive_failing"), "a failure")
        cluster.wait_until(lambda: cluster.leader().metric("raftlog_archive_lag_seconds"), "lag")
        table = raftlog("status", "--at", client_addresses(cluster), status=None)
        assert "cannot archive: " in table.stdout and table.status != Exit.OK
        archive = json.loads(cluster.leader().get("/status")[1])["archive"]
        assert archive["error"] and archive["lagEntries"] >= 100
        old = cluster.leader()
        old.kill()
    after = wait_until_archived(cluster)
    assert after["commit"] > before["commit"] + 100
    assert (after["archive_first"], after["archive_gaps"]) == (before["archive_first"], 0)
    assert "archiving failed; retrying" in old.stderr
    cluster.stop()


def test_sole_voter_is_archived_again_after_an_obsolete_entry_is_corrupted(cluster):
    node = cluster.start(size=1)[1]
    raftlog("backup", "--data", node.log, "--to", "archive")
    for _ in range(5):
        node.call("XADD", "stream", "*", "f", "v")
    for value in "OBSOLETE", "new":
        node.call("SET", "key", value)
    node.call("RAFT", "SNAPSHOT")
    node.stop()
    for segment in node.log.segments():
        segment.write_bytes(segment.read_bytes().replace(b"OBSOLETE", b"obsolete"))
    node.start("--archive=archive", "--archive-every=100ms")
    assert wait_until_archived(cluster)["archive_gaps"] == 1
    node.stop()
    raftlog("backup", "--data", node.log, "--to", "new")
    node.log.path.rename("old")
    raftlog("restore", "--from", "new", "--data", node.log, "--address", node.peer_address)
    node.start()
    cluster.wait_until_ready()
    assert len(node.call("XRANGE", "stream", "-", "+")) == 5


@pytest.mark.root
@pytest.mark.linux
@pytest.mark.skipif(not os.path.exists("/dev/fuse"), reason="needs FUSE")
def test_node_starts_while_the_mount_of_its_archive_hangs(cluster, scratch):
    mount_point = scratch / "hung"
    mount_point.mkdir()
    # Nothing answers the requests of this file system.
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode=40000,user_id=0,group_id=0,allow_other".encode()
    system_call("mount", b"hung", bytes(mount_point), b"fuse", 0, options)
    try:
        node = cluster.start("--archive", mount_point / "archive", size=1)[1]
        node.call("SET", "key", "value")
        assert node.status()["archive_last"] == "none"
    finally:
        os.close(device)
        system_call("umount2", bytes(mount_point), 2)  # MNT_DETACH


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--archive=s3://key:secret@bucket"], "`--traits S3`"),
        (["--archive=gs://key:secret@bucket"], "gs://, which is not supported"),
        (["--archive-every=1s"], "archive-every needs an archive"),
        (["--archive=a", "--archive-every=2d"], "from 1 millisecond to 1 day"),
    ],
)
def test_invalid_setting_is_a_usage_error(arguments, message):
    error = raftlog("serve", "--data=data", *arguments, status=Exit.USAGE).stderr
    assert message in " ".join(error.split()) and "secret" not in error


@pytest.mark.parametrize(
    ("data", "archive"),
    [
        ("data", "data/a"),
        ("data", "link/a/b"),
        ("link", "data/a"),
        ("link/new", "data/new/a"),
        ("data", "other/self/../data/a"),
    ],
)
def test_archive_inside_the_data_directory_is_rejected(data, archive):
    run("sh", "-c", "ln -s data link && mkdir other && ln -s ../other other/self")
    error = raftlog("serve", f"--data={data}", f"--archive={archive}", status=Exit.USAGE).stderr
    assert "is part of the data directory" in " ".join(error.split())


@pytest.mark.linux
def test_relative_archive_is_in_a_working_directory_whose_name_is_not_utf8(monkeypatch):
    os.mkdir(b"caf\xe9")
    os.chmod(b"caf\xe9", 0o777)
    monkeypatch.chdir(os.fsdecode(b"caf\xe9"))
    raftlog("append", "--data", "log", input="a\n")
    raftlog("backup", "--data=log", "--to=archive")
    assert os.listdir("archive")


def test_another_data_directory_is_not_an_archive():
    for log in ("one", "other"):
        raftlog("append", "--data", log, input="a\n")
    error = raftlog("backup", "--data=one", "--to=other", status=Exit.USAGE).stderr
    assert "other is a data directory" in " ".join(error.split())


@pytest.mark.extended
@pytest.mark.linux
@pytest.mark.long
def test_two_minute_outage_under_load(cluster, store):
    def peak_memory(node):
        return int(process_status(node.process.pid)["VmHWM"].split()[0]) << 10

    def write(megabytes):
        writes = 16 * megabytes
        cluster.retry_on_election(lambda: cluster.leader().fill(writes, 50, value_bytes=64 << 10))

    cluster.start("--archive", store.url("archive"), "--snapshot-every=16MiB", "--keep-entries=1")
    write(100)
    before = wait_until_archived(cluster)
    memory = [peak_memory(node) for node in cluster]
    with store.outage():
        # The backlog of 480 MiB is far above the allowed growth of memory.
        for _ in range(120):
            end = time.monotonic() + 1
            write(4)
            time.sleep(max(0, end - time.monotonic()))
        assert cluster.leader().status()["archive_lag_entries"] >= 120 * 4 * 16
    after = wait_until_archived(cluster)
    assert (after["archive_first"], after["archive_gaps"]) == (before["archive_first"], 0)
    for node, peak in zip(cluster, memory, strict=True):
        assert peak_memory(node) < peak + (100 << 20)
        cluster.wait_until(
            lambda node=node: node.metric("raftlog_disk_bytes") < 300 << 20, "the backlog is freed"
        )
    cluster.stop()
