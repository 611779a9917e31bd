"""`raftlog recover-quorum` creates a new cluster from one surviving node."""

import random
import re
from pathlib import Path

import pytest
import redis

from harness.cluster import Node
from harness.faults import flip_bits, zero_pages
from harness.log import Log
from harness.process import Exit, raftlog, wait_until, walinspect

VALUES = {"key1": "1", "key2": "2", "key3": "3", "after-snapshot": "4"}


def recover_quorum(node, *arguments, **options):
    return raftlog("recover-quorum", "--data", node.log, *arguments, **options)


def write(node, key, value):
    assert node.cluster.retry_on_election(lambda: node.call("SET", key, value)) == "OK"


@pytest.fixture
def survivor(cluster):
    """Node 1 of a killed cluster. It holds `VALUES`, partly in a snapshot."""
    for node in cluster.start():
        write(node, f"key{node.id}", node.id)
    assert cluster[1].call("RAFT", "SNAPSHOT") > 0
    write(cluster[2], "after-snapshot", 4)
    cluster.converge()
    for node in cluster:
        node.kill()
    return cluster[1]


def test_recovery_rejects_directory_of_running_node(cluster):
    recover_quorum(cluster.start(size=1)[1], status=Exit.LOCKED)


def test_dry_run_reports_where_the_loss_starts_and_changes_nothing(survivor):
    before = survivor.log.fingerprint()
    plan = recover_quorum(survivor).stdout
    last = walinspect("diff", "--json", survivor.log, survivor.log).records[-1]["lastIndex"]
    assert re.search(rf"^lost .* after {last}\b", plan, re.MULTILINE)
    assert "--into" in plan
    recover_quorum(survivor, stdout="/dev/full", status=Exit.IO_ERROR)
    assert survivor.log.fingerprint() == before


def test_cluster_name_is_checked_and_survives_recovery(cluster):
    node = cluster.start("--cluster-name", "shard 1", size=1)[1]
    write(node, "key", 1)
    node.kill()
    assert "--cluster-name 'shard 1'" in recover_quorum(node, "--into", "same").stdout
    recover_quorum(node, "--into", "renamed", "--cluster-name", "other")
    for directory, name in (node.log, "shard 1"), ("same", "shard 1"), ("renamed", "other"):
        assert walinspect("stat", "--json", directory).records[0]["clusterName"] == name
    before = node.log.fingerprint()
    serve = ["serve", "--id", 1, "--data", node.log, "--peers", node.member]
    for options in [], ["--cluster-name", "shard 2"]:
        assert '"shard 1"' in raftlog(*serve, *options, status=Exit.INCOMPATIBLE).stderr
    assert node.log.fingerprint() == before


def test_recovery_rejects_existing_destination(cluster, survivor):
    result = recover_quorum(survivor, "--into", cluster[2].log, status=Exit.USAGE)
    assert str(cluster[2].log) in result.stderr


@pytest.mark.parametrize(
    "source, target",
    [("old", "old"), ("old", "old/restore.unfinished"), ("new/restore.unfinished", "link")],
)
def test_recovery_rejects_destination_that_overlaps_the_source(survivor, source, target):
    Path("new").mkdir()
    Path("link").symlink_to("new")
    log = survivor.log.copy(source)
    before = log.fingerprint()
    result = raftlog("recover-quorum", "--data", log, "--into", target, status=Exit.USAGE)
    assert "overlap" in result.stderr
    assert log.fingerprint() == before


def test_recovery_rejects_destination_that_a_host_would_delete(survivor):
    result = recover_quorum(survivor, "--into", "old@cb34500000001104.new", status=Exit.USAGE)
    assert "deletes" in result.stderr


def test_recovery_that_a_development_build_left_unfinished_is_refused_and_repeated(survivor):
    Path("new.unfinished/leftover").mkdir(parents=True)
    serve = ["serve", "--id", 1, "--data", "new", "--peers", survivor.member]
    for result in raftlog(*serve, status=Exit.USAGE), Log("new").append([1], status=Exit.USAGE):
        assert re.search("new.unfinished.*recover-quorum", result.stderr)
    recover_quorum(survivor, "--into", "new")
    start_recovered(survivor)
    assert {key: survivor.call("GET", key) for key in VALUES} == VALUES


def test_recovery_lists_old_members_and_the_command_to_start(cluster, survivor):
    output = recover_quorum(survivor, "--into", "new").stdout
    expected = [survivor.log, cluster[2].peer_address, cluster[3].peer_address, "serve --id 1"]
    assert re.search(".*".join(re.escape(str(text)) for text in expected), output, re.DOTALL)


def start_recovered(node):
    node.log = Log("new")
    node.start(peers=[node])
    node.cluster.wait_until_ready()


