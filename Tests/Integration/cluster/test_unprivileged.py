"""A cluster works for an ordinary user, and the harness gives the nodes no privileges."""

import pytest

from harness.cluster import client_addresses
from harness.process import process_status, raftlog


@pytest.mark.linux
def test_nodes_serve_without_root_or_capabilities(cluster):
    for node in cluster.start():
        status = process_status(node.process.pid)
        assert "0" not in status["Uid"].split()
        assert [int(status[name], 16) for name in ("CapPrm", "CapEff", "CapAmb")] == [0, 0, 0]
    cluster.retry_on_election(lambda: [node.call("SET", "key", 1) for node in cluster])
    cluster.retry_on_election(lambda: raftlog("status", "--at", client_addresses(cluster)))
