"""Settings of `raftlog serve` from a file, the environment and the command line."""

import resource
from pathlib import Path

import pytest

from harness import resp
from harness.cluster import HOST, Node, free_port
from harness.process import Exit, raftlog, spawn, wait_until


@pytest.fixture
def node(cluster):
    """The only node of a cluster, not yet started, with its settings in node.env."""
    node = Node(cluster, 1)
    cluster.nodes = [node]
    cluster.client_options = {"password": "secret"}
    Path("node.env").write_text(
        "# A comment.\n"
        "RAFTLOG_ID=1\n"
        f"RAFTLOG_PEERS={node.member}\n"
        f"RAFTLOG_CLIENT={node.client_address}\n"
        "RAFTLOG_REQUIREPASS=secret\n"
    )
    return node


def serve(node, *arguments, **options):
    """Starts the node from node.env, because `Node.start` would override the settings."""
    command = ["raftlog", "serve", "--config", "node.env", "--data", node.log, *arguments]
    node.process = spawn(*command, stderr="node-1.stderr", **options)
    node.cluster.wait_until(lambda: node.try_call("PING") == "PONG", "the node replies")


def assert_not_listening(*ports):
    for port in ports:
        with pytest.raises(ConnectionRefusedError):
            resp.Connection(port)


def test_config_file_sets_address_and_password(node):
    serve(node)
    with resp.Connection(node.client_port) as client:
        assert client.call(b"PING") == b"-NOAUTH Authentication required.\r\n"
    node.stop()


def test_environment_overrides_config_file(node):
    file_port, node.client_port = node.client_port, free_port()
    serve(node, env={"RAFTLOG_CLIENT": node.client_address})
    assert_not_listening(file_port)
    node.stop()


def test_command_line_overrides_environment_and_config_file(node):
    file_port, env_port, node.client_port = node.client_port, free_port(), free_port()
    serve(node, "--client", node.client_address, env={"RAFTLOG_CLIENT": f"{HOST}:{env_port}"})
    assert_not_listening(file_port, env_port)
    node.stop()


@pytest.mark.linux
def test_node_raises_its_open_file_limit(node):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    serve(node, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (64, hard)))
    soft, _ = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
    assert soft > 64
    node.stop()


def test_status_watch_refreshes_with_password_from_environment(node):
    serve(node)
    output = Path("status.out")
    command = ["raftlog", "status", "--at", node.client_address, "--watch"]
    spawn(*command, env={"RAFTLOG_REQUIREPASS": "secret"}, stdout=output)
    wait_until(lambda: output.read_text().count("leader") >= 2, "the table appears twice")
    node.stop()


def test_invalid_number_is_reported_with_option_and_value(node):
    arguments = ["--config", "node.env", "--data", node.log, "--snapshot-entries", "none"]
    error = raftlog("serve", *arguments, status=Exit.USAGE).stderr
    assert "snapshot-entries" in error and "none" in error


def test_id_that_no_redis_integer_can_hold_is_rejected(node):
    peers = f"{2**63}=127.0.0.1:{node.peer_port}"
    result = raftlog("serve", "--data", "data", "--id", 2**63, "--peers", peers, status=Exit.USAGE)
    assert "2^63" in result.stderr


def test_entry_count_triggers_snapshot(node):
    serve(node, "--snapshot-every", "off", "--snapshot-entries", 20)
    node.cluster.leader()
    for number in range(30):
        assert node.call("SET", f"key{number}", "value") == "OK"
    wait_until(lambda: any(node.log.path.glob("snapshot-[1-9]*")), "a snapshot exists")
    node.stop()


def test_unknown_variable_is_logged_without_its_value(node):
    ignored = {"RAFTLOG_SERVICE_HOST": HOST, "RAFTLOG_PEERS_PORT_7001_TCP": "tcp://10.0.0.1:7001"}
    serve(node, env={"RAFTLOG_REQUIRE_PASS": "hunter2", "RAFTLOG_LOG_LEVEL": "info", **ignored})
    node.stop()
    assert "name=RAFTLOG_REQUIRE_PASS" in node.stderr
    assert not any(text in node.stderr for text in ["hunter2", "RAFTLOG_LOG_LEVEL", *ignored])


def test_small_log_max_is_reported_with_a_usable_minimum(node):
    error = raftlog("serve", "--data", node.log, "--log-max", "1MB", status=Exit.USAGE).stderr
    assert "--log-max to at least 7MB" in error
    serve(node, "--log-max", "7MB")
    node.stop()
