"""Stream records are stored in the log, whose space returns when they are trimmed."""

import contextlib
import random
import re
import resource
import select
import signal
import threading
import time

import pytest
import redis

from harness.cluster import Node, client_addresses, load_balancer
from harness.faults import flip_bits, zero_pages
from harness.process import TIMEOUT, Exit, raftlog
from harness.resp import Connection, encode

MIB = 1 << 20
RECORD_BYTES = 32 << 10


def body(key, number):
    """An incompressible value that starts with a searchable label."""
    label = f"<{key}:{number}>".encode()
    return label + random.Random(label).randbytes(RECORD_BYTES - len(label))


def count(size):
    return size // RECORD_BYTES


def client(node):
    options = {"protocol": 2, "socket_timeout": TIMEOUT, "retry": None}
    return contextlib.closing(redis.Redis(node.host, node.client_port, **options))


def try_append(node, key, numbers, **options):
    """Appends records with the IDs `number-0`. Returns whether the last one is in the stream."""
    with client(node) as connection:
        pipeline = connection.pipeline(transaction=False)
        for number in numbers:
            pipeline.xadd(key, {"v": body(key, number)}, id=number, approximate=False, **options)
        replies = pipeline.execute(raise_on_error=False)
    return all(isinstance(reply, bytes) or "equal or smaller" in str(reply) for reply in replies)


def append(node, key, last, batch=16, **options):
    """Appends the records 1 to `last`, and retries after elections."""
    for first in range(1, last + 1, batch):
        numbers = range(first, min(first + batch, last + 1))
        node.cluster.wait_until(
            lambda numbers=numbers: try_append(node, key, numbers, **options), "an append"
        )


def check(node, key, numbers):
    """Checks that the stream consists of exactly these records."""
    with client(node) as connection:
        records = node.cluster.retry_on_election(lambda: connection.xrange(key))
    assert [id for id, _ in records] == [b"%d-0" % number for number in numbers]
    wrong = [n for n, (_, fields) in zip(numbers, records) if fields != {b"v": body(key, n)}]
    assert not wrong


def directory_bytes(node):
    total = 0
    for file in node.log.path.iterdir():
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_size
    return total


def wait_for_directories(cluster, size):
    cluster.wait_until(
        lambda: all(directory_bytes(node) < size for node in cluster),
        f"all directories are smaller than {size // MIB} MiB",
    )


def relocated(cluster):
    return sum(node.metric("raftlog_relocated_records_total") for node in cluster.running)


def corrupt(node, key, number):
    data = body(key, number)[:64]
    file = next(file for file in node.log.segments() if data in file.read_bytes())
    flip_bits(file, file.read_bytes().index(data) + 40)


@pytest.mark.parametrize("kept", [10, 0])
def test_trimming_frees_the_disks_of_an_idle_cluster(cluster, kept):
    cluster.start("--log-max", "96MiB")
    last = count(48 * MIB)
    append(cluster.leader(), "s", last)
    cluster.converge()
    assert all(directory_bytes(node) > 48 * MIB for node in cluster)
    cluster.wait_until(lambda: cluster[1].try_call("XTRIM", "s", "MAXLEN", kept), "a trim")
    wait_for_directories(cluster, 28 * MIB)
    for node in cluster:
        check(node, "s", range(last - kept + 1, last + 1))
    cluster.stop_and_verify()


@pytest.mark.parametrize(
    ("arguments", "traffic", "cap", "bound"),
    [
        pytest.param(["--log-max", "128MiB"], 160 * MIB, 4 * MIB, 96 * MIB, id="small"),
        pytest.param(
            [], 5 * 10**9, 10**8, 10**9, id="5GB", marks=[pytest.mark.extended, pytest.mark.long]
        ),
    ],
)
def test_old_record_does_not_keep_the_traffic_of_a_capped_stream(
    cluster, arguments, traffic, cap, bound
):
    cluster.start(*arguments)
    leader = cluster.leader()
    append(leader, "old", 1)
    last = count(traffic) // 32 * 32
    for first in range(1, last, 32):
        numbers = range(first, first + 32)
        cluster.wait_until(
            lambda numbers=numbers: try_append(leader, "s", numbers, maxlen=count(cap)), "an append"
        )
        if arguments:
            # A writer can add this small bound within a second, so let the cleaner keep up.
            wait_for_directories(cluster, bound)
        else:
            assert max(map(directory_bytes, cluster)) < bound
    assert 0 < relocated(cluster) < last / 4
    cluster.stop_and_verify()
    for node in cluster:
        node.start()
    for node in cluster:
        cluster.wait_until_ready()
        check(node, "old", [1])
        check(node, "s", range(last - count(cap) + 1, last + 1))


