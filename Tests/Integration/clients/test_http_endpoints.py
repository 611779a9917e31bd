"""Health checks and metrics on the `--metrics` address."""

import contextlib
import re
import socket
import socket

import pytest

from harness.cluster import HOST
from harness.resp import Connection


def test_leader_is_ready_and_exports_its_role(cluster):
    def is_exported():
        leader = cluster.leader()
        metrics = leader.get("/metrics")[1].splitlines()
        return leader.is_ready() and f'raftlog_is_leader{{node="{leader.id}"}} 1' in metrics

    # Gauges are updated only once per second.
    cluster.start().wait_until(is_exported, "the leader exports raftlog_is_leader")
    cluster.stop()


def test_root_serves_the_status_page_and_unknown_paths_are_not_found(cluster):
    node = cluster.start(size=1)[1]
    status, body = node.get("/")
    assert status == 200 and "</html>" in body
    assert node.get("/nowhere")[0] == 404
    cluster.stop()


def test_pipelined_requests_are_answered_in_order(cluster):
    node = cluster.start(size=1)[1]
    requests = [b"GET /metrics", b"POST /", b"HEAD /", b"GET /nowhere"] * 50
    with Connection(node.admin_port) as client:
        client.send(b"".join(request + b" HTTP/1.1\r\n\r\n" for request in requests))
        client.send(b"GET /healthz HTTP/1.1\r\nconnection: close\r\n\r\n")
        responses = client.read_until_closed()
    statuses = [int(status) for status in re.findall(rb"HTTP/1.1 (\d+)", responses)]
    assert statuses == [200, 405, 200, 404] * 50 + [200]
    assert b"</html>" not in responses and responses.endswith(b"\r\n\r\nok\n")
    cluster.stop()


def test_half_closed_connection_gets_its_responses(cluster):
    node = cluster.start(size=1)[1]
    for count in (0, 1, 3):
        with Connection(node.admin_port) as client:
            client.send(b"GET /metrics HTTP/1.1\r\n\r\n" * count)
            client.socket.shutdown(socket.SHUT_WR)
            assert client.read_until_closed().count(b"HTTP/1.1 200") == count
    with Connection(node.admin_port) as client:
        client.send(b"GET /healthz HTTP/1.1\r\nx: %s\r\n\r\n" % (b"y" * 500) * 120)
        client.socket.shutdown(socket.SHUT_WR)
        assert client.read_until_closed().count(b"HTTP/1.1 200") == 120
    cluster.stop()


def test_request_with_long_headers_is_refused(cluster):
    node = cluster.start(size=1)[1]
    for count, is_accepted in ((60, True), (70, False)):
        with Connection(node.admin_port) as client:
            headers = b"x: %s\r\n" % (b"y" * 1000) * count
            client.try_send(b"GET /healthz HTTP/1.0\r\n" + headers + b"\r\n")
            assert client.read_until_closed().endswith(b"ok\n") == is_accepted
    cluster.stop()


@pytest.mark.linux
def test_connections_of_one_host_do_not_replace_those_of_another(cluster):
    node = cluster.start(size=1)[1]
    with Connection(node.admin_port) as probe, contextlib.ExitStack() as stack:
        for _ in range(100):
            address = (HOST, node.admin_port)
            other = stack.enter_context(socket.create_connection(address, None, ("127.0.0.2", 0)))
            other.sendall(b"GET /healthz HTTP/1.1\r\n\r\n")
            assert other.recv(1)
        probe.send(b"GET /healthz HTTP/1.0\r\n\r\n")
        assert probe.read_until_closed().endswith(b"ok\n")
    cluster.stop()


def test_node_without_quorum_is_healthy_but_not_ready(cluster):
    survivor = cluster.start().follower()
    for node in cluster:
        if node is not survivor:
            node.kill()
    cluster.wait_until(lambda: not survivor.is_ready(), "the grace period ends")
    status, reason = survivor.get("/readyz")
    assert status == 503 and reason.startswith("noQuorum: no leader")
    assert survivor.get("/healthz")[0] == 200
    cluster.stop()
