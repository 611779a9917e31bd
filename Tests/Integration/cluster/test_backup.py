"""`raftlog backup` and `raftlog restore` on clusters, including the drill in the backup guide."""

import contextlib
import itertools
import os
import re
import shlex
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
import redis

from harness.cluster import Node, client_addresses, free_port, load_balancer
from harness.log import Log
from harness.process import REPOSITORY, Exit, raftlog, run, spawn, walinspect


class Guide:
    """Provides the commands of the guide in order, with the paths and addresses of the test."""

    def __init__(self):
        text = (REPOSITORY / "Docs/Guides/Backup.md").read_text("utf-8")
        text = re.sub(
            r"(?s)\n## (Prove that|Continuous archiving|Archives in S3).*?(?=\n## )", "", text
        )
        blocks = "".join(re.findall(r"(?s)```sh\n(.*?)```", text)).replace("\\\n", "")
        self.commands = [line.strip() for line in blocks.splitlines() if line.strip()]

    def next(self):
        return self.commands.pop(0)


def adapt(command, node, first=None, **values):
    """Adapts a command for `node`. `first` is the restored node, if that is another one."""
    first = first or node
    replacements = {
        "/var/lib/raftlog": node.log,
        "/mnt/backup/raftlog": "archive",
        "10.0.0.1:7001": first.peer_address,
        "10.0.0.1:6379": first.client_address,
        "2=10.0.0.2:7001": node.member,
        "10.0.0.2:6379": node.client_address,
        "--config security.env": "",  # The nodes of the test use loopback addresses.
        "--id 2": f"--id {node.id}",
        "5820": values.get("index"),
        "2026-03-01T14:30:00Z": values.get("time"),
    }
    pattern = "|".join(map(re.escape, replacements))
    return shlex.split(re.sub(pattern, lambda match: str(replacements[match[0]]), command))


def serve(command, node, first=None):
    arguments = [*adapt(command, node, first), "--metrics", f"{node.host}:{node.admin_port}"]
    output = Path(f"node-{node.id}.stderr").absolute()
    node.process = spawn(*arguments, stdout=output, stderr=output)


def contents(node):
    """The keys, the stream and its consumer group."""
    return {
        "keys": {key: node.call("GET", key) for key in node.call("KEYS", "user:*")},
        "records": node.call("XRANGE", "events", "-", "+"),
        "groups": node.call("XINFO", "GROUPS", "events"),
        "consumers": [c[:4] for c in node.call("XINFO", "CONSUMERS", "events", "g")],
        "pending": [
            (r[0], r[1], r[3]) for r in node.call("XPENDING", "events", "g", "-", "+", 9999)
        ],
    }


def write(cluster, name, count=5):
    def attempt():
        node = cluster.leader()
        for n in range(count):
            node.call("SET", f"user:{name}:{n}", n)
            node.call("XADD", "events", "*", name, n)
        ((_, records),) = node.call(
            "XREADGROUP", "GROUP", "g", name, "COUNT", 3, "STREAMS", "events", ">"
        )
        node.call("XACK", "events", "g", records[0][0])

    cluster.retry_on_election(attempt)


@contextlib.contextmanager
def background_writes(cluster):
    """Writes through all nodes. Yields the set of the acknowledged keys and record IDs."""
    acknowledged, done = set(), threading.Event()

    def loop():
        for n, node in enumerate(itertools.cycle(cluster)):
            if done.wait(0.005):
                return
            if node.try_call("SET", f"user:background:{n}", n):
                acknowledged.add(f"user:background:{n}")
            if id := node.try_call("XADD", "events", "*", "background", n):
                acknowledged.add(id)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(loop)
        try:
            yield acknowledged
        finally:
            done.set()
        writer.result()


def create_group(cluster):
    command = ("XGROUP", "CREATE", "events", "g", 0, "MKSTREAM")
    cluster.wait_until(
        lambda: cluster[1].try_call(*command) or cluster[1].try_call("EXISTS", "events"),
        "the group exists",
    )