def recover_accepting_loss(node):
    """Checks that the loss printed by the dry run must be accepted, then starts the cluster."""
    before = node.log.fingerprint()
    plan = recover_quorum(node).stdout
    loss, first = re.search(r"--accept-loss ((\d+)\S*)", plan).groups()
    for too_little in [], ["--accept-loss", first]:
        refusal = recover_quorum(node, "--into", "new", *too_little, status=Exit.CORRUPT)
        assert f"--accept-loss {loss}" in refusal.stderr
    stale = re.findall("--accept-stale", plan)
    recover_quorum(node, "--into", "new", "--accept-loss", loss, *stale)
    assert node.log.fingerprint() == before
    start_recovered(node)
    return plan


@pytest.mark.parametrize("pattern", ["MANIFEST-*", "vote-*"])
@pytest.mark.parametrize("fault", ["stale", "deleted"])
def test_recovery_keeps_all_entries_without_current_metadata(cluster, pattern, fault):
    node = cluster.start(size=1)[1]
    node.stop()
    old = {path: path.read_bytes() for path in node.log.path.glob(pattern)}
    node.start()
    values = {f"key{n}": random.Random(n).randbytes(16_000).hex() for n in range(50)}
    for key, value in values.items():
        write(node, key, value)
    node.kill()
    for path, content in old.items():
        if fault == "stale":
            path.write_bytes(content)
        else:
            path.unlink()
    plan = recover_accepting_loss(node)
    assert ("--cluster-name" in plan) == ((pattern, fault) == ("vote-*", "deleted"))
    assert [key for key in values if node.call("GET", key) != values[key]] == []


@pytest.mark.parametrize("size", [1, 3])
def test_recovery_keeps_the_prefix_before_an_entry_without_intact_copy(cluster, size):
    survivor = cluster.start(size=size)[1]
    value = random.Random(1).randbytes(64)
    write(survivor, "before", 1)
    write(survivor, "corrupt", value)
    write(survivor, "after", 1)
    cluster.stop()
    for node in cluster:
        for segment in node.log.segments():
            segment.write_bytes(segment.read_bytes().replace(value[24:40], b"x" * 16))
    assert re.search(r"^unreadable +entr", recover_accepting_loss(survivor), re.MULTILINE)
    assert [survivor.call("GET", key) for key in ("before", "corrupt", "after")] == [
        "1",
        None,
        None,
    ]


def test_entries_that_a_lost_write_may_have_replaced_need_consent_after_a_restart(cluster):
    node = cluster.start()[1]
    write(node, "first", "kept")
    write(node, "second", "erased")
    cluster.converge()
    cluster.stop()
    segment, offset = node.log.find(b"erased")
    zero_pages(segment, offset)
    (node.log.path / "watermark").unlink()  # It has the commit hint.
    node.start()
    wait_until(node.status, "the node has started")
    node.stop()
    refusal = recover_quorum(node, "--into", "new", "--accept-loss", "1-", status=Exit.CORRUPT)
    assert "--accept-stale" in refusal.stderr and not Path("new").exists()
    recover_accepting_loss(node)
    assert node.call("GET", "first") == "kept"


def test_recovery_without_initial_snapshot_needs_id_and_address(cluster):
    node = cluster.start(size=1)[1]
    write(node, "key", 1)
    node.stop()
    (snapshot,) = node.log.path.glob("snapshot-*")
    snapshot.unlink()
    assert re.search(rf"^finding .*{snapshot.name}", recover_quorum(node).stdout, re.MULTILINE)
    assert "--id" in recover_quorum(node, "--into", "new", status=Exit.USAGE).stderr
    recover_quorum(node, "--into", "new", "--id", 1, "--address", node.peer_address)
    start_recovered(node)
    assert node.call("GET", "key") == "1"


@pytest.mark.parametrize("is_leader", [True, False])
def test_removed_node_is_recovered_only_with_id_and_address(cluster, is_leader):
    leader = cluster.start().leader()
    node = leader if is_leader else next(other for other in cluster if other is not leader)
    write(node, "key", 1)
    cluster.converge()
    if not is_leader:
        node.stop()  # Its log will lack the removal.
    cluster.retry_on_election(lambda: leader.call("RAFT", "REMOVE", node.id))
    if not is_leader:
        node.start()
        wait_until(lambda: node.status().get("reason") == "removed", "the node knows its removal")
        node.stop()
    for member in cluster.running:
        member.kill()
    assert re.search("^warning .*removed", recover_quorum(node).stdout, re.MULTILINE)
    assert "--id" in recover_quorum(node, "--into", "new", status=Exit.USAGE).stderr
    recover_quorum(node, "--into", "new", "--id", node.id, "--address", node.peer_address)
    start_recovered(node)
    assert node.call("GET", "key") == "1"


def test_node_that_never_received_data_is_refused(cluster):
    node = cluster.start(size=1)[1]
    joiner = Node(cluster, 2)
    cluster.nodes.append(joiner)
    joiner.start("--join", node.peer_address, peers=[joiner])
    wait_until(joiner.status, "the node has started")
    joiner.stop()
    options = ("--into", "new", "--id", 1, "--address", joiner.peer_address)
    assert "no data" in recover_quorum(joiner, *options, status=Exit.NOT_FOUND).stderr
    assert not Path("new").exists()


