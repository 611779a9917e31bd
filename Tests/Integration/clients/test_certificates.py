"""Renewal and expiry of certificates, and certificates for clients."""

import contextlib
import os
import re
import socket
import ssl
import time
from pathlib import Path

import pytest
import redis

from harness.certificates import DAY, Authority, concatenate
from harness.cluster import HOST, Node, client_addresses
from harness.process import REPOSITORY, TIMEOUT, Exit, raftlog, run

pytestmark = pytest.mark.needs("openssl")


@pytest.fixture(autouse=True)
def ca(scratch, cluster, monkeypatch):
    """The peer CA. The nodes read live/, which links to a directory as in a Kubernetes volume."""
    ca = Authority("ca")
    ca.node_expiry = ca.issue("node").expiry
    swap("node", "ca")
    for name, file in {"CERT": "node.pem", "KEY": "node.key", "CA": "ca.pem"}.items():
        monkeypatch.setenv(f"RAFTLOG_TLS_{name}", f"live/{file}")
    cluster.client_options = {"ssl": True, "ssl_ca_certs": "live/ca.pem"}
    return ca


def swap(name, *authorities):
    """Replaces all files in live/ atomically."""
    directory = Path(f"{name}-{'-'.join(authorities)}")
    directory.mkdir()
    concatenate(directory / "node.pem", f"{name}.pem")
    concatenate(directory / "node.key", f"{name}.key")
    concatenate(directory / "ca.pem", *(f"{authority}.pem" for authority in authorities))
    os.symlink(directory, "next")
    os.replace("next", "live")


def expiry(node, certificate="node"):
    name = "raftlog_tls_certificate_expiry_timestamp_seconds"
    pattern = rf'^{name}{{certificate="{certificate}".*}} (\S+)$'
    match = re.search(pattern, node.get("/metrics")[1], re.MULTILINE)
    return match and float(match[1])


def serves(node, name):
    """Returns whether a new client connection receives the certificate NAME.pem."""
    served = ssl.get_server_certificate((HOST, node.client_port))
    return served.split() == Path(f"{name}.pem").read_text().split()


def wait_for_log(node, text, count=1):
    node.cluster.wait_until(lambda: node.stderr.count(text) >= count, f"{node} logs '{text}'")


def wait_for_write(node):
    node.cluster.wait_until(lambda: node.try_call("SET", "a", 1) == "OK", "a write succeeds")


def client_context(name):
    context = ssl.create_default_context(cafile="ca.pem")
    context.load_cert_chain(f"{name}.pem", f"{name}.key")
    return context


def connect(context, port, **options):
    connection = socket.create_connection((HOST, port), TIMEOUT)
    return context.wrap_socket(connection, server_hostname=HOST, **options)


def test_certificate_replaced_before_its_key_is_used_once_both_match(cluster, ca):
    node = cluster.start(size=1)[1]
    assert (expiry(node), expiry(node, "ca")) == (ca.node_expiry, ca.expiry)
    renewed_expiry = ca.issue("renewed", end=100 * DAY).expiry
    concatenate("live/node.pem", "renewed.pem")
    wait_for_log(node, "they do not match")
    assert serves(node, "node") and expiry(node) == ca.node_expiry
    concatenate("live/node.key", "renewed.key")
    cluster.wait_until(lambda: expiry(node) == renewed_expiry, "the metric changes")
    assert serves(node, "renewed")
    assert "expires soon" not in node.stderr


@pytest.mark.extended
def test_unusable_files_keep_the_previous_certificates(cluster, ca):
    node = cluster.start(size=1)[1]
    ca.issue("expired", end=-60)
    Authority("other").issue("foreign")
    for change, reason in [
        (lambda: swap("expired", "ca"), "expired at"),
        (lambda: swap("foreign", "ca"), "not signed by a CA"),
        (lambda: os.truncate("live/node.key", 0), "is empty"),
        (lambda: os.remove("live/node.pem"), "cannot read"),
        (lambda: (swap("node", "ca", "other"), os.truncate("live/ca.pem", 900)), "complete list"),
    ]:
        change()
        wait_for_log(node, reason)
        assert serves(node, "node")


@pytest.mark.extended
def test_future_certificate_is_reported_once_and_used_when_it_becomes_valid(cluster, ca):
    node = cluster.start(size=1)[1]
    ca.issue("future", start=8)
    swap("future", "ca")
    cluster.wait_until(lambda: serves(node, "future"), "the certificate is in use")
    assert node.stderr.count("not yet valid") == 1


@pytest.mark.extended
def test_ca_is_replaced_through_a_bundle_without_restart(cluster):
    cluster.start()
    Authority("new-ca").issue("renewed")
    steps = [("node", "ca", "new-ca"), ("renewed", "ca", "new-ca"), ("renewed", "new-ca")]
    for number, files in enumerate(steps, 1):
        swap(*files)
        for node in (cluster[1], cluster[2]):
            wait_for_log(node, "certificates reloaded", number)
        # A restart forces new connections in both directions.
        cluster[3].kill()
        cluster[3].start()
        wait_for_write(cluster[3])
    assert "reload failed" not in cluster[1].stderr