def test_new_follower_receives_the_retained_records(cluster):
    cluster.start("--log-max", "64MiB")
    leader, follower = cluster.leader(), cluster.follower()
    append(leader, "gone", count(8 * MIB))
    append(leader, "s", count(16 * MIB))
    leader.call("DEL", "gone")
    cluster.wait_until(
        lambda: all(node.metric(r'raftlog_index(?=.*"first")') > 1 for node in cluster),
        "the logs are compacted",
    )
    new = Node(cluster, 4)
    new.start("--join", leader.peer_address, peers=[new])
    cluster.nodes.append(new)
    raftlog("members", "replace", follower.id, new.member, "--at", client_addresses(cluster))
    follower.stop()
    cluster.nodes.remove(follower)
    cluster.wait_until_ready()
    check(new, "s", range(1, count(16 * MIB) + 1))
    cluster.stop_and_verify()


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_corrupt_record_is_repaired_when_it_is_read(cluster, role):
    cluster.start("--scrub-every", "off")
    last = count(24 * MIB)
    append(cluster.leader(), "s", last)
    cluster.converge()
    node = cluster.leader() if role == "leader" else cluster.follower()
    corrupt(node, "s", 5)
    check(node, "s", range(1, last + 1))
    cluster.wait_until(lambda: node.metric("raftlog_repaired_files_total") == 1, "the repair")
    cluster.stop_and_verify()


def test_readers_of_a_record_without_an_intact_copy_do_not_delay_other_reads(cluster):
    cluster.start("--scrub-every", "off")
    leader = cluster.leader()
    append(leader, "s", count(24 * MIB))
    append(leader, "other", 3)
    cluster.converge()
    for node in cluster:
        corrupt(node, "s", 5)
    with contextlib.ExitStack() as stack:
        readers = [stack.enter_context(Connection(leader.client_port)) for _ in range(20)]
        for reader in readers:
            reader.send(encode(b"XRANGE", b"s", b"5", b"5"))
        cluster.wait_until(lambda: leader.metric("raftlog_corrupt_files_total"), "the detection")
        check(leader, "other", [1, 2, 3])
        assert not select.select([reader.socket for reader in readers], [], [], 0)[0]
        for reader in readers:
            assert re.match(b"-IOERR .* record 5-0: .*checksum mismatch", reader.read_reply())


def test_single_node_reports_a_corrupt_record(cluster):
    cluster.start("--scrub-every", "off", size=1)
    node, last = cluster[1], count(24 * MIB)
    append(node, "s", last)
    corrupt(node, "s", 5)
    with pytest.raises(redis.ResponseError, match="^IOERR .* records? 5-0.*checksum mismatch"):
        node.call("XRANGE", "s", 5, 10)
    assert node.metric("raftlog_corrupt_files_total") == 1
    node.call("XTRIM", "s", "MINID", 100)
    check(node, "s", range(100, last + 1))


def test_corrupt_record_does_not_affect_the_others_in_its_batch(cluster):
    node = cluster.start("--scrub-every", "off", size=1)[1]
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(Connection(node.client_port)) for _ in range(16)]
        node.process.send_signal(signal.SIGSTOP)
        for number, writer in enumerate(writers):
            writer.send(encode(b"XADD", b"s", b"0-*", b"v", body("s", number)[:2000]))
        node.process.send_signal(signal.SIGCONT)
        ids = [writer.read_reply().split()[1] for writer in writers]
    append(node, "evicts the cache", count(24 * MIB))
    corrupt(node, "s", ids.index(b"0-12"))
    with pytest.raises(redis.ResponseError, match="^IOERR .* record 0-12: "):
        node.call("XRANGE", "s", "-", "+")
    node.call("XDEL", "s", "0-12")
    with client(node) as connection:
        assert len(connection.xrange("s")) == 15