def wait_for_commit_hint(node):
    applied = node.cluster.converge()
    node.cluster.wait_until(
        lambda: node.log.watermark().commit >= applied, "the commit is recorded"
    )
    return applied


def restore(node, *arguments, data="restored", archive="archive"):
    node.log = Log(Path(data).absolute())
    address = ["--id", node.id, "--address", node.peer_address]
    raftlog("restore", "--from", archive, "--data", node.log, *address, *arguments)
    node.start(peers=[node])
    node.cluster.wait_until_ready()


@pytest.mark.needs("redis-cli")
def test_drill_proves_that_a_backup_restores(cluster, store):
    node = cluster.start()[2]
    cluster.retry_on_election(lambda: cluster.leader().call("MSET", "a", 1, "b", 2, "c", 3))
    text = (REPOSITORY / "Docs/Guides/Backup.md").read_text("utf-8")
    replacements = {
        "/var/lib/raftlog": node.log,
        "/mnt/backup/raftlog": store.url("archive"),
        "10.0.0.1:6379": client_addresses(cluster),
        "6400": free_port(),
    }
    script = re.search(r"(?s)```sh\n(.*?)```", text)[1]
    script = re.sub("|".join(replacements), lambda match: str(replacements[match[0]]), script)
    result = run("bash", "-ec", script)
    assert result.stdout.endswith("\n3\n") and "warning: keys" in result.stderr


def test_member_that_joined_beside_a_removed_one_is_backed_up(cluster):
    leader = cluster.start().leader()
    old, new = Node(cluster, 4), Node(cluster, 5)
    at = ["--at", client_addresses(cluster)]
    for node in old, new:
        node.start("--join", leader.peer_address, peers=[node])
    raftlog("members", "add", old.member, *at)
    # The new node passes through a configuration that lists only the old one, and asks it.
    for key in range(40):
        cluster.leader().call("SET", key, os.urandom(500_000))
    raftlog("members", "remove", old.id, *at)
    raftlog("members", "add", new.member, *at)
    new.stop()
    raftlog("backup", "--data", new.log, "--to", "archive")


def test_restore_on_every_host_gives_no_second_cluster(cluster):
    leader = cluster.start().leader()
    raftlog("backup", "--data", leader.log, "--to", "archive")
    raftlog("restore", "--from", "archive", "--data", "new")
    options = ["--id=1", "--data=new", f"--client=127.0.0.1:{free_port()}"]
    own = f"--peers=1=127.0.0.1:{free_port()}"
    for others in [f"{own},{cluster[2].member}"], [own, "--join", leader.peer_address]:
        assert "of one node" in raftlog("serve", *options, *others, status=Exit.USAGE).stderr
    other = next(node for node in cluster if node is not leader)
    other.stop()
    other.log = Log(Path("other").absolute())
    raftlog("restore", "--from", "archive", "--data", other.log, "--id", other.id)
    other.start(peers=[other])
    cluster.wait_until(lambda: other.try_call("SET", "key", 1), "the restored node runs")
    status = raftlog("status", "--at", client_addresses(cluster), status=Exit.INCOMPATIBLE)
    assert "different clusters" in status.stdout
    at = client_addresses(cluster)
    raftlog("members", "remove", other.id, "--at", at, status=Exit.INCOMPATIBLE)
    arguments = ["--data", leader.log, "--to", "archive", "--at", other.client_address]
    assert "belongs to" in raftlog("backup", *arguments, status=Exit.INCOMPATIBLE).stderr


