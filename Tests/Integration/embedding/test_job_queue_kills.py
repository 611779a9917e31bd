"""The nodes of the job queue example are killed while clients add jobs.

The sleeps only randomize the moment of a fault and limit the load. No assertion depends on them.
"""

import contextlib
import itertools
import random
import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.embedded import leader_of, start_cluster
from harness.process import TIMEOUT, wait_until


class Clients:
    """Adds jobs on random nodes, and retries each request with its key until it succeeds."""

    def __init__(self, nodes, seed):
        self.nodes, self.seed = nodes, seed
        self.jobs = {}  # The acknowledged job ID of each key.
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

    def _add(self, key, rng):
        while not self._abort.wait(0.01):
            reply = rng.choice(self.nodes).ask(f"add {key} {key}") or ""
            if reply.startswith("added job "):
                id = int(reply.split()[-1])
                assert self.jobs.setdefault(key, id) == id, f"{key} was applied twice"
                return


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
            "jobs": db.execute("SELECT id, task, completions FROM job ORDER BY id").fetchall(),
            "checkpoint": db.execute("SELECT * FROM checkpoint ORDER BY id").fetchall(),
        }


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

    for node in nodes:
        wait_until(lambda n=node: n.ask("count") == "waiting jobs: 0", "all jobs ran", 5 * TIMEOUT)

    def checkpoints_are_equal():
        return len({read_database(node)["checkpoint"][0] for node in nodes}) == 1

    # A late election appends an entry, which each node applies in its own time.
    wait_until(checkpoints_are_equal, "all nodes have applied the same entries")
    for node in nodes:
        node.kill()
    first, second, third = map(read_database, nodes)
    # Applying `add` twice would insert a second row, and `finish` would count two completions.
    assert first["jobs"] == sorted((id, key, 1) for key, id in clients.jobs.items())
    assert first == second == third
    ran = {int(line.split()[2]) for node in nodes for line in node.notifications}
    assert ran == set(clients.jobs.values())
    print(f"{len(clients.jobs)} jobs")
