"""TLS for clients, and mutual TLS between peers."""

import contextlib
import socket
import ssl
from pathlib import Path

import pytest

from harness import resp
from harness.cluster import HOST, Node, client_addresses
from harness.process import TIMEOUT, Exit, raftlog, run

pytestmark = pytest.mark.needs("openssl")

SETTINGS = {
    "RAFTLOG_TLS_CERT": "node.pem",
    "RAFTLOG_TLS_KEY": "node.key",
    "RAFTLOG_TLS_CA": "node-ca.pem",
}


def create_certificate(name):
    """Creates NAME.key and NAME.pem, signed by a new certificate authority, NAME-ca.pem."""
    ca = f"{name}-ca"
    request = "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    # Python 3.13 and later require the key usage and the authority key identifier.
    self_signed = "-x509 -days 2 -addext keyUsage=critical,keyCertSign"
    Path("extensions").write_text(f"subjectAltName=IP:{HOST}\nauthorityKeyIdentifier=keyid\n")
    issuer = f"-CA {ca}.pem -CAkey {ca}.key -CAcreateserial"
    for command in (
        f"{request} -subj /CN={ca} -keyout {ca}.key -out {ca}.pem {self_signed}",
        f"{request} -subj /CN={name} -keyout {name}.key -out {name}.csr",
        f"x509 -req -in {name}.csr -out {name}.pem -days 2 -extfile extensions {issuer}",
    ):
        run("openssl", *command.split())


@pytest.fixture(autouse=True)
def tls(scratch, cluster, monkeypatch):
    create_certificate("node")
    create_certificate("foreign")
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
