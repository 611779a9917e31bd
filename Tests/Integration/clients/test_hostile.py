"""Hostile clients and peers cannot cause an outage, inconsistency or unbounded memory use."""

import contextlib
import resource
import select
import socket
import struct
import sys

import pytest

from harness.cluster import HOST, free_port
from harness.log import Log
from harness.process import process_status, wait_until, walinspect
from harness.resp import Connection, encode

# The header of a peer frame holds the payload length and the kind. See PeerFrame.swift.
HEADER = struct.Struct("<IB3x")
HELLO, REJECTION = 1, 2

MEMORY_MAX_KIB = 300 * 1024


def split_frames(data):
    """The complete frames in `data`, each with its header."""
    frames = []
    while len(data) >= HEADER.size:
        size = HEADER.size + HEADER.unpack_from(data)[0]
        if size > len(data):
            break
        frames.append(data[:size])
        data = data[size:]
    return frames


def handshake(connection, hello):
    """Sends `hello` and returns the node's own hello frame, or None if the node rejects it."""
    connection.try_send(hello)
    header = connection.reader.read(HEADER.size)
    if len(header) < HEADER.size:
        return None
    length, kind = HEADER.unpack(header)
    return header + connection.reader.read(length) if kind == HELLO else None


def assert_writable(cluster):
    for node in cluster:
        with Connection(node.client_port) as client:
            assert client.call(b"SET", b"key", b"value") == b"+OK\r\n"


def wait_until_writable(cluster):
    cluster.wait_until(
        lambda: all(node.try_call("SET", "key", node.id) == "OK" for node in cluster),
        "all nodes accept writes",
    )


def random_bytes(cluster, rng):
    for port in (cluster[1].client_port, cluster[1].peer_port, cluster[1].admin_port):
        for _ in range(100):
            with Connection(port) as connection:
                connection.try_send(rng.randbytes(rng.randrange(1, 20_000)))


def oversized_requests(cluster, rng):
    for request in (
        b"*1\r\n$99999999999\r\n",
        b"*99999999999\r\n",
        b"*1\r\n$-5\r\n",
        b"*" + b"1" * 100_000,
        b"GET " + b"k" * 1_000_000,
    ):
        with Connection(cluster[1].client_port) as client:
            client.try_send(request)
            reply = client.read_until_closed()
        # Closing a socket with unread input resets the connection, which can discard the reply.
        assert reply.startswith(b"-ERR Protocol error") or not reply, request[:20]


def oversized_peer_frames(cluster, rng):
    for length in (1 << 20, (1 << 32) - 1):
        with Connection(cluster[1].peer_port) as peer:
            peer.try_send(HEADER.pack(length, HELLO) + b"x" * 1000)
            reply = peer.read_until_closed()
        assert b"%d" % length in reply
        assert HEADER.unpack_from(reply)[1] == REJECTION


def idle_and_slow_connections(cluster, rng):
    with contextlib.ExitStack() as stack:
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4096), hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))

        def connect(port=cluster[1].client_port):
            return stack.enter_context(Connection(port))

        idle = [connect() for _ in range(2000)]
        for _ in range(300):  # These requests and frames stay incomplete.
            connect().try_send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n" + b"v" * 1000)
            connect(cluster[1].peer_port).try_send(HEADER.pack(100, HELLO) + b"x")
        slow = [connect() for _ in range(50)]
        for byte in encode(b"PING"):
            for client in slow:
                client.send(bytes([byte]))
            assert_writable(cluster)
        for client in slow:
            assert client.read_reply() == b"+PONG\r\n"
        assert rng.choice(idle).call(b"PING") == b"+PONG\r\n"


def unread_replies(cluster, rng):
    assert cluster[1].call("SET", "large", b"v" * (1 << 20)) == "OK"
    with Connection(cluster[1].client_port) as first, Connection(cluster[1].client_port) as second:
        for client in (first, second):
            client.try_send(encode(b"GET", b"large") * 500)
        for _ in range(200):
            assert_writable(cluster)


