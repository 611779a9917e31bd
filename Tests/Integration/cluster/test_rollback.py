"""A member whose entire data directory is replaced by an earlier copy."""

import os
import signal
import time
from types import SimpleNamespace

import pytest

from harness.cluster import Node
from harness.process import Exit, raftlog


@pytest.fixture
def follower(cluster):
    return cluster.start().follower()


def write(cluster):
    assert cluster.retry_on_election(lambda: cluster.leader().call("SET", "key", "value")) == "OK"
    cluster.converge()


def has_loss_record(node):
    return "has a loss record" in raftlog("recover-quorum", "--data", node.log).stdout


def copy_running(node):
    node.cluster.converge()
    node.process.send_signal(signal.SIGSTOP)
    os.waitpid(node.process.pid, os.WUNTRACED)
    backup = node.log.copy("backup")
    node.process.send_signal(signal.SIGCONT)
    return backup


def restore(node, backup):
    node.stop()
    node.log = backup
    node.start()


def test_leader_warns_about_rollback_within_a_boot(cluster, follower):
    leader = cluster.leader()
    backup = copy_running(follower)
    write(cluster)
    restore(follower, backup)
    write(cluster)
    cluster.wait_until(lambda: "follower lost" in leader.stderr, "the leader warns")
    assert leader.stderr.count("follower lost acknowledged entries") == 1
    assert "raftlog members replace" in leader.stderr
    assert leader.metric("raftlog_follower_losses_total") == 1
    cluster.stop_and_verify()


def test_former_leader_reports_rollback_after_losing_its_quorum(cluster, follower):
    leader = cluster.leader()
    backup = copy_running(follower)
    next(node for node in cluster if node not in (leader, follower)).stop()
    write(cluster)
    follower.kill()
    cluster.wait_until(lambda: cluster.current_leader() is None, "no node is leader")
    follower.log = backup
    follower.start()
    cluster.wait_until(
        lambda: "was rolled back" in follower.stderr, "the node detects the rollback"
    )
    follower.stop()
    assert has_loss_record(follower)


def test_rollback_to_an_earlier_boot_leaves_a_loss_record(cluster, follower):
    backup = copy_running(follower)
    follower.stop()
    follower.start()
    write(cluster)
    restore(follower, backup)
    cluster.wait_until(
        lambda: "was rolled back" in follower.stderr, "the node detects the rollback"
    )
    follower.stop()
    assert "raftlog members replace" in follower.stderr
    assert has_loss_record(follower)


def test_old_copy_is_detected_by_a_member_that_advertises_another_name(cluster):
    founder, joiner = cluster.start(size=1)[1], Node(cluster, 2)
    backup = copy_running(founder)
    alias = SimpleNamespace(member=joiner.member.replace(joiner.host, "localhost"))
    joiner.start("--join", founder.peer_address, peers=[alias])
    raftlog("members", "add", joiner.member, "--at", founder.client_address)
    founder.kill()
    joiner.kill()
    founder.log = backup
    founder.start(peers=[founder, joiner])
    # The link must be waiting to retry when the joiner advertises its name.
    cluster.wait_until(lambda: founder.try_call("DBSIZE") == 0, "the old copy leads")
    time.sleep(2)
    joiner.start("--join", founder.peer_address, peers=[alias])
    assert founder.wait() != Exit.OK
    assert "old copy of a sole voter" in founder.stderr


@pytest.mark.parametrize(
    "lacks_a_boot, has_learner", [(False, False), (True, False), (False, True)]
)
def test_old_copy_of_a_sole_voter_never_rejoins(cluster, lacks_a_boot, has_learner):
    founder, joiner = cluster.start(size=1)[1], Node(cluster, 2)
    if has_learner:
        learner = Node(cluster, 3)
        learner.start("--join", founder.peer_address, peers=[learner])
        raftlog("members", "add", "--learner", learner.member, "--at", founder.client_address)
        learner.stop()
    backup = copy_running(founder)
    if lacks_a_boot:
        founder.stop()
        founder.start()
    joiner.start("--join", founder.peer_address, peers=[joiner])
    raftlog("members", "add", joiner.member, "--at", founder.client_address)
    assert joiner.call("SET", "key", "new") == "OK"
    assert joiner.call("GET", "key") == "new"
    founder.kill()
    founder.log = backup
    for peers in [founder, joiner], [founder]:
        founder.start(peers=peers)
        assert founder.wait() != Exit.OK
    assert "old copy of a sole voter" in founder.stderr
    assert has_loss_record(founder)


