"""What `walinspect` tells the operator of a cluster node."""

import shlex

import pytest

from harness.cluster import Node
from harness.faults import flip_bits, overwrite
from harness.output import has_line, quiet
from harness.process import Exit, raftlog, run, wait_until, walinspect
from harness.sample import FIRST_FRAME, select

REPAIRS_ITSELF = (
    "start the node; it repairs itself from its peers; "
    "if no member has an intact copy, see `raftlog recover-quorum`"
)


def stopped_node(cluster, size):
    cluster.start("--snapshot-every", "off", size=size)
    cluster.retry_on_election(lambda: cluster.leader().call("SET", "key", "needle"))
    cluster.stop()
    return cluster[1]


@pytest.fixture
def member(cluster):
    return stopped_node(cluster, size=3)


def corrupt_entry(node):
    segment = node.log.segments()[0]
    flip_bits(segment, segment.read_bytes().rindex(b"needle"))


def explain(node, opens):
    """Checks the `opens` field, and returns the findings and the last line of the text."""
    text = quiet(walinspect("explain", node.log, env={"COLUMNS": 200}))
    result = quiet(walinspect("explain", "--json", node.log))
    assert [record["opens"] for record in result.records if "opens" in record] == [opens]
    return select(result, type="finding"), text.lines[-1].strip()


def test_intact_member_shows_its_watermark(member):
    assert explain(member, opens=True) == ([], "next step: start the node")
    [stat] = walinspect("stat", "--json", member.log).records
    last = stat["lastIndex"]
    assert stat["watermark"] == {"syncedThrough": last, "commitHint": last}
    for command in ("ls", "stat"):
        text = walinspect(command, member.log, env={"COLUMNS": 200}).stdout
        assert has_line(text, f"^watermark .*synced through entry {last}, commit hint {last}$")


def test_damaged_member_should_be_started(member):
    corrupt_entry(member)
    (member.log.path / "watermark").unlink()
    before = member.log.fingerprint()
    findings, step = explain(member, opens=True)
    assert [(f["row"], f["preventsOpen"]) for f in findings] == [("AA", False), ("F", False)]
    assert "peers" in findings[1]["action"]
    assert step == f"next step: {REPAIRS_ITSELF}"
    assert REPAIRS_ITSELF in walinspect("repair", member.log, status=Exit.USAGE).stderr
    member.log.verify(status=Exit.CORRUPT)
    assert member.log.fingerprint() == before


def test_snapshot_damage_is_reported_once(member):
    snapshot = member.log.path / "snapshot-0-0"
    assert "pass the directory" in walinspect("snapshots", snapshot, status=Exit.NOT_FOUND).stderr
    flip_bits(snapshot, 20)
    assert [f["row"] for f in explain(member, opens=True)[0]] == ["AB", "AC"]
    snapshot.chmod(0)
    assert [(f["row"], f["preventsOpen"]) for f in explain(member, opens=False)[0]] == [("Y", True)]
    assert member.log.verify(status=None).stdout.count("\n") == 2
    snapshot.unlink()
    assert [f["row"] for f in explain(member, opens=True)[0]] == ["AC"]
    assert select(walinspect("stat", "--json", member.log), verdict="lost", findings=1)


@pytest.mark.parametrize("patterns", [["vote-?"], ["vote-?", "snapshot-*"]])
def test_member_without_votes_must_be_replaced(member, patterns):
    for file in [file for pattern in patterns for file in member.log.path.glob(pattern)]:
        file.unlink()
    [finding], step = explain(member, opens=False)
    assert (finding["row"], finding["preventsOpen"]) == ("Q", True)
    assert step.startswith("raftlog members replace ")


def test_running_node_with_stale_votes_is_not_clean(cluster):
    node = stopped_node(cluster, size=1)
    stale = {path: path.read_bytes() for path in node.log.path.glob("vote-?")}
    node.start()
    wait_until(lambda: node.try_call("SET", "key", "value"), "a later term")
    node.log.verify()
    for path, content in stale.items():
        path.write_bytes(content)
    assert "vote" in node.log.verify(status=Exit.CORRUPT).stdout


def test_readers_report_a_pending_loss_record(member):
    member.log.segments()[-1].unlink()
    assert "loss record" in explain(member, opens=True)[0][0]["action"]
    member.start()
    wait_until(member.status, "the node has started")
    member.stop()
    assert has_line(member.log.verify().stdout, "^note: .*loss record is pending")
    assert explain(member, opens=True) == ([], f"next step: {REPAIRS_ITSELF}")
    for result in (
        member.log.read(status=Exit.CORRUPT),
        walinspect("salvage", member.log, "--to", "-", status=Exit.CORRUPT),
        walinspect("diff", member.log, member.log, status=Exit.CORRUPT),
    ):
        assert "loss record is pending" in result.stderr, result
    backup = raftlog("backup", "--data", member.log, "--to", "archive", status=Exit.FILE_MISSING)
    assert "may have lost acknowledged entries" in backup.stderr


def test_only_member_is_not_clean_while_it_refuses_to_start(cluster):
    node = stopped_node(cluster, size=1)
    corrupt_entry(node)
    [finding], step = explain(node, opens=False)
    assert finding["preventsOpen"]
    assert shlex.split(step) == ["raftlog", "recover-quorum", "--data", str(node.log)]
    assert run(*shlex.split(step), status=None).status != Exit.USAGE

    repair = walinspect("repair", node.log, "--apply", "--accept-loss", "1-", status=Exit.USAGE)
    assert step in repair.stderr
    assert explain(node, opens=False) == ([finding], step)
    node.log.verify(status=Exit.CORRUPT)
    assert "refuses to start" in walinspect("stat", node.log).stdout
    node.start()
    assert node.wait() == Exit.CORRUPT


def test_bootstrapping_node_opens_unless_its_file_is_corrupt(cluster):
    node, _ = cluster.nodes = [Node(cluster, 1), Node(cluster, 2)]
    node.start()
    wait_until((node.log.path / "forming").exists, "the node waits for its peer")
    node.kill()
    assert explain(node, opens=True) == ([], "next step: start the node")
    assert "lost" not in walinspect("stat", node.log).stdout
    flip_bits(node.log.path / "forming", 20)
    explain(node, opens=False)
    assert "forming is corrupt" in node.log.verify(status=Exit.CORRUPT).stdout


def test_running_node_has_findings_only_if_it_is_damaged(cluster):
    node = cluster.start(size=1)[1]
    node.call("SET", "key", "value")
    assert explain(node, opens=True) == ([], "next step: none")
    overwrite(node.log.segments()[0], FIRST_FRAME + 40, b"HARM")
    [summary] = select(walinspect("explain", "--json", node.log), type="summary", findings=1)
    assert summary["command"].startswith("raftlog scrub ")


def test_salvage_reports_trimmed_entries_whose_snapshot_is_lost(cluster):
    node = cluster.start("--keep-entries", 1, size=1)[1]
    for value in range(3):
        node.call("SET", "key", value)
        node.call("RAFT", "SNAPSHOT")
    node.stop()
    walinspect("salvage", node.log, "--to", "intact")
    for snapshot in node.log.path.glob("snapshot-*"):
        snapshot.unlink()
    overwrite(node.log.segments()[0], FIRST_FRAME, bytes(4096))
    result = walinspect("salvage", node.log, "--to", "saved", status=Exit.CORRUPT)
    assert has_line(result.stderr, r"missing: entries 1-\d+$")