@pytest.mark.parametrize(
    "period, own, remote",
    [
        ({"end": -60}, "certificate has expired", "remote certificate expired at 20"),
        ({"start": DAY}, "certificate is not yet valid", "remote certificate is not yet valid"),
    ],
    ids=["expired", "not_yet_valid"],
)
def test_cluster_with_invalid_dates_reports_them_and_recovers(cluster, ca, period, own, remote):
    ca.issue("invalid", **period)
    swap("invalid", "ca")
    cluster.nodes = [Node(cluster, id) for id in (1, 2)]
    for node in cluster:
        node.start()
    for text in (own, remote, "rejected the local certificate as expired or not yet valid"):
        wait_for_log(cluster[1], text)
    for command in ("status", "members", "scrub"):
        options = ["--at", client_addresses(cluster), "--tls-ca", "ca.pem"]
        result = raftlog(command, *options, status=Exit.IO_ERROR, env={"COLUMNS": 200})
        assert remote in result.stdout + result.stderr
    swap("node", "ca", "ca")
    wait_for_write(cluster[1])


def test_expiry_is_announced_at_startup(cluster, ca):
    ca.issue("old", start=-89 * DAY, end=DAY)
    swap("old", "ca")
    wait_for_log(cluster.start(size=1)[1], "certificate expires soon")


@pytest.mark.extended
def test_expiry_is_reported_while_running(cluster, ca):
    node = cluster.start(size=1)[1]
    ca.issue("short", end=8)
    swap("short", "ca")
    wait_for_log(node, "certificate has expired")


@pytest.fixture
def client_ca(cluster):
    """A client CA, and the certificate client.pem, which the cluster's clients use."""
    client_ca = Authority("client-ca", end=200 * DAY)
    client_ca.issue("client")
    cluster.client_options |= {"ssl_certfile": "client.pem", "ssl_keyfile": "client.key"}
    return client_ca


def test_client_needs_certificate_of_either_ca_and_the_password(cluster, client_ca):
    client_ca.issue("expired", end=-60)
    Authority("other").issue("foreign")
    node = cluster.start("--tls-client-ca", "client-ca.pem", "--requirepass", "secret", size=1)[1]
    assert expiry(node, "client_ca") == client_ca.expiry
    with pytest.raises(redis.AuthenticationError):
        node.call("PING")

    def members(name, **options):
        command = ["members", "--at", node.client_address, "--tls-ca", "ca.pem"]
        command += ["--tls-cert", f"{name}.pem", "--tls-key", f"{name}.key"] if name else []
        return raftlog(*command, env={"RAFTLOG_REQUIREPASS": "secret"}, **options)

    members("client")
    members("node")
    for name, client_reason, server_reason in [
        (None, "requires a client certificate", "presented no certificate"),
        ("foreign", "does not trust the CA", "trusted CA"),
        ("expired", "as expired", "remote certificate expired at"),
    ]:
        assert client_reason in members(name, status=Exit.IO_ERROR).stderr
        wait_for_log(node, server_reason)


def test_client_certificate_cannot_act_as_peer(cluster, client_ca):
    node = cluster.start("--tls-client-ca", "client-ca.pem", size=1)[1]
    context = client_context("client")
    with connect(context, node.client_port) as client:
        client.sendall(b"PING\r\n")
        assert client.recv(100) == b"+PONG\r\n"
        session = client.session
    for options in ({}, {"session": session}):
        with connect(context, node.peer_port, **options) as peer:
            with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
                peer.recv(1)


@pytest.mark.extended
def test_resumed_session_does_not_outlive_its_certificate(cluster, client_ca):
    node = cluster.start("--tls-client-ca", "client-ca.pem", size=1)[1]
    end = client_ca.issue("short", end=5).expiry
    context = client_context("short")
    with connect(context, node.client_port) as client:
        client.sendall(b"PING\r\n")
        assert client.recv(100) == b"+PONG\r\n"
        session = client.session
    cluster.wait_until(lambda: time.time() > end, "the certificate expires")
    with connect(context, node.client_port, session=session) as client:
        assert client.session_reused
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            client.sendall(b"PING\r\n")
            assert client.recv(100) == b""


@pytest.mark.parametrize(
    "files", [["ca"], ["client-ca", "ca"], ["intermediate"], ["intermediate", "ca"]], ids="+".join
)
def test_client_ca_that_peers_would_trust_is_refused(cluster, ca, client_ca, files):
    Authority("intermediate", parent=ca)
    concatenate("clients.pem", *(f"{name}.pem" for name in files))
    node = Node(cluster, 1)
    node.start("--tls-client-ca", "clients.pem", peers=[node])
    assert node.wait() == Exit.USAGE
    assert "could act as peers" in node.stderr


def test_reload_does_not_add_client_ca_to_peer_bundle(cluster, client_ca):
    node = cluster.start("--tls-client-ca", "client-ca.pem", size=1)[1]
    swap("node", "ca", "client-ca")
    wait_for_log(node, "could act as peers")
    with connect(client_context("client"), node.peer_port) as peer:
        with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
            peer.recv(1)


@pytest.mark.needs("redis-cli")
def test_commands_of_security_guide_secure_a_node(cluster, monkeypatch):
    guide = (REPOSITORY / "Docs/Guides/Security.md").read_text()
    create_node, serve, create_client, use = re.findall(r"(?s)```(?:sh|ini)\n(.*?)```", guide)
    Path("guide").mkdir()
    monkeypatch.chdir("guide")
    node = Node(cluster, 1)
    cluster.nodes = [node]

    def shell(script):
        script = script.replace("10.0.0.1", HOST).replace("6379", str(node.client_port))
        return run("sh", "-ec", script)

    shell(create_node + create_client)
    for name in ("CERT", "KEY", "CA"):
        monkeypatch.delenv(f"RAFTLOG_TLS_{name}")
    Path("node.env").write_text(serve)
    node.start("--config", "node.env", "--tls-client-ca", "client-ca.pem")
    cluster.wait_until_ready()
    lines = shell(use).lines
    assert lines[0] == "OK" and "no corruption found" in lines[1]