def unread_tiny_replies(cluster, rng):
    """Each GET ends a write to the socket, and the ECHO sets the capacity of its buffer."""
    with Connection(cluster[1].client_port) as client:
        client.send(b"READONLY\r\n" + encode(b"ECHO", b"x" * 3_000_000) * 2)
        client.send(b"GET a\r\n" + encode(b"ECHO", b"x" * 900))
        client.send(b"GET a\r\nPING\r\n" * 250_000 + b"SET done 1\r\nQUIT\r\n")
        wait_until(lambda: cluster[1].try_call("GET", "done") == "1", "the pipeline has run")
        assert client.read_until_closed().endswith(b"$-1\r\n+PONG\r\n" * 250_000 + b"+OK\r\n" * 2)


def partial_requests_after_large_ones(cluster, rng):
    with contextlib.ExitStack() as stack:
        for _ in range(90):
            client = stack.enter_context(Connection(cluster[1].client_port))
            client.send(encode(b"EXISTS", b"x" * 4_000_000) + b"*")
            assert client.read_reply()


def flood(cluster, port, start, data, count, wait=assert_writable):
    """Sends `start`, and then `data` repeatedly, on `count` connections that never read."""
    with contextlib.ExitStack() as stack:
        unsent = {stack.enter_context(Connection(port)).socket: start for _ in range(count)}
        for _ in range(20):
            for sender, rest in unsent.items():
                sender.setblocking(False)
                with contextlib.suppress(BlockingIOError, ConnectionError):
                    rest = rest or data
                    unsent[sender] = rest[sender.send(rest) :]
            assert cluster[1].get("/healthz")[0] == 200
            wait(cluster)


def unread_http_responses(cluster, rng):
    def take_turns(cluster):
        """Without backpressure, every other connection would get as many responses meanwhile."""
        with Connection(cluster[1].admin_port) as reader:
            reader.send(b"HEAD / HTTP/1.1\r\n\r\n" * 100 + b"HEAD / HTTP/1.0\r\n\r\n")
            assert reader.read_until_closed().count(b" 200 OK") == 101

    flood(cluster, cluster[1].admin_port, b"", b"GET / HTTP/1.1\r\n\r\n" * 1000, 30, take_turns)


def endless_http_requests(cluster, rng):
    for start in (b"GET /", b"GET / HTTP/1.1\r\nx:", b"CONNECT a:1 HTTP/1.1\r\n\r\n"):
        filler = b"a" if start == b"GET /" else b" "
        flood(cluster, cluster[1].admin_port, start, filler * 1_000_000, 30)


def empty_requests(cluster, rng):
    flood(cluster, cluster[1].client_port, b"", b"\n" * 100_000, 2)


ATTACKS = [
    random_bytes,
    oversized_requests,
    oversized_peer_frames,
    idle_and_slow_connections,
    unread_replies,
    partial_requests_after_large_ones,
    unread_http_responses,
    endless_http_requests,
    empty_requests,
]


def all_attacks(cluster, rng):
    for attack in ATTACKS:
        attack(cluster, rng)


@pytest.mark.parametrize(
    "attack",
    [
        *ATTACKS,
        pytest.param(unread_tiny_replies, marks=pytest.mark.slow),
        pytest.param(all_attacks, marks=pytest.mark.extended),
    ],
)
def test_cluster_withstands_attack_in_bounded_memory(cluster, rng, attack):
    attack(cluster.start(), rng)
    wait_until_writable(cluster)
    if sys.platform == "linux":
        for node in cluster:
            assert int(process_status(node.process.pid)["VmHWM"].split()[0]) < MEMORY_MAX_KIB
    cluster.stop_and_verify()


def test_unauthenticated_client_that_does_not_read_is_disconnected(cluster):
    node = cluster.start("--requirepass", "secret", size=1)[1]
    with Connection(node.client_port) as client:
        client.try_send(b"PING\r\n" * 500_000)
        wait_until(lambda: "not reading replies" in node.stderr, "the client is disconnected", 50)


