"""A node that cannot serve says so everywhere, and releases the clients that wait for it."""

import contextlib
import json
import os
import pty
import resource
import socket
from pathlib import Path

import pytest
import redis

from harness.cluster import HOST, Node, client_addresses
from harness.faults import SlowDisk
from harness.process import TIMEOUT, Exit, raftlog, spawn
from harness.resp import Connection, encode


def block_reader(node):
    """Returns a connection that is blocked in `XREAD BLOCK 0`."""
    reader = Connection(node.client_port)
    reader.send(encode(b"XREAD", b"BLOCK", b"0", b"STREAMS", b"stream", b"$"))
    node.cluster.wait_until(
        lambda: "blocked_clients:1" in node.call("INFO", "clients"), "the reader is blocked"
    )
    return reader


def assert_not_ready(node, reason):
    node.cluster.wait_until(
        lambda: node.get("/readyz")[1].startswith(f"{reason}: "), f"{node} reports {reason}"
    )
    assert node.get("/readyz")[0] == 503
    assert node.get("/healthz")[0] == 200
    assert node.metric("raftlog_ready") == 0
    status = node.status()
    assert (status["ready"], status["reason"]) == ("no", reason)
    page = json.loads(node.get("/status")[1])
    assert (page["isReady"], page["reason"]) == (False, reason)
    # The command also contacts the leader if the node knows one.
    failures = (Exit.RECOVERABLE, Exit.IO_ERROR)
    table = raftlog("status", "--at", node.client_address, status=failures).stdout
    assert f"node {node.id} is not ready ({reason})" in table


def start_single_node(cluster, **options):
    cluster.nodes = [Node(cluster, 1)]
    cluster[1].start(**options)
    cluster.wait_until_ready()
    return cluster[1]


@pytest.mark.linux
@pytest.mark.parametrize(
    "victim",
    [
        "single",
        pytest.param("leader", marks=pytest.mark.extended),
        pytest.param("follower", marks=pytest.mark.extended),
    ],
)
def test_node_with_hung_disk_is_not_ready_and_releases_clients(cluster, fault_library, victim):
    cluster.nodes = [Node(cluster, id) for id in range(1, 2 if victim == "single" else 4)]
    disks = {node: SlowDisk(fault_library, node.log.path) for node in cluster}
    for node in cluster:
        node.start(env=disks[node].env)
    cluster.wait_until_ready()
    node = cluster.follower() if victim == "follower" else cluster.leader()

    with block_reader(node) as reader, Connection(node.client_port) as writer:
        disks[node].hang()
        assert writer.call(b"SET", b"key", b"value").startswith(b"-UNKNOWNOUTCOME")
        assert reader.read_reply().startswith(b"-CLUSTERDOWN")
        assert reader.read_until_closed() == writer.read_until_closed() == b""
    assert_not_ready(node, "diskStalled")

    disks[node].delay(0)
    cluster.wait_until_ready()
    assert node.metric("raftlog_ready") == 1
    assert cluster.retry_on_election(lambda: node.call("SET", "key", "again")) == "OK"
    cluster.stop_and_verify()


@pytest.mark.extended
@pytest.mark.parametrize("is_down", [False, True])
def test_removed_node_says_so_and_does_not_wait_for_a_leader(cluster, is_down):
    node = cluster.start("--leader-timeout", "1h").follower()
    reader = None if is_down else block_reader(node)
    if is_down:
        node.kill()
    cluster.nodes.remove(node)
    raftlog("members", "remove", node.id, "--at", client_addresses([*cluster, node]))
    if is_down:
        node.start(peers=[*cluster, node])
    else:
        with reader:
            assert reader.read_reply().startswith(b"-CLUSTERDOWN this node was removed")
    assert_not_ready(node, "removed")
    for command in [(b"SET", b"key", b"value"), (b"GET", b"key")]:
        with Connection(node.client_port) as client:
            assert client.call(*command).startswith(b"-CLUSTERDOWN this node was removed")
            assert client.read_until_closed() == b""
    node.stop()
    cluster.stop()


@pytest.mark.extended
def test_status_reports_a_killed_follower_of_an_idle_cluster(cluster):
    follower = cluster.start().follower()
    follower.kill()

    def unresponsive():
        members = json.loads(cluster.leader().get("/status")[1])["members"]
        return [member["id"] for member in members if member["isUnresponsive"]]

    cluster.wait_until(lambda: unresponsive() == [follower.id], "the leader misses the follower")

    def check():
        table = raftlog("status", "--at", client_addresses(cluster), status=Exit.RECOVERABLE)
        assert f"node {follower.id} is not responding" in table.stdout
        rows = raftlog("members", "--at", client_addresses(cluster)).lines
        assert "not responding" in rows[follower.id]

    cluster.retry_on_election(check)
    cluster.stop()