def test_node_joins_once_a_corrupt_record_is_deleted(cluster):
    cluster.start("--scrub-every", "off", size=1)
    node, new, last = cluster[1], Node(cluster, 2), count(24 * MIB)
    append(node, "s", last, batch=1)
    corrupt(node, "s", 5)
    new.start("--join", node.peer_address, peers=[new])
    cluster.nodes.append(new)
    node.call("RAFT", "ADD", 2, new.peer_address)
    cluster.wait_until(lambda: node.metric("raftlog_corrupt_files_total"), "the damage is found")
    node.call("XDEL", "s", 5)
    cluster.wait_until(lambda: new.status()["ready"] == "yes", "the node joins")
    check(new, "s", [n for n in range(1, last + 1) if n != 5])


@pytest.mark.slow
@pytest.mark.parametrize("is_record", [True, False], ids=["record", "string"])
def test_obsolete_entry_that_is_corrupt_on_all_nodes_blocks_nothing(cluster, is_record):
    node = cluster.start().leader()
    if is_record:
        append(node, "s", 20, batch=1)
    else:
        cluster.retry_on_election(lambda: node.call("SET", "key", body("s", 5)))
    cluster.converge()
    for member in cluster:
        member.call("RAFT", "SNAPSHOT")
    cluster.stop()
    for member in cluster:
        segment = next(f for f in member.log.path.glob("*.wal") if b"<s:5>" in f.read_bytes())
        flip_bits(segment, segment.read_bytes().index(b"<s:5>") + 100)
        member.start()
    cluster.wait_until_ready()
    cluster.retry_on_election(lambda: node.call("XDEL", "s", 5))
    for member in cluster:
        cluster.wait_until(lambda m=member: m.try_call("RAFT", "SCRUB"), "the damage is gone")
    raftlog("backup", "--data", node.log, "--to", "archive", "--at", client_addresses(cluster))
    new = Node(cluster, 4)
    new.start("--join", node.peer_address, peers=[new])
    raftlog("members", "add", new.member, "--at", client_addresses(cluster))
    cluster.nodes.append(new)
    check(new, "s", [n for n in range(1, 21) if is_record and n != 5])
    assert new.call("STRLEN", "key") == (0 if is_record else RECORD_BYTES)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["entries", "file", "stopped peer"])
def test_record_that_is_corrupt_on_all_nodes_blocks_no_other_repair(cluster, fault):
    node = cluster.start("--scrub-every", "off").leader()
    append(node, "s", 9, batch=1)
    cluster.converge()
    for member in cluster:
        member.call("RAFT", "SNAPSHOT")
    for number in 1, 2, 3:
        cluster.retry_on_election(lambda n=number: node.call("SET", n, body("key", n)))
    cluster.converge()
    for member in cluster:
        member.kill()
    for member in cluster:
        if fault == "file" and member.id == 1:
            segment = next(f for f in member.log.segments() if b"<s:5>" in f.read_bytes())
            content = bytearray(segment.read_bytes())
            first, end = content.index(b"<s:4>") - 1000, content.index(b"<s:8>")
            content[first:end] = bytes(end - first)
            segment.write_bytes(content)
        else:
            corrupt(member, "s", 5)
            corrupt(member, "s", 2 * member.id - 1 if member.id != 3 else 9)
        corrupt(member, "key", member.id)
    running = [cluster[1], cluster[2]] if fault == "stopped peer" else list(cluster)
    for member in running:
        member.start()
    for member in running:
        cluster.wait_until(lambda m=member: m.try_call("STRLEN", 3), "the log is replayed")
        with client(member) as connection:
            for number in 1, 2, 3, 4, 6, 7, 8, 9:
                records = cluster.retry_on_election(
                    lambda n=number, c=connection: c.xrange("s", n, n)
                )
                assert records[0][1][b"v"] == body("s", number)


@pytest.mark.slow
def test_lost_record_blocks_no_repair_in_its_batch(cluster):
    node = cluster.start("--scrub-every", "off").leader()
    for n in range(1, 1000):
        cluster.retry_on_election(lambda n=n: node.call("XADD", "s", n, "v", body("s", n)[:4000]))

    def is_repacked(member):
        with contextlib.suppress(FileNotFoundError):
            content = b"".join(file.read_bytes() for file in member.log.segments())
            return 0 < content.find(b"<s:8>") - content.find(b"<s:5>") < 3 * 4096

    cluster.wait_until(lambda: all(map(is_repacked, cluster)), "the records share a batch")
    for member in cluster:
        member.call("RAFT", "SNAPSHOT")
    for member in cluster:
        member.kill()
    for member in cluster:
        corrupt(member, "s", 5)
    corrupt(cluster[1], "s", 6)
    for member in cluster:
        member.start()

    def fetch():
        with client(cluster[1]) as connection, contextlib.suppress(redis.RedisError):
            return connection.xrange("s", 6, 6)

    assert cluster.wait_until(fetch, "the record is fetched")[0][1][b"v"] == body("s", 6)[:4000]