def discard_replies(client):
    """Skips all pending replies. Parsing them would be too slow to keep the node busy."""
    client.send(b"ECHO sentinel\r\n")
    tail = b""
    while not tail.endswith(b"\r\nsentinel\r\n"):
        chunk = client.reader.read1(1 << 20)
        assert chunk, "the node closed the connection"
        tail = tail[-100:] + chunk


@pytest.mark.extended
def test_reading_a_long_stream_causes_no_election(cluster):
    def check():
        leader = cluster.leader()
        with Connection(leader.client_port) as client:
            client.call(b"DEL", b"stream")
            for _ in range(300):
                client.send(b"XADD stream * number 1 text twenty-bytes-of-text\r\n" * 1000)
                discard_replies(client)
            term = leader.status()["term"]
            for _ in range(10):
                client.send(b"XRANGE stream - +\r\n")
                assert client.reader.readline() == b"*300000\r\n"
                discard_replies(client)
        assert leader.status()["term"] == term

    cluster.start().retry_on_election(check)
    wait_until_writable(cluster)
    cluster.stop_and_verify()


def capture_frames(node, count, hello=b""):
    """Impersonates `node` until one peer has sent `count` frames, and returns those frames.

    Peers send only their handshake unless they receive a valid `hello`.
    """
    node.kill()
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(socket.create_server((HOST, node.peer_port)))
        received = {}

        def receive():
            for ready in select.select([server, *received], [], [], 0)[0]:
                with contextlib.suppress(ConnectionError):
                    if ready is server:
                        peer = stack.enter_context(server.accept()[0])
                        peer.sendall(hello)
                        received[peer] = b""
                    else:
                        received[ready] += ready.recv(1 << 16)
            return next((f for f in map(split_frames, received.values()) if len(f) >= count), None)

        frames = wait_until(receive, f"a peer has sent {count} frames")
    node.start()
    wait_until_writable(node.cluster)
    return frames


def test_replayed_reordered_and_corrupt_peer_frames_are_harmless(cluster, rng):
    follower = cluster.start().follower()
    peer_hello = capture_frames(follower, 1)[0]
    with Connection(follower.peer_port) as connection:
        follower_hello = handshake(connection, peer_hello)
    assert follower_hello
    hello, *packets = capture_frames(follower, 20, follower_hello)

    def replay(node, frames):
        with Connection(node.peer_port) as connection:
            is_accepted = handshake(connection, hello) is not None
            connection.try_send(b"".join(frames))
            with contextlib.suppress(OSError):  # The node may have disconnected already.
                connection.socket.shutdown(socket.SHUT_WR)
            connection.read_until_closed()
        return is_accepted

    accepted = 0
    for node in cluster:
        for _ in range(20):
            corrupt = bytearray(packets[-1])
            corrupt[rng.randrange(HEADER.size, len(corrupt))] ^= 1 << rng.randrange(8)
            for frames in (packets, rng.sample(packets, len(packets)), [*packets[:-1], corrupt]):
                accepted += replay(node, frames)
    assert accepted, "every handshake was rejected, so no node processed the packets"
    wait_until_writable(cluster)
    cluster.stop_and_verify()


def test_node_with_data_of_another_cluster_is_rejected(cluster):
    node = cluster.start()[3]
    node.kill()
    own_log, node.log = node.log, Log("foreign")
    # A founder that the old cluster reaches would refuse to start.
    own_port, node.peer_port = node.peer_port, free_port()
    node.start(peers=[node])
    wait_until(lambda: node.try_call("RAFT", "LEADER") == 3, "the node bootstraps a cluster")
    node.kill()
    node.peer_port = own_port
    groups = [
        walinspect("stat", "--json", log, status=None).records[0]["group"]
        for log in (own_log, node.log)
    ]

    def is_rejected():
        lines = (line for member in cluster for line in member.stderr.splitlines())
        return any("peer=" in line and all(group in line for group in groups) for line in lines)

    node.start()
    wait_until(is_rejected, "a node logs the mismatched group IDs")
    node.process.kill()  # It may have exited already.
    node.wait()

    node.log = own_log
    node.start()
    wait_until_writable(cluster)
    cluster.stop_and_verify()
