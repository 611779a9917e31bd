"""Listen addresses, advertised addresses and host names."""

import contextlib
import socket
import struct
import threading

import pytest

from harness.cluster import HOST, Node
from harness.network import CLIENT_HOST
from harness.process import Exit, raftlog, run_as_root, spawn


class NameServer(contextlib.AbstractContextManager):
    """Serves `records`, which maps names to IPv4 addresses, to the nodes of a network.

    Every answer takes `delay` seconds. A query for a name in `ignored` is never answered.
    """

    def __init__(self, network):
        self.records, self.ignored, self.delay = {}, set(), 0
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((CLIENT_HOST, 53))
        self._socket.settimeout(0.05)
        self._is_closed = False
        self._threads = [threading.Thread(target=self._serve)]
        self._threads[0].start()
        for node in network:
            node.write_etc("resolv.conf", f"nameserver {CLIENT_HOST}\noptions timeout:30\n")

    def __exit__(self, *exception):
        self._is_closed = True
        for thread in self._threads:
            thread.join()
        self._socket.close()

    def _serve(self):
        while not self._is_closed:
            with contextlib.suppress(TimeoutError):
                self._answer(*self._socket.recvfrom(512))

    def _answer(self, query, sender):
        question = query[12 : query.index(0, 12) + 5]
        name = question[1 : 1 + question[0]].decode() + ".test"
        if name in self.ignored:
            return
        addresses = self.records.get(name, []) if question[-3] == 1 else []
        flags = 0x8180 if name in self.records else 0x8183
        answer = query[:2] + struct.pack(">5H", flags, 1, len(addresses), 0, 0) + question
        for address in addresses:
            answer += struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
        self._threads.append(threading.Timer(self.delay, self._socket.sendto, (answer, sender)))
        self._threads[-1].start()


@pytest.fixture
def names(network):
    """Returns a name server that knows each node as `nodeID.test`."""
    with NameServer(network.create()) as server:
        server.records = {f"node{node.id}.test": [node.host] for node in network}
        peers = (f"{node.id}=node{node.id}.test:{node.peer_port}" for node in network)
        network.arguments = ("--peers", ",".join(peers))
        yield server


def wait_for_write(node):
    node.cluster.wait_until(lambda: node.try_call("SET", "key", 1), f"{node} accepts a write")


def test_unanswered_name_delays_neither_other_peers_nor_shutdown(network, names):
    for node in network:
        node.start()
    network.wait_until_ready()
    for node in network:
        node.kill()
    # A lookup of this name takes a minute.
    names.ignored.add("node1.test")
    network[2].start()
    network[3].start()
    wait_for_write(network[2])
    for node in network.running:
        node.process.terminate()
        assert node.process.wait(20) == Exit.OK


def test_members_compares_nodes_whose_names_resolve_slowly(network, names):
    network.arguments, names.delay = (), 0.5
    for node in network[1], network[2]:
        node.start(peers=[node])
        wait_for_write(node)
    at = f"{network[1].client_address},node2.test:{network[2].client_port}"
    result = raftlog("members", "--at", at, status=Exit.INCOMPATIBLE, preexec_fn=network[3].enter)
    assert "different clusters" in result.stderr


@pytest.mark.extended
def test_cluster_forms_with_slow_answers_and_dead_addresses(network, names):
    names.delay = 2.5
    for node in network:
        names.records[f"node{node.id}.test"] = ["192.0.2.200", "192.0.2.201", node.host]
        node.start()
    wait_for_write(network[1])


def test_node_waits_for_its_name_and_then_for_its_address(network, names):
    node = network[1]
    del names.records["node1.test"]
    for member in network:
        member.start()
    network.wait_until(lambda: "cannot resolve node1.test" in node.stderr, "the name is unknown")
    assert (node.get("/healthz")[0], node.get("/readyz")[0]) == (200, 503)
    names.records["node1.test"] = ["192.0.2.101"]
    network.wait_until(lambda: "assign requested address" in node.stderr, "the bind fails")
    run_as_root("ip", "address", "add", "192.0.2.101/32", "dev", "lo", preexec_fn=node.enter)
    listening = f":{node.peer_port:04X} 00000000:0000 0A"

    def is_listening():
        with open(f"/proc/{node.process.pid}/net/tcp") as sockets:
            return listening in sockets.read()

    network.wait_until(is_listening, "the node listens")
    node.stop()


def test_node_stops_while_it_waits_for_its_client_address(cluster):
    node = Node(cluster, 1)
    cluster.nodes = [node]
    node.start("--client", "192.0.2.1:6379", "--insecure")
    cluster.wait_until(lambda: "cannot listen yet" in node.stderr, "the bind fails")
    assert node.get("/healthz")[0] == 200
    node.stop()


def test_nodes_listen_on_wildcards_and_tools_follow_the_advertised_address(network):
    for node in network.create():
        wildcards = [
            "--listen",
            f"[::]:{node.peer_port}",
            "--client",
            f"0.0.0.0:{node.client_port}",
        ]
        node.start(*wildcards, *(["--advertise-client", "[fd00::3]:1"] if node.id == 3 else []))
    network.wait_until_ready()
    addresses = [network[1].client_address, network[2].client_address, "[fd00::3]:1"]

    def check():
        if (leader := network.leader()) is not network[1]:
            leader.call("RAFT", "TRANSFER", 1)
        at = ["--at", network[2].client_address]
        assert network[2].status()["leader_client"] == addresses[0]
        assert raftlog("status", *at).lines[2].split()[:3] == [addresses[0], "1", "leader"]
        assert [line.split()[-1] for line in raftlog("members", *at).lines[1:]] == addresses

    network.retry_on_election(check)


def test_wildcard_peer_address_is_rejected():
    arguments = ["--id", 1, "--data", "data", "--peers", "1=0.0.0.0:7001,2=127.0.0.1:7002"]
    assert "--listen" in raftlog("serve", *arguments, "--insecure", status=Exit.USAGE).stderr


def test_single_node_restarts_and_grows_over_ipv6(network):
    # The nodes run in the test's own namespace, where the default port is free.
    network.create(size=1)
    first, second = network.nodes = [Node(network, 1), Node(network, 2)]
    first.client_port = 6379
    for count in (1, 2):
        first.process = spawn("raftlog", "serve", "--data", first.log, stderr="node-1.stderr")
        network.leader()
        assert first.call("INCR", "starts") == count
        error = raftlog("serve", "--data", "other", status=Exit.IO_ERROR).stderr
        assert f"{HOST}:6379" in error and "--client" in error
        first.stop()

    first.start("--peers", "1=[::1]:7001")
    second.start("--peers", "2=[::1]:7002", "--join", "[::1]:7001")
    raftlog("members", "add", "2=[::1]:7002", "--at", first.client_address)
    network.wait_until(lambda: second.try_call("GET", "starts") == "2", "the new node has the data")


def test_node_id_without_peers_is_rejected():
    assert "peers" in raftlog("serve", "--id", 2, "--data", "data", status=Exit.USAGE).stderr
