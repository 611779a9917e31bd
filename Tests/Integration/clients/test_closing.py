"""The end of a connection: a half-close as with `nc -N`, `CLIENT KILL` and a shutdown."""

import os
import signal
import socket
import ssl
import time

import pytest

from harness import resp
from harness.certificates import Authority
from harness.cluster import HOST
from harness.process import TIMEOUT, Exit, raftlog

BODY = b"x" * 1_000_000


@pytest.fixture(params=["tcp", pytest.param("tls", marks=pytest.mark.needs("openssl"))])
def transport(request, cluster, monkeypatch):
    if request.param == "tls":
        Authority("ca").issue("node")
        for name, file in {"CERT": "node.pem", "KEY": "node.key", "CA": "ca.pem"}.items():
            monkeypatch.setenv(f"RAFTLOG_TLS_{name}", file)
        cluster.client_options = {"ssl": True, "ssl_ca_certs": "ca.pem"}
    return request.param


def connect(port, transport):
    connection = socket.create_connection((HOST, port), TIMEOUT)
    if transport == "tcp":
        return connection
    context = ssl.create_default_context(cafile="ca.pem")
    return context.wrap_socket(connection, server_hostname=HOST)


def exchange(port, transport, *commands):
    """Sends the commands, ends the output, and returns everything that the node sends."""
    connection = connect(port, transport)
    with connection, connection.makefile("rb") as reader:
        connection.sendall(b"".join(resp.encode(*command.split()) for command in commands))
        # The TLS socket's own method would also stop decrypting.
        with socket.socket(fileno=os.dup(connection.fileno())) as raw:
            raw.shutdown(socket.SHUT_WR)
        return reader.read()


def test_half_closed_connection_gets_the_available_replies(cluster, transport):
    def check():
        leader = cluster.leader()
        leader.call("FLUSHALL")
        leader.call("SET", "value", BODY)
        leader.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
        for n in range(1, 9):
            leader.call("XADD", "s", n, "f", BODY)
        port = cluster.follower().client_port
        consume = b"XREADGROUP GROUP g c BLOCK 0 STREAMS s >"
        assert exchange(port, transport, b"XREAD BLOCK 0 STREAMS s 0").count(BODY) == 8
        replies = exchange(port, transport, consume, consume)
        assert replies.count(BODY) == 8 and replies.endswith(b"\r\n*-1\r\n")
        replies = exchange(port, transport, *[b"GET value"] * 16, b"QUIT")
        assert replies.count(BODY) == 16 and replies.endswith(b"\r\n+OK\r\n")
        replies = exchange(leader.client_port, transport, b"SET k v", b"WAIT 3 0")
        assert replies in (b"+OK\r\n:1\r\n", b"+OK\r\n:2\r\n")

    cluster.start().retry_on_election(check)


def block(cluster, node, transport, requests):
    connection = connect(node.client_port, transport)
    connection.sendall(requests)
    cluster.wait_until(lambda: "blocked_clients:1\r" in node.call("INFO"), "the client blocks")
    return connection


def test_killed_client_takes_no_record_and_runs_no_further_command(cluster, transport):
    node = cluster.start(size=1).leader()
    node.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    with block(cluster, node, transport, b"XREADGROUP GROUP g c BLOCK 0 STREAMS s >\nSET k v\n"):
        with connect(node.client_port, transport) as killer, killer.makefile("rb") as replies:
            killer.sendall(
                b"CLIENT KILL SKIPME yes\nXADD s 1 f v\nSET x y\nXPENDING s g\nEXISTS k\nQUIT\n"
            )
            assert replies.read().endswith(b"*4\r\n:0\r\n$-1\r\n$-1\r\n*-1\r\n:0\r\n+OK\r\n")


def test_shutdown_ends_a_wait_with_an_error(cluster, transport):
    node = cluster.start(size=1).leader()
    with block(cluster, node, transport, b"XREAD BLOCK 0 STREAMS s $\n") as reader:
        node.process.terminate()
        assert reader.recv(100).startswith(b"-CLUSTERDOWN the node is shutting down")
    assert node.wait() == Exit.OK


@pytest.mark.linux
def test_late_input_does_not_reset_replies_that_are_still_in_the_kernel(cluster):
    node = cluster.start(size=1).leader()
    node.call("SET", "value", BODY)
    with connect(node.client_port, "tcp") as connection, connection.makefile("rb") as reader:
        connection.sendall(b"GET value\nQUIT\n")
        # No event shows that the node's two seconds of lingering have passed.
        time.sleep(3)
        connection.sendall(b"PING\n")
        assert reader.read().endswith(BODY + b"\r\n+OK\r\n")


def test_consumer_that_disconnects_behind_a_long_pipeline_takes_no_record(cluster):
    node = cluster.start(size=1).leader()
    node.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    with block(cluster, node, "tcp", b"XREADGROUP GROUP g c BLOCK 0 STREAMS s >\n") as consumer:
        consumer.sendall(resp.encode(b"ECHO", BODY) * 12)
    cluster.wait_until(lambda: "blocked_clients:0\r" in node.call("INFO"), "the wait ends")
    node.call("XADD", "s", 1, "f", "v")
    assert node.call("XPENDING", "s", "g")[0] == 0


def test_scrub_gives_up_on_a_frozen_node(cluster):
    node = cluster.start(size=1).leader()
    node.process.send_signal(signal.SIGSTOP)
    try:
        result = raftlog("scrub", "--at", node.client_address, status=Exit.IO_ERROR)
    finally:
        node.process.send_signal(signal.SIGCONT)
    assert node.client_address in result.stderr and "timed out" in result.stderr
