"""A client that closes its sending side gets the replies that are available, as with `nc -N`."""

import os
import socket
import ssl

import pytest

from harness import resp
from harness.certificates import Authority
from harness.cluster import HOST
from harness.process import TIMEOUT

BODY = b"x" * 1_000_000


def exchange(port, transport, *commands):
    """Sends the commands, ends the output, and returns everything that the node sends."""
    connection = socket.create_connection((HOST, port), TIMEOUT)
    if transport == "tls":
        context = ssl.create_default_context(cafile="ca.pem")
        connection = context.wrap_socket(connection, server_hostname=HOST)
    with connection, connection.makefile("rb") as reader:
        connection.sendall(b"".join(resp.encode(*command.split()) for command in commands))
        # The TLS socket's own method would also stop decrypting.
        with socket.socket(fileno=os.dup(connection.fileno())) as raw:
            raw.shutdown(socket.SHUT_WR)
        return reader.read()


@pytest.mark.parametrize(
    "transport", ["tcp", pytest.param("tls", marks=pytest.mark.needs("openssl"))]
)
def test_half_closed_connection_gets_the_available_replies(cluster, monkeypatch, transport):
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

    if transport == "tls":
        Authority("ca").issue("node")
        for name, file in {"CERT": "node.pem", "KEY": "node.key", "CA": "ca.pem"}.items():
            monkeypatch.setenv(f"RAFTLOG_TLS_{name}", file)
        cluster.client_options = {"ssl": True, "ssl_ca_certs": "ca.pem"}
    cluster.start().retry_on_election(check)
