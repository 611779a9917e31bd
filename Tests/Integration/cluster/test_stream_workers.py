"""Runs the Python module of Docs/Guides/Streams.md. Use `--rounds` to set the number of kills."""

import contextlib
import doctest
import itertools
import re
import threading
import types
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from harness.process import REPOSITORY


@pytest.fixture
def guide():
    text = (REPOSITORY / "Docs/Guides/Streams.md").read_text("utf-8")
    module = types.ModuleType("guide")
    exec("\n".join(re.findall(r"(?s)```python\n(.*?)```", text)), module.__dict__)
    return module


def addresses(cluster):
    return [(node.host, node.client_port) for node in cluster]


class History:
    """Records what the clients observe, and checks each delivery against the confirmed XACKs."""

    def __init__(self):
        self.clock = itertools.count()
        self.appended = {}  # Fields by ID.
        self.handled = []  # (ID, fields)
        self.acknowledged_at = {}
        self.claimed = set()
        self.is_aborted = False

    def observe(self, client):
        execute = client.execute_command

        def execute_and_check(name, *arguments, **options):
            assert not self.is_aborted
            issued_at = next(self.clock)
            reply = execute(name, *arguments, **options)
            records = []
            if name == "XACK":
                self.acknowledged_at.setdefault(arguments[2], next(self.clock))
            elif name == "XREADGROUP" and reply:
                records = reply[0][1]
            elif name == "XAUTOCLAIM":
                records = reply[1]
                self.claimed.update(id for id, _ in records)
            for id, _ in records:
                is_late = self.acknowledged_at.get(id, issued_at) < issued_at
                assert not is_late, f"{name} delivered {id} after its XACK"
            return reply

        client.execute_command = execute_and_check
        return client


def test_no_record_is_lost_or_delivered_after_its_acknowledgment(cluster, guide, rounds, rng):
    cluster.start("--snapshot-entries", "500", "--keep-entries", "50")
    history, abandoned = History(), set()
    stop_producers, stop_workers = threading.Event(), threading.Event()

    def connect():
        return history.observe(guide.connect(addresses(cluster)))

    def produce(name):
        producer = guide.Producer(connect())
        for number in itertools.count():
            if stop_producers.wait(0.005):
                return
            fields = {"producer": name, "number": str(number), "padding": "x" * (number % 2000)}
            id = producer.append("jobs", fields)
            assert history.appended.setdefault(id, fields) is fields, f"{id} was assigned twice"

    def work(name):
        def handle(id, fields):
            history.handled.append((id, fields))

        guide.work(connect(), "jobs", "workers", name, handle, stop_workers.is_set, 200)

    def wait_until(condition, description):
        def check():
            for task in producers + workers:
                if task.done():
                    task.result()
            return condition()

        cluster.wait_until(check, description)

    def wait_for_progress():
        target = len(history.acknowledged_at) + 30
        wait_until(lambda: len(history.acknowledged_at) >= target, "the workers make progress")

    def abandon_records():
        """Acts as a worker that crashes after its read."""
        reply = guide.retry(client, client.xreadgroup, "workers", "crash", {"jobs": ">"}, block=100)
        abandoned.update(id for _, records in reply or [] for id, _ in records)
        return reply

    client = connect()
    with ThreadPoolExecutor(5) as pool, contextlib.ExitStack() as cleanup:
        cleanup.callback(setattr, history, "is_aborted", True)
        producers = [pool.submit(produce, name) for name in "ab"]
        workers = [pool.submit(work, name) for name in "xyz"]
        wait_for_progress()
        for _ in rounds(3, extended=8):
            wait_until(abandon_records, "a record is abandoned")
            victim = rng.choice([cluster.leader(), rng.choice(cluster.nodes)])
            victim.kill()
            wait_for_progress()
            victim.start()
            cluster.wait_until_ready()
        stop_producers.set()
        wait_until(lambda: all(task.done() for task in producers), "the producers stop")
        wait_until(
            lambda: history.appended.keys() <= history.acknowledged_at.keys(),
            "every record is acknowledged",
        )
        stop_workers.set()
        for task in producers + workers:
            task.result()

    print(f"{len(history.appended)} records, {len(history.claimed)} claimed")
    assert abandoned <= history.claimed
    assert [id for id, fields in history.handled if history.appended.get(id) != fields] == []
    for node in cluster:
        records = cluster.retry_on_election(lambda node=node: node.call("XRANGE", "jobs", "-", "+"))
        stored = {id: dict(zip(fields[::2], fields[1::2])) for id, fields in records}
        assert stored == history.appended
        assert (
            cluster.retry_on_election(lambda n=node: n.call("XPENDING", "jobs", "workers"))[0] == 0
        )
    cluster.stop()


def test_session_at_the_start_of_the_guide_works(cluster, guide):
    node = cluster.start(size=1)[1]
    text = (REPOSITORY / "Docs/Guides/Streams.md").read_text("utf-8")
    session = re.search(r"(?s)```pycon\n>>> from jobs import \*\n(.*?)```", text)[1]
    session = session.replace("6379", str(node.client_port))
    test = doctest.DocTestParser().get_doctest(session, vars(guide), "guide", None, 0)
    assert doctest.DocTestRunner().run(test).failed == 0


def test_failing_record_is_set_aside_without_blocking_others(cluster, guide):
    client, handled = guide.connect(addresses(cluster.start(size=1))), []
    for value in ["bad", "1", "2"]:
        client.xadd("jobs", {"n": value})

    def handle(_, fields):
        handled.append(int(fields["n"]))

    guide.work(client, "jobs", "workers", "w", handle, lambda: client.exists("jobs:failed"), 1)
    assert handled == [1, 2]
    assert [fields for _, fields in client.xrange("jobs:failed")] == [{"n": "bad"}]
    assert client.xpending("jobs", "workers")["pending"] == 0


@pytest.mark.parametrize("timeouts", [0, 1])
def test_rejection_of_a_retry_is_reported_as_an_unknown_outcome(guide, timeouts):
    errors = [redis.ResponseError("MISCONF")] + [redis.TimeoutError()] * timeouts

    def command():
        raise errors.pop()

    with pytest.raises(redis.ResponseError, match="^UNKNOWNOUTCOME" if timeouts else "^MISCONF"):
        guide.retry(redis.Redis(), command)


def test_lock_passes_to_another_client_only_after_release_or_expiry(cluster, guide):
    client = guide.connect(addresses(cluster.start(size=1)))
    with guide.lock(client, "lock", ttl_ms=600_000) as extend:
        assert extend()
        assert client.set("lock", "other", nx=True) is None
    assert client.get("lock") is None

    with contextlib.ExitStack() as first:
        extend_first = first.enter_context(guide.lock(client, "lock", ttl_ms=50))
        with guide.lock(client, "lock", ttl_ms=600_000) as extend:
            assert not extend_first()
            first.close()
            assert extend()


def test_retention_commands_of_the_guide_are_accepted(cluster):
    node = cluster.start(size=1)[1]
    text = (REPOSITORY / "Docs/Guides/Streams.md").read_text("utf-8")
    replies = [node.call(*line.split()) for line in re.findall(r"(?m)^XRETENTION .*", text)]
    assert 604800 in replies[1]
