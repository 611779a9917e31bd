"""The nodes of the job queue example are killed while clients add jobs.

The sleeps only randomize the moment of a fault and limit the load. No assertion depends on them.
"""

import collections
import contextlib
import itertools
import os
import random
import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness.embedded import EmbeddedNode, add_node, leader_of, start_cluster
from harness.process import TIMEOUT, process_status, wait_until


class Clients:
    """Adds jobs on random nodes, and retries each request with its key until it succeeds."""

    def __init__(self, nodes, seed):
        self.nodes, self.seed = nodes, seed
        self.jobs = {}  # The acknowledged job ID of each key.
        # Clients retry random jobs from `retryable`, and record the job of each acknowledged key.
        self.retryable, self.retries = [], {}
        self._finish, self._abort = threading.Event(), threading.Event()

    @contextlib.contextmanager
    def running(self):
        with ThreadPoolExecutor() as pool:
            self._clients = [pool.submit(self._run, client) for client in range(3)]
            try:
                yield
                self._finish.set()
                for client in self._clients:
                    client.result(TIMEOUT)
            finally:
                self._abort.set()

    def wait_for_progress(self):
        count = len(self.jobs) + 5
        wait_until(lambda: self._check() or len(self.jobs) >= count, "more jobs are added")

    def _check(self):
        for client in self._clients:
            if client.done():
                client.result()

    def _run(self, client):
        rng = random.Random(f"{self.seed} {client}")
        for number in itertools.count():
            if self._finish.is_set() or self._abort.is_set():
                return
            self._add(f"{client}-{number}", rng)
            if rng.randrange(4) == 0:
                # Repeat an acknowledged request, usually from before a crash or a snapshot.
                self._add(f"{client}-{rng.randint(max(0, number - 1000), number)}", rng)
            if self.retryable:
                key, id = f"{client}-{number}", rng.choice(self.retryable)
                self.retries[key] = self._request(f"retry {key} {id}", "retried job ", rng)

    def _add(self, key, rng):
        id = self._request(f"add {key} {key}", "added job ", rng)
        assert id is None or self.jobs.setdefault(key, id) == id, f"{key} was applied twice"

    def _request(self, line, expected, rng):
        """Returns the job ID in the reply, or None if the test has been aborted."""
        while not self._abort.wait(0.01):
            reply = rng.choice(self.nodes).ask(line) or ""
            if reply.startswith(expected):
                return int(reply.split()[-1])


def restart(node):
    node.kill()
    node.start()


def wait_for_copy(node, direction):
    """Returns while the node copies its database to or from a snapshot, or after two seconds."""
    directory = node.directory / f"jobs.sqlite.{direction}"
    started, deadline = time.time(), time.monotonic() + 2
    while time.monotonic() < deadline:
        with contextlib.suppress(FileNotFoundError):
            if directory.stat().st_mtime >= started:  # An earlier kill may have left it.
                return print(f"{node} has an {direction} snapshot")
        time.sleep(0.0005)


def kill_leader(nodes, rng):
    restart(leader_of(nodes))


def kill_any_node(nodes, rng):
    restart(rng.choice(nodes))


def kill_all_nodes(nodes, rng):
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()


def kill_during_snapshot(nodes, rng):
    node = rng.choice(nodes)
    wait_for_copy(node, "outgoing")
    time.sleep(rng.uniform(0, 0.005))
    restart(node)


def kill_during_snapshot_transfer(nodes, rng):
    """Keeps a node down until only a snapshot can catch it up, and kills it as it restores that."""
    node = rng.choice(nodes)
    others = [other for other in nodes if other is not node]
    node.kill()
    last = leader_of(others).status().last
    wait_until(
        lambda: all((status := other.status()) and status.first > last + 10 for other in others),
        f"the other nodes have compacted the entries that {node} needs",
    )
    node.start()
    wait_for_copy(node, "incoming")
    time.sleep(rng.uniform(0, 0.005))
    restart(node)


FAULTS = [
    kill_leader,
    kill_during_snapshot_transfer,
    kill_all_nodes,
    kill_during_snapshot,
    kill_any_node,
]


def read_database(node):
    with contextlib.closing(sqlite3.connect(node.directory / "jobs.sqlite")) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)], node
        return {
            "jobs": db.execute("SELECT * FROM job ORDER BY id").fetchall(),
            "checkpoint": db.execute("SELECT * FROM checkpoint ORDER BY id").fetchall(),
        }


def wait_until_idle(nodes):
    for node in nodes:
        wait_until(lambda n=node: n.ask("count") == "waiting jobs: 0", "all jobs ran", 5 * TIMEOUT)

    def checkpoints_are_equal():
        return len({read_database(node)["checkpoint"][0] for node in nodes}) == 1

    # A late election appends an entry, which each node applies in its own time.
    wait_until(checkpoints_are_equal, "all nodes have applied the same entries")


def execute(node, sql, rows=((),)):
    with contextlib.closing(sqlite3.connect(node.directory / "jobs.sqlite")) as db, db:
        db.executemany(sql, rows)


def create_database(node, jobs):
    """Creates the database of an application that does not use raftlog yet."""
    node.directory.mkdir()
    columns = "id INTEGER PRIMARY KEY, task TEXT NOT NULL, completions INTEGER NOT NULL DEFAULT 0"
    execute(node, f"CREATE TABLE job ({columns})")
    execute(node, "INSERT INTO job VALUES (?, ?, ?)", jobs)


