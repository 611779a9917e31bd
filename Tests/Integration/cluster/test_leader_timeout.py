"""Commands wait for a leader for up to `--leader-timeout`."""

import select
import socket

from harness.cluster import HOST
from harness.process import TIMEOUT


def write_without_quorum(cluster, timeout):
    """Returns a connection on which a SET was sent to a node that has no leader."""
    cluster.start("--leader-timeout", timeout)
    cluster[2].kill()
    cluster[3].kill()
    cluster.wait_until(lambda: cluster[1].status().get("leader") == "none", "node 1 has no leader")
    connection = socket.create_connection((HOST, cluster[1].client_port), TIMEOUT)
    connection.sendall(b"SET key value\r\n")
    return connection


def test_command_fails_without_effect_after_the_timeout(cluster):
    with write_without_quorum(cluster, "50ms") as connection:
        assert connection.recv(1000).startswith(b"-CLUSTERDOWN")
    cluster[2].start()
    assert cluster.retry_on_election(lambda: cluster[1].call("GET", "key")) is None


def test_command_outlasts_the_default_timeout_and_succeeds(cluster):
    with write_without_quorum(cluster, "1h") as connection:
        assert not select.select([connection], [], [], 3.5)[0]
        cluster[2].start()
        assert connection.recv(1000) == b"+OK\r\n"
