"""Three nodes with TLS and limited memory and disks suffer a random series of faults under load.

See "Soak test" in Docs/Internals/Testing.md. `Soak` describes the form of a fault.
"""

import contextlib
import errno
import itertools
import os
import random
import socket
import ssl
from pathlib import Path

import pytest
import redis

from harness.process import TIMEOUT
from harness.soak import Soak

pytestmark = pytest.mark.needs("openssl")

MIB = 1 << 20
VOLUME_BYTES, MEMORY_BYTES, VALUE_BYTES = 320 * MIB, 1024 * MIB, MIB // 4
WRITE, READ = ("SET", "probe", 0), ("EXISTS", "probe")


def choose_node(soak):
    """Returns the leader in two of three cases, if there is one."""
    any_node, wants_leader = soak.rng.choice(soak.cluster.nodes), soak.rng.random() < 0.5
    leader = soak.cluster.current_leader()
    node = leader if wants_leader and leader else any_node
    soak.note(f"  {node}{', the leader' if node is leader else ''}")
    return node


def up_to(soak, maximum):
    """Returns a random number of seconds, which is the maximum in half of the cases."""
    seconds = min(maximum, soak.rng.uniform(0, 2 * maximum))
    soak.note(f"  {seconds:.3f} s")
    return seconds


# Network


def delay(soak):
    soak.cluster.set_round_trip(up_to(soak, 0.4))
    yield WRITE
    soak.cluster.set_round_trip(0)


def isolated_node(soak):
    soak.cluster.isolate(choose_node(soak))
    yield WRITE
    soak.cluster.heal()


def one_way_partition(soak):
    direction = soak.rng.choice(["sources", "targets"])
    soak.cluster.shape(**{direction: [choose_node(soak)]}, is_cut=True)
    soak.note(f"  cannot {'send' if direction == 'sources' else 'receive'}")
    yield WRITE
    soak.cluster.heal()


def one_link_cut(soak):
    one = choose_node(soak)
    pair = [one, soak.rng.choice([node for node in soak.cluster if node is not one])]
    soak.cluster.shape(pair, pair, is_cut=True)
    yield WRITE
    soak.cluster.heal()


def all_links_cut(soak):
    soak.cluster.shape(is_cut=True)
    yield
    soak.cluster.heal()


# Disks and memory


def slow_syncs(soak, nodes):
    seconds = up_to(soak, 2)
    for node in nodes:
        node.disk.delay(seconds)
    yield WRITE
    for node in nodes:
        node.disk.delay(0)


def slow_syncs_on_one(soak):
    return slow_syncs(soak, [choose_node(soak)])


def slow_syncs_on_all(soak):
    return slow_syncs(soak, soak.cluster.nodes)


def write_until(soak, error, make_command, is_done=lambda: False):
    """Repeats a write until it fails with `error` or `is_done` returns true."""
    written, failures = 0, [None]

    def write(node):
        nonlocal written
        try:
            with node.connection() as connection:
                for _ in range(16):
                    connection.send_command(*make_command(written))
                    connection.read_response()
                    written += 1
        except redis.RedisError as failure:
            # redis-py removes the prefix of this error.
            is_oom = isinstance(failure, redis.exceptions.OutOfMemoryError)
            text = f"OOM {failure}" if is_oom else str(failure)
            if text[:20] != failures[-1]:
                failures.append(text[:20])
                soak.note(f"  after {written * VALUE_BYTES // MIB} MiB: {text}")
            return text.startswith(error)
        assert written * VALUE_BYTES < 2 * MEMORY_BYTES, f"no write fails with {error}"

    nodes = itertools.cycle(soak.cluster.nodes)
    soak.cluster.wait_until(lambda: write(next(nodes)) or is_done(), f"writes fail with {error}")


def add_random_entry(_):
    return "XADD", "bulk", "*", "value", os.urandom(VALUE_BYTES)


def reports_full_disk(node):
    return node.metric("raftlog_disk_full") == 1