def test_backup_of_a_stale_member_fails_if_the_cluster_is_asked(cluster):
    stale = cluster.start()[1]
    wait_for_commit_hint(stale)
    stale.stop()
    cluster.retry_on_election(lambda: cluster.leader().call("SET", "key", 1))
    arguments = ["backup", "--data", stale.log, "--to", "archive"]
    assert "The last entry is from" in raftlog(*arguments).stdout
    result = raftlog(*arguments, "--at", client_addresses(cluster), status=Exit.FILE_MISSING)
    assert "lacks the committed" in result.stderr


def test_backup_that_waits_for_its_member_survives_an_election(cluster):
    leader = cluster.start().leader()
    member, successor = (node for node in cluster if node is not leader)
    wait_for_commit_hint(member)
    member.process.send_signal(signal.SIGSTOP)
    leader.call("SET", "key", 1)
    at = leader.client_address
    backup = spawn("raftlog", "backup", "--data", member.log, "--to", "archive", "--at", at)
    time.sleep(0.5)
    leader.try_call("RAFT", "TRANSFER", successor.id)
    member.process.send_signal(signal.SIGCONT)
    assert backup.wait(60) == Exit.OK


@pytest.mark.extended
@pytest.mark.needs("haproxy")
def test_backup_through_a_load_balancer_ignores_a_stale_member(cluster):
    stale = cluster.start()[1]
    wait_for_commit_hint(stale)
    stale.stop()
    cluster.retry_on_election(lambda: cluster.leader().call("SET", "key", 1))
    leader = cluster.leader()
    # The leader cannot reach the member on another port.
    stale.start("--listen", f"{stale.host}:{free_port()}")
    cluster.wait_until(stale.status, "the stale member answers")
    at = load_balancer([stale, leader])
    raftlog("backup", "--data", stale.log, "--to", "archive", "--at", at, status=Exit.FILE_MISSING)


@pytest.mark.extended
def test_disaster_recovery_drill_from_the_guide(cluster):
    guide = Guide()
    backup = guide.next()
    cluster.start()
    create_group(cluster)
    for name in "abc":
        write(cluster, name)
        leader = cluster.leader()
        if name != "c":
            leader.call("RAFT", "SNAPSHOT")
        leader.kill()
        run(*adapt(backup, cluster.leader()))
        leader.start()
    write(cluster, "d")
    expected = cluster.retry_on_election(lambda: contents(cluster[1]))
    cluster.retry_on_election(lambda: cluster[1].call("FLUSHALL"))
    wait_for_commit_hint(cluster[2])
    run(*adapt(backup, cluster[2]))
    for node in cluster:
        node.kill()
        shutil.rmtree(node.log.path)

    first = cluster[1]
    assert "restore points: " in run(*adapt(guide.next(), first)).stdout
    assert "verdict: clean" in run(*adapt(guide.next(), first)).stdout
    dump = run(*adapt(guide.next(), first)).stdout
    index, time = re.search(r"entry (\d+): term \d+, (\S+),.*\n +FLUSHALL", dump).groups()
    run(*adapt(guide.next(), first, index=int(index) - 1))
    serve(guide.next(), first)
    cluster.wait_until_ready()
    join, add = guide.next(), guide.next()
    for node in cluster[2], cluster[3]:
        serve(join, node, first)
        run(*adapt(add, node, first))
    for node in cluster:
        assert cluster.retry_on_election(lambda node=node: contents(node)) == expected
    refusal = run(*adapt(backup, first), status=Exit.INCOMPATIBLE)
    assert "archive of another cluster" in refusal.stderr
    cluster.stop_and_verify()

    first.log = Log("by-time")
    time = datetime.fromisoformat(time.replace("Z", "+00:00")) - timedelta(milliseconds=1)
    result = run(*adapt(guide.next(), first, time=time.isoformat(timespec="milliseconds")))
    assert f"through index {int(index) - 1} " in result.stdout
    assert guide.commands == []