@pytest.mark.slow
def test_every_command_is_applied_once_and_the_databases_are_equal(examples, rounds, rng, seed):
    nodes = start_cluster(examples / "JobQueue", "--snapshot-entries", 25)
    clients = Clients(nodes, seed)
    with clients.running():
        faults = (fault for _ in itertools.count() for fault in rng.sample(FAULTS, len(FAULTS)))
        for _, fault in zip(rounds(10, extended=100), faults):
            print(fault.__name__)
            clients.wait_for_progress()
            time.sleep(rng.uniform(0, 0.3))
            fault(nodes, rng)

    wait_until_idle(nodes)
    for node in nodes:
        node.kill()
    first, second, third = map(read_database, nodes)
    # Applying `add` twice would insert a second row, and `finish` would count two completions.
    assert first["jobs"] == sorted((id, key, 1, 0) for key, id in clients.jobs.items())
    assert first == second == third
    ran = {int(line.split()[2]) for node in nodes for line in node.notifications}
    assert ran == set(clients.jobs.values())
    print(f"{len(clients.jobs)} jobs")


@pytest.mark.slow
def test_existing_database_is_replicated_and_upgraded(examples, rounds, rng, seed):
    old, options = {"JOBS_VERSION": 1}, ("--snapshot-entries", 200)
    founder = EmbeddedNode(examples / "JobQueue")
    existing = [(id, f"old-{id}", 1) for id in range(1, 100_001)]
    create_database(founder, existing)
    founder.env = old
    founder.start(*options, "--members", founder.member)
    wait_for_copy(founder, "outgoing")
    restart(founder)

    nodes = [founder]
    clients = Clients(nodes, seed)

    def kill_at_random():
        for _ in rounds(2, extended=10):
            clients.wait_for_progress()
            time.sleep(rng.uniform(0, 0.3))
            rng.choice([kill_leader, kill_any_node, kill_all_nodes])(nodes, rng)

    with clients.running():
        for id in (2, 3):
            kill_at_random()
            nodes.append(add_node(nodes, id, *options))
        for node in rng.sample(nodes, 3):
            kill_at_random()
            wait_until(lambda: "needs version 2" in founder.ask("retry early 1"), "a rejection")
            node.env = {}
            restart(node)
        clients.retryable = range(1, 101)
        kill_at_random()
        wait_until(lambda: len(clients.retries) >= 10, "the new command works")
        kill_at_random()

    wait_until_idle(nodes)
    retries = collections.Counter(clients.retries.values())
    jobs = existing + sorted((id, key, 1) for key, id in clients.jobs.items())
    expected = read_database(founder)
    assert expected["jobs"] == [(*job, retries[job[0]]) for job in jobs]
    assert all(read_database(node)["jobs"] == expected["jobs"] for node in nodes)

    victim = rng.choice(nodes)
    victim.kill()
    before = read_database(victim)
    victim.env = old
    assert victim.start().process.wait(TIMEOUT) != 0
    assert "supports only version 1" in Path(f"node-{victim.id}.stderr").read_text()
    assert read_database(victim) == before
    victim.env = {}
    victim.start()
    wait_until(lambda: founder.ask("/verify") == "differing [], unanswered []", "all agree")
    execute(victim, "UPDATE job SET task = 'changed' WHERE id = 54321")
    difference = f"differing [{victim.id}], unanswered []"
    wait_until(lambda: founder.ask("/verify") == difference, "the changed row is found")
    print(f"{len(clients.jobs)} jobs and {len(clients.retries)} retries")


@pytest.mark.benchmark
def test_comparing_a_large_database_barely_delays_writes(examples, capsys):
    founder = EmbeddedNode(examples / "JobQueue")
    create_database(founder, ((id, f"{id:1000}", 1) for id in range(1, 1_000_001)))
    options = ("--snapshot-entries", 10**9)
    nodes = [founder.start(*options, "--members", founder.member)]
    for id in (2, 3):
        nodes.append(add_node(nodes, id, *options))

    def memory(field):
        return [int(process_status(node.process.pid)[field].split()[0]) << 10 for node in nodes]

    def write(key):
        start = time.monotonic()
        assert founder.ask(f"add {key} task").startswith("added job")
        return time.monotonic() - start

    # The copies of the database have left gigabytes of dirty pages, which would delay the syncs.
    os.sync()
    usual = max(write(f"control-{i}") for i in range(1500))
    for node in nodes:
        Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")  # Resets the peak.
    before, delays = memory("VmRSS"), []
    with ThreadPoolExecutor() as pool:
        comparison = pool.submit(nodes[1].ask, "/verify")
        while not comparison.done():
            delays.append(write(len(delays)))
    growth = max(peak - size for peak, size in zip(memory("VmHWM"), before))
    with capsys.disabled():
        print(
            f"\n{len(delays)} writes, at most {max(delays) * 1000:.0f} ms; {growth >> 20} MiB more"
        )
        print(f"without a comparison, at most {usual * 1000:.0f} ms")
    assert comparison.result() == "differing [], unanswered []"
    assert max(delays) < 0.1 and growth < 64 << 20
