"""A cluster works for an ordinary user, and the harness gives the nodes no privileges."""

import contextlib
import os
from pathlib import Path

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


@pytest.mark.linux
def test_child_processes_would_inherit_no_peer_sockets(cluster):
    node = cluster.start().leader()
    ports = {f":{member.peer_port:04X}" for member in cluster}
    process = Path(f"/proc/{node.process.pid}")
    rows = [line.split() for line in (process / "net/tcp").read_text().splitlines()[1:]]
    sockets = {f"socket:[{row[9]}]" for row in rows if {row[1][-5:], row[2][-5:]} & ports}
    flags = []
    for descriptor in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(descriptor) in sockets:
                flags.append(int((process / "fdinfo" / descriptor.name).read_text().split()[3], 8))
    assert len(flags) > 1 and all(flag & os.O_CLOEXEC for flag in flags)
