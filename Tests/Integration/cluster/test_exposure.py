"""A node listens on the network only with TLS, a password or `--insecure`."""

from pathlib import Path

import pytest

from harness.cluster import HOST, Node
from harness.process import Exit, raftlog, spawn

LISTENERS = ["peer", "client", "metrics"]


@pytest.fixture
def node(cluster):
    cluster.nodes = [Node(cluster, 1)]
    return cluster[1]


def arguments(node, **hosts):
    """The arguments of `raftlog`. The keywords give the hosts that are not 127.0.0.1."""
    peer, client, metrics = (hosts.get(listener, HOST) for listener in LISTENERS)
    return [
        *("serve", "--id", 1, "--data", node.log, "--peers", f"1={peer}:{node.peer_port}"),
        *("--client", f"{client}:{node.client_port}", "--metrics", f"{metrics}:{node.admin_port}"),
    ]


def log_of_run(node, *arguments, **options):
    node.process = spawn("raftlog", *arguments, stderr="node-1.stderr", **options)
    node.cluster.wait_until_ready()
    node.stop()
    return node.stderr


@pytest.mark.parametrize("listener", LISTENERS)
# Only the resolver knows that "0" is the wildcard address, so it takes the path of a host name.
@pytest.mark.parametrize("host", ["0.0.0.0", "0"])
def test_unprotected_network_address_is_refused(node, listener, host):
    result = raftlog(*arguments(node, **{listener: host}), status=Exit.USAGE)
    error = result.stderr.splitlines()[-1]
    assert f"{listener} address 0.0.0.0:" in error
    assert all(remedy in error for remedy in ("--tls-cert", "--requirepass", "--insecure"))


@pytest.mark.parametrize("host", ["[::]", "192.0.2.1", "[::ffff:192.0.2.1]"])
def test_refusal_of_numeric_address_creates_no_directory(node, host):
    assert host in raftlog(*arguments(node, peer=host), status=Exit.USAGE).stderr
    assert not node.log.path.exists()


@pytest.mark.parametrize(
    "name, value", [("INSECURE", "0"), ("INSECURE", "maybe"), ("REQUIREPASS", "")]
)
def test_ineffective_setting_does_not_allow_network_address(node, name, value):
    raftlog(*arguments(node, client="0.0.0.0"), env={f"RAFTLOG_{name}": value}, status=Exit.USAGE)


def test_name_of_loopback_address_needs_no_protection(node):
    assert "unauthenticated" not in log_of_run(node, *arguments(node, peer="localhost"))


@pytest.mark.parametrize(
    "extra, env",
    [(["--insecure"], {}), ([], {"RAFTLOG_INSECURE": 1}), (["--config", "node.env"], {})],
    ids=["flag", "environment", "file"],
)
def test_insecure_allows_network_address_with_warning(node, extra, env):
    Path("node.env").write_text("RAFTLOG_INSECURE=1\n")
    log = log_of_run(node, *arguments(node, client="0.0.0.0"), *extra, env=env)
    assert "client port is unauthenticated" in log and "peer port" not in log


def test_password_allows_network_addresses_with_warning_about_peer_port(node):
    everywhere = dict.fromkeys(LISTENERS, "0.0.0.0")
    log = log_of_run(node, *arguments(node, **everywhere), "--requirepass", "secret")
    assert "peer port is unauthenticated" in log and "client port" not in log


def test_admin_password_does_not_replace_the_client_password(node):
    command = [*arguments(node, client="0.0.0.0"), "--admin-password", "secret"]
    assert "nor a client password (--requirepass)" in raftlog(*command, status=Exit.USAGE).stderr
