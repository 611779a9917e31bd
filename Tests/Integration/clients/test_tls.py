"""TLS for clients, and mutual TLS between peers."""

import contextlib
import os
import re
import socket
import ssl
from pathlib import Path

import pytest

from harness import resp
from harness.certificates import Authority
from harness.cluster import HOST, Node, client_addresses, free_port
from harness.process import TIMEOUT, Exit, raftlog, run, spawn

pytestmark = pytest.mark.needs("openssl")

SETTINGS = {
    "RAFTLOG_TLS_CERT": "node.pem",
    "RAFTLOG_TLS_KEY": "node.key",
    "RAFTLOG_TLS_CA": "node-ca.pem",
}


@pytest.fixture(autouse=True)
def tls(scratch, cluster, monkeypatch):
    Authority("node-ca").issue("node")
    Authority("foreign-ca").issue("foreign")
    for name, value in SETTINGS.items():
        monkeypatch.setenv(name, value)
    cluster.client_options = {"ssl": True, "ssl_ca_certs": "node-ca.pem"}


def wait_for_rejection(cluster, reason):
    def is_logged():
        lines = (cluster[1].stderr + cluster[2].stderr).splitlines()
        # Only the listening side logs a peer without its ID.
        return any("peer=unknown" in line and reason in line for line in lines)

    cluster.wait_until(is_logged, f"a peer is rejected with '{reason}'")


@pytest.mark.needs("redis-cli")
def test_redis_cli_writes_and_reads_over_tls(cluster):
    def check():
        command = ["redis-cli", "--tls", "--cacert", "node-ca.pem", "-p"]
        assert run(*command, cluster[1].client_port, "SET", "a", "1").lines == ["OK"]
        assert run(*command, cluster[2].client_port, "GET", "a").lines == ["1"]

    cluster.start().retry_on_election(check)
    cluster.stop()


@pytest.mark.parametrize("key", ["ed25519", "ec -pkeyopt ec_paramgen_curve:P-521", "rsa:2048"])
def test_peers_and_tools_accept_other_key_types(cluster, key):
    Authority("node-ca").issue("node", key=key)
    cluster.start()
    command = "status", "--at", client_addresses(cluster), "--tls-ca", "node-ca.pem"
    cluster.retry_on_election(lambda: raftlog(*command))
    cluster.stop()


def test_plaintext_client_is_disconnected(cluster):
    with resp.Connection(cluster.start(size=1)[1].client_port) as client:
        client.send(resp.encode(b"PING"))
        assert b"PONG" not in client.read_until_closed()
    cluster.stop()


@pytest.mark.parametrize(
    "settings, reason",
    [
        ({"RAFTLOG_TLS_CERT": "foreign.pem", "RAFTLOG_TLS_KEY": "foreign.key"}, "trusted CA"),
        (dict.fromkeys(SETTINGS), "not using TLS"),
    ],
    ids=["untrusted_certificate", "plaintext"],
)
def test_misconfigured_peer_is_rejected_until_corrected(cluster, settings, reason):
    node = cluster.start()[3]
    node.kill()
    node.start(env=settings)
    wait_for_rejection(cluster, reason)
    cluster.wait_until(lambda: cluster[1].try_call("SET", "a", "2") == "OK", "a write succeeds")
    node.kill()
    node.start()
    cluster.wait_until(lambda: node.try_call("GET", "a") == "2", "the node has caught up")
    cluster.stop()


def test_peer_without_certificate_is_rejected(cluster):
    context = ssl.create_default_context(cafile="node-ca.pem")
    connection = socket.create_connection((HOST, cluster.start()[1].peer_port), TIMEOUT)
    peer = context.wrap_socket(connection, server_hostname=HOST, do_handshake_on_connect=False)
    with peer, contextlib.suppress(ssl.SSLError, ConnectionError):
        peer.do_handshake()
        assert peer.recv(1) == b""
    wait_for_rejection(cluster, "no certificate")
    cluster.stop()


def test_status_command_verifies_node_certificates(cluster):
    command = ["status", "--at", client_addresses(cluster.start()), "--tls-ca"]
    cluster.retry_on_election(lambda: raftlog(*command, "node-ca.pem"))
    raftlog(*command, "foreign-ca.pem", status=Exit.IO_ERROR)
    cluster.stop()


def test_mismatched_key_is_reported_with_both_file_names(cluster):
    node = Node(cluster, 1)
    node.start(peers=[node], env={"RAFTLOG_TLS_KEY": "foreign.key"})
    assert node.wait() == Exit.USAGE
    assert "node.pem" in node.stderr and "foreign.key" in node.stderr


def test_tls_allows_network_address_with_warning_about_anonymous_clients(cluster):
    node = cluster.start("--client", f"0.0.0.0:{free_port()}", size=1)[1]
    cluster.wait_until(lambda: "client port is unauthenticated" in node.stderr, "the node warns")


def test_tls_error_after_request_reports_unknown_outcome():
    """A fake leader receives the change, and then sends a corrupt TLS record."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain("node.pem", "node.key")
    with socket.create_server((HOST, 0)) as server:
        server.settimeout(TIMEOUT)
        options = ["--at", f"{HOST}:{server.getsockname()[1]}", "--tls-ca", "node-ca.pem"]
        command = spawn("raftlog", "members", "remove", 2, *options, stderr="error")
        while True:
            with context.wrap_socket(server.accept()[0], server_side=True) as client:
                if b"REMOVE" in client.recv(1000):
                    os.write(client.fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))
                    assert command.wait(TIMEOUT) == Exit.IO_ERROR
                    break
                client.sendall(b"$13\r\nrole:leader\r\n\r\n")
    assert re.search("TLS: .*may have been applied", Path("error").read_text())


def test_commands_without_tls_suggest_it(cluster):
    at = ["--at", cluster.start(size=1)[1].client_address]
    for command in ("status", "scrub"):
        for password in (None, "secret"):
            env = {"COLUMNS": 200, "RAFTLOG_REQUIREPASS": password}
            result = raftlog(command, *at, env=env, status=Exit.IO_ERROR)
            assert "pass --tls-ca" in result.stdout + result.stderr