@pytest.mark.slow
@pytest.mark.parametrize("key", ["s", "key"])
def test_only_node_that_applied_a_lost_entry_restores_the_others(cluster, key):
    node = cluster.start("--scrub-every", "off").leader()
    append(node, "s", 9, batch=1)
    cluster.retry_on_election(lambda: node.call("SET", "key", body("key", 5)))
    cluster.converge()
    cluster[1].call("RAFT", "SNAPSHOT")
    for member in cluster:
        member.kill()
    for member in cluster:
        corrupt(member, key, 5)
    cluster[2].start()
    cluster[3].start()
    cluster.wait_until(lambda: cluster[2].try_call("RAFT", "LEADER"), "a blocked node leads")
    cluster[1].start()
    cluster.wait_until(lambda: cluster[1].try_call("SET", "other", 1), "writes resume")
    if key == "s":
        term = int(cluster[1].status()["term"])
        cluster[1].stop()
        cluster[1].start()
        cluster.wait_until(lambda: cluster[1].try_call("SET", "other", 2), "writes resume again")
        assert int(cluster[1].status()["term"]) < term + 20
        cluster.wait_until(lambda: cluster[1].try_call("XDEL", "s", 5) is not None, "the deletion")
    cluster.wait_until(
        lambda: all(member.try_call("STRLEN", "key") for member in cluster), "all have the state"
    )
    for member in cluster:
        check(member, "s", [n for n in range(1, 10) if (key, n) != ("s", 5)])


@pytest.mark.slow
def test_sole_voter_drops_a_corrupt_record_once_it_is_deleted(cluster):
    node = cluster.start("--scrub-every", "off", size=1)[1]
    append(node, "s", 9, batch=1)
    corrupt(node, "s", 5)
    assert not node.try_call("RAFT", "SCRUB")
    node.call("XDEL", "s", 5)
    cluster.wait_until(
        lambda: node.call("RAFT", "SNAPSHOT") and node.try_call("RAFT", "SCRUB"), "it is gone"
    )
    check(node, "s", [1, 2, 3, 4, 6, 7, 8, 9])


def test_scrub_without_descriptors_fails(cluster):
    node = cluster.start("--scrub-every", "off", size=1)[1]
    append(node, "s", 10, batch=1)
    corrupt(node, "s", 5)
    with Connection(node.client_port) as connection:
        connection.send(encode(b"PING"))
        connection.read_reply()
        for limit, error in (3, b"-OVERLOADED"), (1024, b"-MISCONF"):
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (limit, 1024))
            connection.send(encode(b"RAFT", b"SCRUB"))
            assert connection.read_reply().startswith(error)


def test_node_outlasts_a_lack_of_descriptors(cluster):
    """Each `RAFT STATUS` starts a task, and Swift's runtime opens a file while tasks are queued."""
    node = cluster.start(size=1)[1]
    with Connection(node.client_port) as connection:
        connection.send(encode(b"PING"))
        connection.read_reply()
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, 1024))
        end = time.monotonic() + 8
        while time.monotonic() < end:
            connection.send(encode(b"RAFT", b"STATUS") * 100)
            for _ in range(100):
                connection.read_reply()
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (1024, 1024))
    append(node, "s", 1, batch=1)


BALANCED = [pytest.mark.extended, pytest.mark.needs("haproxy")]


@pytest.mark.parametrize("order", [None, *(pytest.param(n, marks=BALANCED) for n in (1, -1))])
def test_removal_first_repairs_the_remaining_voter(cluster, order):
    cluster.start("--scrub-every", "off", size=2)
    leader, node = cluster.leader(), cluster.follower()
    append(leader, "s", 10, batch=1)
    cluster.converge()
    corrupt(node, "s", 5)
    at = load_balancer([leader, node][::order]) if order else leader.client_address
    raftlog("members", "remove", leader.id, "--at", at)
    leader.stop()
    node.stop()
    node.start()
    check(node, "s", range(1, 11))