@pytest.mark.extended
def test_disaster_recovery_drill_with_continuous_archiving(cluster, store):
    archive, new_archive = store.url("archive"), store.url("new-archive")
    # Archiving starts later, so its first snapshot needs the records that the log retains.
    cluster.start()
    create_group(cluster)
    write(cluster, "a")
    cluster.converge()
    for node in cluster:
        node.call("RAFT", "SNAPSHOT")
    cluster.stop()
    cluster.arguments = ("--archive", archive, "--archive-every=200ms", "--snapshot-entries=10")
    for node in cluster:
        node.start()
    with background_writes(cluster) as acknowledged:
        for name in "bcd":
            write(cluster, name)
            leader = cluster.leader()
            leader.kill()
            write(cluster, name.upper())
            leader.start()
    # A write whose reply was lost can still be in flight until the logs agree.
    cluster.converge()
    expected = cluster.retry_on_election(lambda: contents(cluster.leader()))
    assert acknowledged and acknowledged <= {*expected["keys"], *dict(expected["records"])}
    assert expected["pending"]
    cluster.retry_on_election(lambda: cluster.leader().call("FLUSHALL"))
    flushed = cluster.converge()
    cluster.wait_until(
        lambda: (cluster.leader().metric("raftlog_archive_index") or 0) >= flushed,
        "FLUSHALL is archived",
    )
    for node in cluster:
        node.kill()
        shutil.rmtree(node.log.path)

    dump = walinspect("dump", archive, "--key", "none").stdout
    index = int(re.search(r"entry (\d+):.*\n +FLUSHALL", dump)[1])
    cluster.arguments = ("--archive", new_archive)
    first = cluster[1]
    restore(first, "--to-index", index - 1, archive=archive)
    for node in cluster[2], cluster[3]:
        node.start("--join", first.peer_address, peers=[node])
        raftlog("members", "add", node.member, "--at", first.client_address)
    for node in cluster:
        assert cluster.retry_on_election(lambda node=node: contents(node)) == expected
    cluster.wait_until(
        lambda: (cluster.leader().metric("raftlog_archive_index") or 0) >= index, "a new archive"
    )
    # The added nodes are voters and have the data.
    first.kill()
    assert cluster.retry_on_election(lambda: contents(cluster.leader())) == expected
    first.start(peers=[first])
    cluster.stop_and_verify()
    assert "verdict: clean" in walinspect("verify", new_archive).stdout


def test_restore_keeps_streams_ends_sessions_and_stops_at_a_time(cluster):
    node = cluster.start(size=1)[1]
    create_group(cluster)
    write(cluster, "a")
    node.call("RAFT", "SNAPSHOT")
    session = node.call("RAFT", "SESSION")
    write(cluster, "b")
    expected = contents(node)
    raftlog("backup", "--data", node.log, "--to", "archive")
    node.call("FLUSHALL")
    later_session = node.call("RAFT", "SESSION")
    term = node.status()["term"]
    node.stop()
    assert "added 1 object," in raftlog("backup", "--data", node.log, "--to", "archive").stdout

    flush = walinspect("dump", "--json", "--key", "none", "archive").records[0]
    time = datetime.fromisoformat(flush["time"].replace("Z", "+00:00")) - timedelta(milliseconds=1)
    time = time.astimezone(timezone(timedelta(hours=2)))
    restore(node, "--to-time", time.isoformat(timespec="milliseconds"))
    assert contents(node) == expected
    assert node.status()["term"] > term
    with pytest.raises(redis.ResponseError, match="SESSIONEXPIRED"):
        node.call("RAFT", "SESSION", session, 1, "SET", "key", 1)
    assert node.call("RAFT", "SESSION") > later_session


def test_backup_and_recovery_of_a_group_fail_if_its_host_was_removed(cluster):
    node = cluster.start(size=1)[1]
    node.stop()
    shutil.copytree(node.log.path, "host/group@1")
    Path("host/HOST").touch()
    backup = "backup", "--data", "host/group@1", "--to", "archive"
    raftlog(*backup)
    Path("host/REMOVED").touch()
    assert "the host was removed" in raftlog(*backup, status=Exit.FILE_MISSING).stderr
    recovery = "recover-quorum", "--data", "host/group@1", "--into", "new"
    assert "not known to be a member" in raftlog(*recovery, status=Exit.USAGE).stderr