def test_old_copy_is_detected_by_a_successor_that_only_heard_of_its_later_boot(cluster):
    founder, successor = cluster.start(size=1)[1], Node(cluster, 2)
    backup = copy_running(founder)
    restore(founder, founder.log)
    successor.start("--join", founder.peer_address, peers=[successor])
    at = f"{founder.client_address},{successor.client_address}"
    raftlog("members", "replace", founder.id, successor.member, "--at", at)
    # The founder's address is no longer configured, so its handshake could be forged.
    successor.stop()
    successor.start("--join", founder.peer_address, peers=[successor])
    time.sleep(3)
    founder.kill()
    founder.log = backup
    founder.start(peers=[founder, successor])
    assert founder.wait() != Exit.OK
    assert "old copy of a sole voter" in founder.stderr
    assert successor.call("SET", "key", "new") == "OK"


def require_refusal_by_tools(copy, other):
    at = f"{copy.client_address},{other.client_address}"
    for command in ["status"], ["members"], ["backup", "--data", copy.log, "--to", "archive"]:
        result = raftlog(*command, "--at", at, status=Exit.INCOMPATIBLE)
        assert "have diverged" in result.stdout + result.stderr


def test_tools_refuse_an_old_copy_that_leads_beside_its_cluster(cluster):
    founder = cluster.start(size=1)[1]
    backup = copy_running(founder)
    # The others reject a copy that lacks a boot, so their leader cannot depose it.
    founder.stop()
    founder.start()
    others = [Node(cluster, id) for id in (2, 3)]
    for node in others:
        node.start("--join", founder.peer_address, peers=[node])
        raftlog("members", "add", node.member, "--at", founder.client_address)
    warning = "the options name no other member"
    cluster.wait_until(lambda: warning in founder.stderr, "the founder warns")
    founder.kill()
    cluster.wait_until(lambda: others[0].try_call("SET", "key", "new") == "OK", "a new leader")
    assert not any(warning in node.stderr for node in others)
    founder.log = backup
    founder.start(peers=[founder])
    cluster.wait_until(lambda: founder.try_call("DBSIZE") == 0, "the old copy leads")
    founder.call("SET", "key", "of the copy")
    # The copy's entries must not reach the archive, although it looks like a member that lags.
    options = "--data", founder.log, "--to", "archive", "--at", others[0].client_address
    assert "is a copy" in raftlog("backup", *options, status=Exit.INCOMPATIBLE).stderr
    # One of them leads, and the other follows.
    for other in others:
        require_refusal_by_tools(founder, other)
    # The copy gets the longer log, and the other node cannot serve a read.
    others[1].stop()
    for _ in range(50):
        founder.call("INCR", "counter")
    require_refusal_by_tools(founder, others[0])
    founder.kill()
    others[1].start("--join", others[0].peer_address, peers=[others[1]])
    at = ",".join(node.client_address for node in [founder, *others])
    raftlog("members", "remove", founder.id, "--at", at)


def test_tools_refuse_a_clone_at_the_address_that_the_leader_advertises(cluster):
    leader, clone, follower = cluster.start(size=1)[1], Node(cluster, 3), Node(cluster, 2)
    clone.id, clone.log = leader.id, copy_running(leader)
    leader.stop()
    leader.start("--advertise-client", clone.client_address)
    follower.start("--join", leader.peer_address, peers=[follower])
    raftlog("members", "add", follower.member, "--at", leader.client_address)
    clone.start(peers=[clone])
    cluster.wait_until(lambda: clone.try_call("DBSIZE") == 0, "the clone leads")
    for command in "status", "members":
        result = raftlog(command, "--at", follower.client_address, status=Exit.INCOMPATIBLE)
        assert "have diverged" in result.stdout + result.stderr


def test_tools_refuse_a_clone_that_leads_in_the_same_term(cluster):
    original, clone = cluster.start(size=1)[1], Node(cluster, 2)
    clone.id, clone.log = original.id, copy_running(original)
    original.stop()
    for node in original, clone:
        node.start(peers=[node])
        cluster.wait_until(lambda node=node: node.try_call("DBSIZE") == 0, "the node leads")
    require_refusal_by_tools(clone, original)
    raftlog("status", "--at", f"{original.client_address},{original.client_address}")


def test_rollback_to_an_earlier_term_halts_with_a_loss_record(cluster, follower):
    backup = copy_running(follower)
    # The third node stays up and sees the follower in the next term.
    cluster.leader().stop()
    write(cluster)
    follower.kill()
    # A leader could raise the node's term before the handshake compares it.
    cluster.wait_until(lambda: cluster.current_leader() is None, "no node is leader")
    follower.log = backup
    follower.start()
    assert follower.wait() == Exit.CORRUPT
    assert "raftlog members replace" in follower.stderr
    assert has_loss_record(follower)