def test_node_is_not_ready_while_it_drains_its_clients(cluster):
    node = cluster.start(size=1)[1]
    # The server waits for this client to close its end of the connection.
    with Connection(node.client_port) as client:
        assert client.call(b"PING") == b"+PONG\r\n"
        node.process.terminate()
        assert client.read_until_closed() == b""
        status, body = node.get("/readyz")
        # On a busy host, the node may have stopped waiting for the client and exited.
        assert status is None or (status, body.split(":")[0]) == (503, "shuttingDown")
    assert node.wait() == Exit.OK


@pytest.mark.linux
def test_idle_connections_starve_neither_health_checks_nor_the_log(cluster):
    limit = (128, 128)
    node = start_single_node(
        cluster, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, limit)
    )
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(Connection(node.client_port))
        for _ in range(150):
            for port in (node.client_port, node.peer_port, node.admin_port):
                stack.enter_context(socket.create_connection((HOST, port)))
        assert node.get("/readyz") == (200, "ready\n")
        assert len(os.listdir(f"/proc/{node.process.pid}/fd")) < limit[0]
        assert client.call(b"SET", b"key", b"value") == b"+OK\r\n"
        assert client.call(b"RAFT", b"SNAPSHOT").startswith(b":")
    cluster.stop_and_verify()
    assert "file descriptor" not in node.stderr


@pytest.mark.extended
def test_http_client_cannot_extend_the_header_timeout(cluster):
    node = cluster.start(size=1)[1]
    with socket.create_connection((HOST, node.admin_port)) as slow:
        slow.sendall(b"GET /readyz HTTP/1.1\r\nx: ")

        def is_closed():
            try:
                slow.sendall(b"y")
            except ConnectionError:
                return True

        cluster.wait_until(is_closed, "the node closes the connection")
    cluster.stop()


@pytest.mark.linux
def test_node_waits_for_a_descriptor_instead_of_halting(cluster, inject):
    node = cluster.start(size=1)[1]
    node.stop()
    # The first two calls rewrite the manifests during startup.
    fault = inject(node.log.path, "openat", "EMFILE", nth=3, count=20, files="MANIFEST*")
    node.start(env=fault.env)
    cluster.wait_until_ready()
    assert fault.hits == []
    (node.log.path / "MANIFEST-0").unlink()
    assert node.call("RAFT", "SCRUB")[1] == 1
    assert len(fault.hits) == 20
    assert node.call("SET", "key", "value") == "OK"
    cluster.stop_and_verify()
    assert node.stderr.count("waiting for a file descriptor") == 1


@pytest.mark.parametrize("option, code", [("--maxmemory", "OOM"), ("--log-max", "MISCONF")])
def test_status_notes_a_limit_that_rejects_writes(cluster, option, code):
    node = cluster.start(option, "8MB", "--snapshot-every", "off", size=1)[1]

    def table():
        return raftlog("status", "--at", node.client_address).stdout

    def is_noted():
        with pytest.raises(redis.ResponseError, match="maxmemory|MISCONF"):
            for _ in range(200):
                node.call("SET", os.urandom(8), os.urandom(128 << 10))
        return code in table()

    def is_cleared():
        node.try_call("RAFT", "SNAPSHOT")
        return code not in table()

    assert code not in table()
    cluster.wait_until(is_noted, "the table has a note")
    node.call("FLUSHALL")
    cluster.wait_until(is_cleared, "the note disappears")
    cluster.stop()


def test_members_prints_details_on_lines_and_escapes_the_reply():
    with socket.create_server((HOST, 0)) as server:
        server.settimeout(TIMEOUT)
        at = f"{HOST}:{server.getsockname()[1]}"
        command = spawn("raftlog", "members", "--at", at, stderr="error")
        with server.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"-NOAUTH line\nbreak\r\n")
            assert command.wait(TIMEOUT) == Exit.IO_ERROR
    summary, detail = Path("error").read_text().splitlines()
    assert summary == "raftlog: access denied"
    assert detail.startswith(rf"  {at}: NOAUTH line\nbreak")


@pytest.mark.extended
def test_members_says_on_a_terminal_that_it_waits_for_a_leader(cluster):
    address = Node(cluster, 1).client_address
    primary, secondary = pty.openpty()
    with open(primary, "rb", buffering=0) as terminal, open(secondary, "wb") as stderr:
        raftlog("members", "--at", address, stderr=stderr, status=Exit.IO_ERROR)
        output = b""
        while b"cannot connect" not in output:
            output += terminal.read(4096)
    assert b"waiting for a leader" in output
    assert f"is running\r\n  {address}: cannot connect".encode() in output
