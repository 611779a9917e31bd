"""The admin password, and how the admin commands report denied access."""

import socket
from pathlib import Path

import pytest
import redis

from harness import resp
from harness.cluster import HOST
from harness.process import TIMEOUT, Exit, raftlog, spawn

CLIENT, ADMIN = "client-secret", "admin-secret"


@pytest.fixture
def node(cluster):
    cluster.client_options = {"password": CLIENT}
    return cluster.start("--requirepass", CLIENT, "--admin-password", ADMIN, size=1)[1]


def test_admin_commands_accept_password_from_environment(node):
    for command in ("status", "members", "scrub"):
        raftlog(command, "--at", node.client_address, env={"RAFTLOG_ADMIN_PASSWORD": ADMIN})
    for command in ("status", "members"):
        raftlog(command, "--at", node.client_address, env={"RAFTLOG_REQUIREPASS": CLIENT})


@pytest.mark.parametrize("command", [["scrub"], ["members", "remove", 1]], ids=lambda c: c[0])
def test_denied_access_is_reported_with_remedy(node, command):
    for env, code in [
        ({}, "NOAUTH"),
        ({"RAFTLOG_ADMIN_PASSWORD": CLIENT}, "WRONGPASS"),
        ({"RAFTLOG_REQUIREPASS": CLIENT}, "NOPERM"),
    ]:
        result = raftlog(*command, "--at", node.client_address, env=env, status=Exit.IO_ERROR)
        assert code in result.stderr and "RAFTLOG_ADMIN_PASSWORD" in result.stderr


def test_command_is_not_sent_after_failed_login():
    with socket.create_server((HOST, 0)) as server:
        server.settimeout(TIMEOUT)
        address = f"{HOST}:{server.getsockname()[1]}"
        command = spawn("raftlog", "scrub", "--at", address, "--admin-password", ADMIN)
        with server.accept()[0] as client, client.makefile("rb") as requests:
            login = resp.encode(b"AUTH", b"admin", ADMIN.encode())
            assert requests.read(len(login)) == login
            client.sendall(b"-WRONGPASS\r\n")
            client.settimeout(TIMEOUT)
            assert requests.read() == b""
    assert command.wait(TIMEOUT) == Exit.IO_ERROR


def test_hello_grants_admin_rights_and_session_does_not(node):
    with pytest.raises(redis.ResponseError, match="unknown command|only write commands"):
        node.call("RAFT", "SESSION", node.call("RAFT", "SESSION"), 1, "RAFT", "SNAPSHOT")
    with resp.Connection(node.client_port) as client:
        client.call(b"HELLO", b"2", b"AUTH", b"admin", ADMIN.encode())
        assert b" user=admin " in client.call(b"CLIENT", b"LIST")


def test_passwords_are_not_shown(node):
    shown = [node.call("INFO", "everything"), str(node.call("CONFIG", "GET", "*")), node.stderr]
    shown += [node.get(path)[1] for path in ("/", "/metrics")]
    Path("typo.env").write_text(f"RAFTLOG_ADMIN_PASSWORD {ADMIN}\n")
    shown.append(raftlog("serve", "--config", "typo.env", status=Exit.USAGE).stderr)
    assert not [text for text in shown if "-secret" in text]