@pytest.mark.parametrize("command", ["remove", "replace"])
def test_change_with_a_learner_first_repairs_the_remaining_member(cluster, command):
    voter, learner = cluster.start("--scrub-every", "off", size=1)[1], Node(cluster, 2)
    learner.start("--join", voter.peer_address, peers=[learner])
    raftlog("members", "add", "--learner", learner.member, "--at", voter.client_address)
    append(voter, "s", 10, batch=1)
    cluster.wait_until(lambda: learner.try_call("XLEN", "s") == 10, "the learner has caught up")
    old, node = (learner, voter) if command == "remove" else (voter, learner)
    corrupt(node, "s", 5)
    successor = [learner.member] if command == "replace" else []
    raftlog("members", command, old.id, *successor, "--at", client_addresses([old, node]))
    old.stop()
    raftlog("scrub", "--at", node.client_address)
    check(node, "s", range(1, 11))


@pytest.mark.parametrize("successor", ["paused", "former"])
def test_successor_of_a_sole_voter_is_always_repaired(cluster, successor):
    voter, node = cluster.start("--scrub-every", "off", size=1)[1], Node(cluster, 2)
    at = "--at", client_addresses([voter, node])
    node.start("--join", voter.peer_address, peers=[node])
    raftlog("members", "add", "--learner", node.member, *at)
    append(voter, "s", 10, batch=1)
    cluster.wait_until(lambda: node.try_call("XLEN", "s") == 10, "the learner has caught up")
    corrupt(node, "s", 5)
    if successor == "former":
        raftlog("members", "remove", node.id, *at)
    else:
        node.process.send_signal(signal.SIGSTOP)
        cluster.wait_until(lambda: "responsive=no" in voter.status()["member2"], "a timeout")
        threading.Timer(1, node.process.send_signal, [signal.SIGCONT]).start()
    raftlog("members", "replace", voter.id, node.member, *at)
    voter.stop()
    raftlog("scrub", "--at", node.client_address)
    check(node, "s", range(1, 11))


def test_deleting_compacted_records_repairs_the_node_and_keeps_their_neighbors(cluster):
    node = cluster.start(size=1)[1]
    append(node, "s", 3)
    node.call("RAFT", "SNAPSHOT")
    append(node, "other", 1)
    node.call("DEL", "s", "other", "marker of the deletion")
    index = node.call("RAFT", "SNAPSHOT")
    cluster.wait_until(lambda: node.status()["first"] > 2, "the compaction")
    node.kill()
    # Only the compaction remains of the deletion.
    zero_pages(*node.log.find(b"marker of the deletion"))
    flip_bits(node.log.path / f"snapshot-{index}-1", 200)
    (node.log.path / "watermark").unlink()
    node.start()
    cluster.wait_until(lambda: "retained entries are missing" in node.stderr, "the report")
    result = raftlog("scrub", "--at", node.client_address, status=Exit.CORRUPT)
    assert "the log lacks" in result.stdout
    node.call("DEL", "s")
    cluster.wait_until(lambda: node.status()["intact"] == "yes", "the relocation")
    raftlog("scrub", "--at", node.client_address)
    check(node, "other", [1])


def test_slow_reader_receives_records_that_are_trimmed_during_its_reply(cluster):
    cluster.start("--log-max", "96MiB", size=1)
    node, last = cluster[1], count(48 * MIB)
    append(node, "s", last)
    with Connection(node.client_port) as reader:
        reader.send(encode(b"XRANGE", b"s", b"-", b"+"))
        assert reader.reader.readline() == b"*%d\r\n" % last
        assert node.call("DEL", "s") == 1
        for _ in range(2):
            node.call("INCR", "n")
            node.call("RAFT", "SNAPSHOT")
        for number in range(1, last + 1):
            id = b"%d-0" % number
            expected = b"*2\r\n$%d\r\n%s\r\n" % (len(id), id) + encode(b"v", body("s", number))
            is_correct = reader.read_reply() == expected
            assert is_correct, f"record {number} differs"
        wait_for_directories(cluster, 28 * MIB)


