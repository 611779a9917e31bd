"""The log messages of `raftlog serve`, and its behavior while nobody reads its output."""

import contextlib
import json
import os
import re
import resource
import socket
import subprocess
from pathlib import Path

import pytest

from harness import resp
from harness.cluster import HOST, Node, free_port
from harness.process import Exit, raftlog


@pytest.fixture
def node(cluster):
    """The only node of a cluster, not yet started."""
    cluster.nodes = [Node(cluster, 1)]
    return cluster[1]


@pytest.fixture
def full_pipe():
    """The read end and the write end of a pipe that has no room left."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(writer, b"\n" * 4096)
    os.set_blocking(writer, True)
    with open(reader, "rb") as read_end, open(writer, "wb") as write_end:
        yield read_end, write_end


def provoke_rejection(node):
    with resp.Connection(node.peer_port) as connection:
        connection.send(b"GET / HTTP/1.1\r\n\r\n")
        connection.read_until_closed()


def test_node_serves_while_stderr_is_blocked_and_logs_when_it_resumes(node, full_pipe):
    reader, writer = full_pipe
    node.start(stderr=writer)
    writer.close()
    node.cluster.wait_until_ready()
    provoke_rejection(node)
    assert node.call("SET", "key", "value") == "OK"
    assert node.metric("raftlog_log_messages_dropped_total") == 0
    assert any(b"peer rejected" in line for line in reader)
    node.stop()


def test_node_stops_while_stderr_is_blocked(node, full_pipe):
    node.start(stderr=full_pipe[1])
    node.cluster.wait_until_ready()
    node.stop()


def test_failing_node_exits_while_stderr_is_blocked(node, full_pipe):
    with socket.create_server((HOST, node.peer_port)):
        node.start(stderr=full_pipe[1])
        assert node.wait() == Exit.IO_ERROR


def test_node_survives_closed_stderr(node):
    node.start(stderr=subprocess.PIPE)
    node.process.stderr.close()
    node.cluster.wait_until_ready()
    provoke_rejection(node)
    assert node.call("SET", "key", "value") == "OK"
    node.stop()


@pytest.mark.extended
def test_node_serves_and_stops_while_stdout_is_blocked(node, full_pipe):
    Path("input").write_text("line\n")
    node.start("--stdin", stdin="input", stdout=full_pipe[1])
    node.cluster.wait_until(lambda: node.metric("raftlog_proposals_total"), "the line is proposed")
    node.cluster.wait_until(lambda: node.status().get("commit", 0) >= 2, "the line is committed")
    assert node.call("SET", "key", "value") == "OK"
    node.process.terminate()
    assert node.wait() == Exit.IO_ERROR
    assert "standard output is blocked" in node.stderr


def test_repeated_lines_are_counted_in_json(node):
    node.start("--log-format", "json")
    node.cluster.wait_until_ready()
    for _ in range(30):
        provoke_rejection(node)
    node.stop()
    records = [json.loads(line) for line in node.stderr.splitlines()]
    (started,) = (record for record in records if record["message"] == "node started")
    assert (started["level"], started["node"], started["boot"]) == ("notice", "1", "1")
    assert re.fullmatch(r"[\d-]+T[\d:.]+Z", started["time"])
    rejections = [record for record in records if record["message"] == "peer rejected"]
    assert len(rejections) == 6
    assert sum(int(record.get("suppressed", 1)) for record in rejections) >= 30


def test_fatal_error_is_one_json_object_whatever_its_text():
    Path("file").touch()
    path = 'file/"\\\n\x1b\u2028\x85é'
    result = raftlog("serve", "--data", path, "--log-format", "json", status=None)
    (record,) = map(json.loads, result.stderr.splitlines())
    assert result.status != Exit.OK and record["message"] == "exiting" and path in record["error"]


@pytest.mark.linux
def test_fatal_error_is_written_when_no_thread_can_start(node):
    node.start(preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NPROC, (1, 1)))
    assert node.wait() == Exit.IO_ERROR
    assert "cannot start a thread" in node.stderr


def test_level_omits_less_severe_messages(node):
    node.start(env={"RAFTLOG_LOG_LEVEL": "warning"})
    node.cluster.wait_until_ready()
    provoke_rejection(node)
    node.stop()
    assert {line.split()[1] for line in node.stderr.splitlines()} == {"warning"}


def test_unreachable_join_address_is_logged_without_a_node_id(node):
    node.start("--join", f"{HOST}:{free_port()}")
    node.cluster.wait_until(lambda: "peer unreachable" in node.stderr, "the failure is logged")
    assert "peer=" not in node.stderr