@pytest.mark.parametrize("address", ["h:0", "h" * 2000 + ":1", f"h:{1:02000}"], ids=len)
def test_unusable_address_is_refused(address):
    raftlog("recover-quorum", "--data", "old", "--address", address, status=Exit.USAGE)


def test_recovered_node_refuses_the_peers_of_the_old_cluster(cluster, survivor):
    """Otherwise, recovering every node would give three clusters that all accept writes."""
    recover_quorum(survivor, "--into", "new")
    survivor.log = Log("new")
    survivor.start()
    wait_until(survivor.has_exited, "the node has exited")
    assert "only peer" in survivor.stderr


def test_recovered_cluster_keeps_data_grows_and_rejects_old_member(cluster, survivor):
    def restart(node, log):
        node.kill()
        node.log = log
        node.start()

    recover_quorum(survivor, "--into", "new-1")
    old_log = cluster[3].log
    for node in cluster:
        node.log = Log(f"new-{node.id}")
    survivor.start(peers=[survivor])
    cluster.wait_until_ready()
    assert {key: survivor.call("GET", key) for key in VALUES} == VALUES

    for node in cluster[2], cluster[3]:
        node.start("--join", survivor.peer_address, peers=[node])
        raftlog("members", "add", node.member, "--at", survivor.client_address)
    write(cluster[3], "after-join", 5)

    restart(cluster[3], old_log)
    cluster.wait_until(
        lambda: any("it belongs to group" in node.stderr for node in cluster),
        "the member of the old cluster is rejected",
    )
    restart(cluster[3], Log("new-3"))
    write(cluster[3], "after-rejection", 6)
    cluster.stop_and_verify()


@pytest.mark.slow
def test_recovered_node_repairs_the_entries_that_added_its_peers(cluster, survivor):
    recover_quorum(survivor, "--into", "new-1")
    for node in cluster:
        node.log = Log(f"new-{node.id}")
    survivor.start(peers=[survivor])
    cluster.wait_until_ready()
    for node in cluster[2], cluster[3]:
        node.start("--join", survivor.peer_address, peers=[node])
        raftlog("members", "add", node.member, "--at", survivor.client_address)
    write(survivor, "after-join", 5)
    cluster.converge()
    survivor.stop()
    records = walinspect("dump", "--json", survivor.log).records
    kinds = [i for i, record in enumerate(records) if record.get("kind") == "configuration"]
    for i in kinds[-4:]:
        frame = next(record for record in records[i::-1] if record["type"] == "frame")
        flip_bits(survivor.log.path / frame["file"], frame["offset"] + 9)
    survivor.start(peers=list(cluster))
    cluster.wait_until(lambda: survivor.try_call("GET", "after-join") == "5", "the node serves")


def test_recovered_node_with_a_corrupt_configuration_can_be_recovered_again(survivor):
    recover_quorum(survivor, "--into", "new")
    start_recovered(survivor)
    write(survivor, "key", "value")
    survivor.stop()
    records = walinspect("dump", "--json", survivor.log).records
    last = max(i for i, record in enumerate(records) if record.get("kind") == "configuration")
    frame = next(record for record in records[last::-1] if record["type"] == "frame")
    flip_bits(survivor.log.path / frame["file"], frame["offset"] + 9)
    assert not survivor.log.opens()
    recover_quorum(survivor, "--into", "newer", "--id", 1, "--address", survivor.peer_address)


def test_recovery_keeps_stream_records_from_before_the_snapshot(cluster):
    node = cluster.start(size=1)[1]
    node.call("XADD", "events", "1-0", "field", "value")
    write(node, "key", "value")
    node.call("RAFT", "SNAPSHOT")
    node.kill()
    recover_quorum(node, "--into", "new")
    start_recovered(node)
    assert node.call("XRANGE", "events", "-", "+") == [["1-0", ["field", "value"]]]


def test_error_names_only_the_lost_stream_records(cluster):
    node = cluster.start(size=1)[1]
    for number in range(1, 10):
        node.call("XADD", "events", number, "field", f"<value {number}>")
    node.call("RAFT", "SNAPSHOT")
    node.kill()
    for segment in node.log.path.glob("*.wal"):
        if (offset := segment.read_bytes().find(b"<value 3>")) >= 0:
            flip_bits(segment, offset)
    lost = re.search(r"--accept-loss (\S+)", recover_quorum(node).stdout)[1]
    recover_quorum(node, "--into", "new", "--accept-loss", lost)
    start_recovered(node)
    with pytest.raises(redis.ResponseError, match="^IOERR cannot read stream records 1-0 to 3-0: "):
        node.call("XRANGE", "events", "-", "+")
    assert node.call("XTRIM", "events", "MINID", 4) == 3
    assert len(node.call("XRANGE", "events", "-", "+")) == 6