def grow_foreign_file(node, size=VOLUME_BYTES):
    """Grows a file beside the data directory by `size` bytes, or until the volume is full."""
    with open(node.volume / "foreign", "ab", buffering=0) as file:
        try:
            file.writelines(itertools.repeat(bytes(MIB), size // MIB))
        except OSError as error:
            assert error.errno == errno.ENOSPC


def foreign_file(soak, nodes, command):
    def fill():
        for node in nodes:
            grow_foreign_file(node)
        return all(map(reports_full_disk, nodes))

    # A node notices the full disk only when it has used the space that it preallocated.
    fill()
    write_until(soak, "MISCONF", lambda _: ("SET", "bulk", os.urandom(VALUE_BYTES)), fill)
    yield command
    for node in nodes:
        (node.volume / "foreign").unlink()
    soak.wait_until_served("DEL", "bulk")


def foreign_file_fills_one(soak):
    return foreign_file(soak, [choose_node(soak)], WRITE)


def foreign_file_fills_all(soak):
    return foreign_file(soak, soak.cluster.nodes, READ)


def own_data_fills_one(soak):
    """The foreign file only makes one volume smaller. It stays until the node has recovered."""
    node = choose_node(soak)
    grow_foreign_file(node, VOLUME_BYTES // 4)
    write_until(soak, "MISCONF", add_random_entry, lambda: reports_full_disk(node))
    yield READ
    soak.wait_until_served("DEL", "bulk")
    soak.wait_for_service()
    soak.cluster.wait_until(lambda: not reports_full_disk(node), f"{node} has space")
    (node.volume / "foreign").unlink()


def own_data_fills_all(soak):
    write_until(soak, "MISCONF", add_random_entry)
    yield READ
    soak.wait_until_served("DEL", "bulk")


def full_memory(soak):
    soak.wait_until_served("DEL", "bulk")
    write_until(soak, "OOM", lambda _: ("APPEND", "bulk", bytes(VALUE_BYTES)))
    yield READ
    soak.wait_until_served("DEL", "bulk")


# Certificates and processes


def served_certificate(node, port, identity):
    context = ssl.create_default_context(cafile=node.cluster.authority.certificate)
    context.load_cert_chain(identity.certificate, identity.key)
    with (
        contextlib.suppress(OSError),
        socket.create_connection((node.host, port), TIMEOUT) as connection,
        context.wrap_socket(connection, server_hostname=node.host) as tls,
    ):
        return tls.getpeercert(binary_form=True)


def certificate_rotation(soak):
    identities = {node: node.renew_certificate() for node in soak.cluster}
    yield WRITE
    for node, identity in identities.items():
        expected = ssl.PEM_cert_to_DER_cert(identity.certificate.read_text())
        for port in (node.client_port, node.peer_port):
            soak.cluster.wait_until(
                lambda: served_certificate(node, port, identity) == expected,  # noqa: B023
                f"{node} serves its new certificate on port {port}",
            )


def kill(soak, nodes):
    """Sends SIGKILL, and restarts the nodes after a short time, as a supervisor does."""
    for node in nodes:
        node.kill()
    soak.sleep(soak.rng.uniform(0, 3))
    for node in nodes:
        node.start()
    yield WRITE


def kill_one(soak):
    return kill(soak, [choose_node(soak)])


def kill_all(soak):
    return kill(soak, soak.cluster.nodes)


# Filling needs a working cluster, so it starts first. Faults of one group do not overlap, because
# they would undo each other.
FILLING = [
    foreign_file_fills_one,
    foreign_file_fills_all,
    own_data_fills_one,
    own_data_fills_all,
    full_memory,
]
GROUPS = [
    FILLING,
    [delay],
    [isolated_node, one_way_partition, one_link_cut, all_links_cut],
    [slow_syncs_on_one, slow_syncs_on_all],
    [certificate_rotation],
    [kill_one, kill_all],
]
FAULTS = {fault.__name__: fault for group in GROUPS for fault in group}


def schedule(rng, is_over):
    """Yields each fault alone, then at least three rounds of two or three overlapping faults."""
    for fault in rng.sample(list(FAULTS.values()), len(FAULTS)):
        yield [fault]
    for number in itertools.count():
        if number >= 3 and is_over():
            return
        groups = sorted(rng.sample(GROUPS, rng.choice([2, 2, 3])), key=GROUPS.index)
        yield [rng.choice(group) for group in groups]


def start_cluster(network, *arguments):
    network.create(volume_bytes=VOLUME_BYTES, memory_bytes=MEMORY_BYTES).use_tls()
    # The disks must hold two snapshots of a full keyspace, or they would fill first.
    return network.start("--maxmemory", VOLUME_BYTES // 5, *arguments)


@pytest.mark.benchmark
def test_cluster_stays_correct_and_recovers_from_every_fault(
    network, seed, rng, pytestconfig, session_directory, capsys
):
    def show(text):
        with capsys.disabled():
            print(text, flush=True)

    options = pytestconfig.option
    soak = Soak(network, rng, show)
    rounds = schedule(random.Random(seed), lambda: soak.seconds >= options.soak_minutes * 60)
    if options.soak_faults:
        rounds = [
            [FAULTS[f] for f in faults.split("+")] for faults in options.soak_faults.split(",")
        ]
    show(f"\nseed {seed}, {'with' if seed % 2 else 'without'} lease reads")
    with soak.keeping_evidence(session_directory.parent):
        start_cluster(network, *(["--clock-drift", "1%"] if seed % 2 else []))
        for faults in rounds:
            soak.run_round(faults, seconds=rng.uniform(4, 16))
        soak.finish()


def unrecorded_write(soak):
    """Corrupts the history: clients read values that no recorded operation wrote."""
    for key in list(range(5)) * 3:
        soak.wait_until_served("SET", f"round1:{key}", 1 << 61)
        soak.cluster.wait_for_writes(10)
    yield


def lost_entries(soak):
    soak.cluster.wait_for_writes(200)
    soak.wait_until_served("DEL", "round1:all")
    yield


def unexpected_exit(soak):
    soak.cluster[1].process.terminate()
    yield


@pytest.mark.extended
@pytest.mark.parametrize(
    "fault, message",
    [
        (unrecorded_write, "not linearizable"),
        (lost_entries, "is missing from the stream"),
        (unexpected_exit, "node 1 exited with 0"),
    ],
)
def test_soak_fails_and_keeps_the_evidence(network, rng, scratch, fault, message):
    soak = Soak(start_cluster(network), rng)
    with pytest.raises(AssertionError, match=message), soak.keeping_evidence(scratch):
        soak.run_round([fault], seconds=1)
    [evidence] = Path().glob("raftlog-soak-*")
    assert (evidence / "node-1.stderr").read_text()
    assert (evidence / "round1.history").read_text()