def fill_and_recover(cluster, old_bytes, *deletion):
    """Fills the log after an old stream, deletes the new stream and writes as much again."""
    node = cluster.follower()
    append(node, "old", count(old_bytes))
    with client(node) as connection, pytest.raises(redis.ResponseError, match="^MISCONF"):
        for number in range(1, 100_000):
            try:
                connection.xadd("s", {"v": body("s", number)}, id=number)
            except redis.ResponseError as error:
                if str(error).startswith("MISCONF"):
                    raise
    assert number > count(8 * MIB)
    cluster.wait_until(lambda: node.try_call(*deletion) is not None, "the deletion")
    append(node, "new", number // 2, batch=1)
    assert relocated(cluster) >= count(old_bytes)
    for node in cluster:
        check(node, "old", range(1, count(old_bytes) + 1))
    cluster.stop_and_verify()


@pytest.mark.parametrize("old_bytes", [RECORD_BYTES, 20 * MIB])
@pytest.mark.slow
def test_trimming_frees_a_full_quota_after_an_old_stream(cluster, old_bytes):
    cluster.start("--log-max", "48MiB")
    fill_and_recover(cluster, old_bytes, "XTRIM", "s", "MAXLEN", 1)


def test_deleting_frees_full_disks_after_an_old_stream(network):
    network.create(volume_bytes=56 << 20)
    network.start()
    fill_and_recover(network, 20 * MIB, "DEL", "s")


def fill(node, key):
    """Appends records until the cluster is full, and returns the next ID."""
    number = 1
    while try_append(node, key, range(number, number + 4)):
        number += 4
    return number + 4


def test_worker_drains_a_full_quota_behind_an_old_record(cluster):
    node = cluster.start("--log-max", "32MiB", size=1)[1]
    append(node, "old", 1)
    node.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    number = fill(node, "s")
    with client(node) as connection:
        # These take twice the quota, and free nothing.
        for _ in range(64):
            assert connection.delete(random.randbytes(MIB - 100)) == 0
        while reply := connection.xreadgroup("g", "c", {"s": ">"}, count=1):
            id = reply[0][1][0][0]
            assert connection.xack("s", "g", id) == 1
            connection.xtrim("s", minid=id, approximate=False)
    cluster.wait_until(lambda: try_append(node, "s", [number]), "appends work again")
    check(node, "old", [1])


@pytest.mark.slow
def test_slow_reader_gets_no_later_record_with_a_reused_id(cluster):
    node = cluster.start("--log-max", "48MiB", size=1)[1]
    last = count(28 * MIB)
    append(node, "s", last)
    with Connection(node.client_port) as reader:
        reader.send(encode(b"XRANGE", b"s", b"-", b"+"))
        assert reader.reader.readline() == b"*%d\r\n" % last
        node.call("XTRIM", "s", "MAXLEN", 0)
        node.call("XSETID", "s", "0-1")
        for n in range(1, last + 1):
            cluster.wait_until(lambda n=n: node.try_call("XADD", "s", n, "v", body("t", n)), "room")
        received = reader.reader.read(last * RECORD_BYTES)
    assert b"<t:" not in received and len(received) < last * RECORD_BYTES


@pytest.mark.slow
def test_slow_reader_gets_no_reused_id_from_an_installed_snapshot(cluster):
    leader = cluster.start("--log-max", "48MiB").leader()
    follower, last = cluster.follower(), count(20 * MIB)
    append(leader, "s", last)
    cluster.converge()
    with Connection(follower.client_port) as reader:
        reader.send(encode(b"XRANGE", b"s", b"-", b"+"))
        assert reader.reader.readline() == b"*%d\r\n" % last
        follower.process.send_signal(signal.SIGSTOP)
        leader.call("XTRIM", "s", "MAXLEN", 0)
        leader.call("XSETID", "s", "0-1")
        for n in range(1, last + 1):
            leader.call("XADD", "s", n, "v", "<later>")
        append(leader, "capped", count(96 * MIB), maxlen=1)
        follower.process.send_signal(signal.SIGCONT)
        cluster.converge()
        reader.send(encode(b"QUIT"))
        with contextlib.suppress(ConnectionResetError):
            assert b"<later>" not in reader.reader.read()


def test_slow_reader_follows_records_that_are_moved_while_space_is_short(cluster):
    node = cluster.start("--log-max", "48MiB", size=1)[1]
    last = count(24 * MIB)
    append(node, "s", last)
    with Connection(node.client_port) as reader:
        reader.send(encode(b"XRANGE", b"s", b"-", b"+"))
        assert reader.reader.readline() == b"*%d\r\n" % last
        append(node, "capped", count(64 * MIB), maxlen=1)
        assert relocated(cluster) >= last
        for number in range(1, last + 1):
            is_correct = reader.read_reply().endswith(encode(b"v", body("s", number)))
            assert is_correct, f"record {number} differs"