def test_host_is_not_mistaken_for_an_archive(cluster):
    node = cluster.start(size=1)[1]
    node.stop()
    for name in ("directory", "550e8400-e29b-41d4-a716-446655440000.orders@1"):
        shutil.copytree(node.log.path, f"host/{name}")
    Path("host/HOST").touch()
    assert "HOST is corrupt" in walinspect("verify", "host", status=Exit.CORRUPT).stdout
    Path("host/HOST").write_text("raftlog host 1, format 1\n")
    assert ".orders@1" in walinspect("ls", "host").stdout
    raftlog("backup", "--data=host/directory", "--to=host", status=Exit.USAGE)
    raftlog("backup", "--data=host/directory", "--to=archive")
    shutil.rmtree("host/directory")
    os.mkdir("host/directory")
    assert "lists the groups" in walinspect("verify", "host", status=Exit.FILE_MISSING).stdout
    shutil.copytree("archive", "host", dirs_exist_ok=True)
    assert "both a log and an archive" in walinspect("verify", "host", status=Exit.USAGE).stderr


def test_each_quorum_recovery_ends_the_sessions_and_issues_other_ids(cluster):
    node = cluster.start(size=1)[1]
    sessions = [node.call("RAFT", "SESSION")]
    node.stop()
    shutil.copytree(node.log.path, "survivor")
    for recovers in (False, True, True):
        if recovers:
            shutil.rmtree(node.log.path)
            raftlog("recover-quorum", "--data", "survivor", "--into", node.log)
        node.start()
        cluster.wait_until_ready()
        new = node.call("RAFT", "SESSION")
        assert new not in sessions and new < 2**53
        node.kill()
        node.start()
        cluster.wait_until_ready()
        assert node.call("RAFT", "SESSION", new, 1, "INCR", "n") == 1
        for old in sessions if recovers else []:
            with pytest.raises(redis.ResponseError, match="SESSIONEXPIRED"):
                node.call("RAFT", "SESSION", old, 1, "INCR", "n")
        sessions.append(new)
        node.stop()


@pytest.mark.extended
def test_backup_excludes_uncommitted_entries(cluster):
    leader = cluster.start().leader()
    cluster.retry_on_election(lambda: leader.call("SET", "committed", 1))
    leader = cluster.leader()
    applied = wait_for_commit_hint(leader)
    for node in cluster:
        if node is not leader:
            node.kill()
    threading.Thread(target=leader.try_call, args=("SET", "uncommitted", 1), daemon=True).start()
    cluster.wait_until(lambda: leader.status()["durable"] > applied, "the entry is stored")
    result = raftlog("backup", "--data", leader.log, "--to", "archive", status=Exit.FILE_MISSING)
    assert f"through index {applied} " in result.stderr and "recover-quorum" in result.stderr
    assert "uncommitted" not in walinspect("dump", "archive").stdout


@pytest.mark.extended
def test_restore_uses_an_older_snapshot_if_the_newest_is_corrupt(cluster):
    node = cluster.start(size=1)[1]
    create_group(cluster)
    for name in "ab":
        write(cluster, name)
        node.call("RAFT", "SNAPSHOT")
        wait_for_commit_hint(node)
        raftlog("backup", "--data", node.log, "--to", "archive")
    expected = contents(node)
    node.kill()
    newest = max(Path("archive").glob("*/snapshot-*"))
    data = bytearray(newest.read_bytes())
    data[-50] ^= 1
    newest.write_bytes(data)
    assert newest.name in walinspect("verify", "archive", status=Exit.CORRUPT).stdout
    restore(node)
    assert contents(node) == expected
