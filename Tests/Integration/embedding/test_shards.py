"""Runs the example with many groups. The sleeps only randomize faults and limit the load."""

import collections
import contextlib
import itertools
import math
import os
import random
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.embedded import EmbeddedNode, start_cluster
from harness.process import TIMEOUT, Exit, wait_until, walinspect

pytestmark = pytest.mark.slow

Call = collections.namedtuple("Call", "verb start end count")


def start_hosts(examples, shards):
    """Returns the hosts, and one key of each shard by the shard's name."""
    hosts = start_cluster(examples / "Shards", "--shards", shards)
    wait_until(lambda: hosts[0].ask("create 1 2 3", 10 * TIMEOUT) == "ok", "the shards exist")
    keys = {}
    for number in itertools.takewhile(lambda _: len(keys) < shards, itertools.count()):
        if (name := hosts[0].ask(f"where k{number}").split()[0]).startswith("shard"):
            keys[name] = f"k{number}"
    return hosts, keys


def is_linearizable(calls):
    """Checks one counter. An addition without a count takes effect at most once, at any later time."""
    known = sorted(
        (c for c in calls if c.count is not None), key=lambda c: (c.count, c.verb, c.start)
    )
    unknown = sorted(c.start for c in calls if c.count is None and c.verb == "add")
    now, count = -math.inf, 0
    for call in known:
        missing = call.count - count - (call.verb == "add")
        if not 0 <= missing <= len(unknown):
            return False
        now, count, unknown = (
            max(now, call.start, *unknown[:missing]),
            call.count,
            unknown[missing:],
        )
        if now > call.end:
            return False
    return True


def test_checker_rejects_lost_repeated_and_stale_results():
    first = Call("add", 0, 1, 1)
    assert is_linearizable([first, Call("add", 2, 3, None), Call("get", 4, 5, 2)])
    for wrong in Call("add", 2, 3, 1), Call("add", 2, 3, 3), Call("get", 2, 3, 0):
        assert not is_linearizable([first, wrong, Call("add", 4, 5, None)])


class Clients:
    def __init__(self, hosts, keys):
        self.hosts, self.keys = hosts, list(keys.values())
        self.active = self.keys
        self.history = {key: [] for key in self.keys}

    def call(self, host, verb, key):
        start = time.monotonic()
        reply = host.ask(f"{verb} {key}", 5 * TIMEOUT) or ""
        self.history[key].append(
            Call(verb, start, time.monotonic(), int(reply) if reply.isdigit() else None)
        )
        return reply.isdigit()

    def require(self, hosts, verb, keys):
        for host, key in itertools.product(hosts, keys):
            wait_until(lambda: self.call(host, verb, key), f"{host} answers {verb} {key}")  # noqa: B023

    @contextlib.contextmanager
    def running(self, seed):
        def run(host):
            rng = random.Random(f"{seed} {host}")
            while not finish.wait(0.003):
                self.call(host, rng.choice(["add", "get"]), rng.choice(self.active))

        finish = threading.Event()
        with ThreadPoolExecutor() as pool:
            clients = pool.map(run, self.hosts)
            try:
                yield
            finally:
                finish.set()
            list(clients)
        assert [key for key, calls in self.history.items() if not is_linearizable(calls)] == []


def test_groups_survive_kills(examples, rounds, rng, seed):
    hosts, keys = start_hosts(examples, 100)
    clients = Clients(hosts, keys)
    with clients.running(seed):
        for _ in rounds(3, extended=100):
            # The other groups are asleep, or are falling asleep.
            clients.active = rng.sample(clients.keys, 20)
            time.sleep(rng.uniform(0, 3))
            victims = rng.sample(hosts, rng.choice([1, 1, 1, 2, 3]))
            pauses = len(victims) == 1 and rng.randrange(3) == 0
            for host in victims:
                host.process.send_signal(signal.SIGSTOP) if pauses else host.kill()
            if len(victims) == 1:
                clients.require([next(h for h in hosts if h not in victims)], "add", clients.keys)
            for host in victims:
                host.process.send_signal(signal.SIGCONT) if pauses else host.start()
            clients.require(victims[:1], "add", clients.keys)
        clients.require(hosts, "get", clients.keys)
    for host in hosts:
        host.stop()
        walinspect("verify", host.directory)


def test_shard_moves_to_a_new_host_under_load(examples, seed):
    hosts, keys = start_hosts(examples, 2)
    new = EmbeddedNode(examples / "Shards", 4)
    new.start("--shards", 2, "--joins", "--members", new.member, hosts[0].member)
    clients = Clients(hosts, keys)
    with clients.running(seed):
        wait_until(lambda: hosts[0].ask(f"host 4 {new.address}") == "ok", "host 4 is added")
        wait_until(lambda: new.ask("move shard-0 1 4") == "ok", "the shard has moved")
        clients.require([new], "add", [keys["shard-0"]])
    wait_until(lambda: not list(hosts[0].directory.glob("shard-0@*")), "the old replica is gone")
    assert hosts[0].ask(f"get {keys['shard-0']}") == "ask hosts [2, 3, 4]"


@pytest.mark.linux
def test_sleeping_groups_are_locked_without_open_files(examples):
    (host, *_), _ = start_hosts(examples, 20)
    wait_until(lambda: host.ask("status") == "20 replicas, 20 asleep, ready", "all groups sleep")

    def has_open_files():
        links = os.scandir(f"/proc/{host.process.pid}/fd")
        return [link for link in links if "shard-" in os.path.realpath(link)]

    wait_until(lambda: not has_open_files(), "the files are closed")
    group = next(host.directory.glob("shard-3@*"))
    assert "(live)" in walinspect("verify", group).stdout
    walinspect("repair", "--apply", group, status=Exit.LOCKED)
    assert "20 groups" in walinspect("ls", host.directory).stdout
    assert "belongs to a host" in walinspect("explain", host.directory, status=Exit.NOT_FOUND).stderr


def test_corrupt_replica_affects_no_other_group_and_is_copied_again(examples):
    hosts, keys = start_hosts(examples, 4)
    clients, host = Clients(hosts, keys), hosts[0]
    clients.require(hosts, "add", clients.keys)
    host.stop()
    group, key = next(host.directory.glob("shard-0@*")), keys.pop("shard-0")
    for file in group.iterdir():
        file.write_bytes(os.urandom(file.stat().st_size))
    report = walinspect("verify", host.directory, status=Exit.FILE_MISSING).stdout
    assert "shard-0@" in report and "shard-1@" not in report
    clients.require([host.start()], "add", keys.values())
    assert "on host 1 has failed" in host.ask(f"get {key}")
    clients.require(hosts[1:], "add", [key])
    host.stop()
    shutil.rmtree(group)
    clients.require([host.start()], "get", [key])
    assert is_linearizable(clients.history[key])
