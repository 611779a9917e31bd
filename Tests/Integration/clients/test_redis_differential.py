"""Sends random commands, many of them invalid, to Redis and to a node, and compares the replies.

Docs/Guides/Redis.md lists the intended differences. The generator omits approximate trimming (`~`).
"""

import contextlib
import shutil

import pytest

from harness import resp
from harness.cluster import HOST, free_port
from harness.process import spawn, wait_until

KEYS = [b"", *b"a b s t".split()]
VALUES = [b"", *b"1 -5 abc 9223372036854775807 -9223372036854775808 1.5 01x 0 10".split()]
IDS = [
    b"",
    *b"0 0-0 0-1 1 1-1 2-* 5 5-3 - + (1 (5-3 (- x 5- 1-2-3 (0-0 $ > 7-0 8 9-9".split(),
    b"18446744073709551615",
    b"18446744073709551615-18446744073709551615",
]
OPTIONS = b"NX XX GET MAXLEN MINID = LIMIT COUNT STREAMS NOMKSTREAM ASYNC SYNC GROUP NOACK".split()
COUNTS = b"0 1 2 3 -1 x 100".split()
# Repeated names are chosen more often. NOPE is an unknown command. ANY is replaced by a real
# command with arbitrary arguments.
NAMES = (
    b"GET SET SET GETSET SETNX DEL EXISTS INCR DECR INCRBY DECRBY APPEND STRLEN MGET MSET TYPE "
    b"DBSIZE FLUSHALL XADD XADD XADD XADD XLEN XRANGE XRANGE XREVRANGE XREAD XREAD XTRIM MULTI "
    b"EXEC DISCARD ECHO PING NOPE ANY"
).split()


class CommandGenerator:
    def __init__(self, rng):
        self.rng = rng
        self.timestamp = 0

    def some(self, choices, low, high):
        return self.rng.choices(choices, k=self.rng.randint(low, high))

    def new_id(self):
        """A stream ID that is usually greater than the previous one."""
        self.timestamp += self.rng.choice([0, 1, 1, 1])
        return b"%d-%d" % (self.timestamp, self.rng.choice([0, 0, 1, 2]))

    def trim_options(self):
        one = self.rng.choice
        options = []
        for _ in range(one([0, 0, 1, 1, 1, 2])):
            options += [one([b"MAXLEN", b"MINID"]), *one([[], [], [b"="]]), one(COUNTS + IDS)]
        return options + ([b"LIMIT", one(COUNTS)] if self.rng.random() < 0.05 else [])

    def command(self):
        name = self.rng.choice(NAMES)
        if name == b"FLUSHALL" and self.rng.random() < 0.8:  # Let data accumulate.
            return self.command()
        if name == b"ANY":
            name = self.rng.choice(b"SET XADD XTRIM XREAD XRANGE MSET".split())
            return [name, *self.some(KEYS + VALUES + IDS + OPTIONS, 0, 7)]
        return [name, *self.arguments(name)]

    def arguments(self, name):
        one, some, randint = self.rng.choice, self.some, self.rng.randint
        if name in (b"GET", b"INCR", b"DECR", b"STRLEN", b"TYPE", b"XLEN"):
            return [one(KEYS)]
        if name == b"SET":
            return [one(KEYS), one(VALUES), *some(b"NX XX GET get nx".split(), 0, 3)]
        if name in (b"GETSET", b"SETNX", b"INCRBY", b"DECRBY", b"APPEND"):
            return [one(KEYS), one(VALUES)]
        if name in (b"DEL", b"EXISTS", b"MGET"):
            return some(KEYS, 1, 4)
        if name == b"MSET":
            return [one(VALUES if i % 2 else KEYS) for i in range(randint(1, 6))]
        if name == b"FLUSHALL":
            return one([[], [b"ASYNC"], [b"x"]])
        if name == b"XADD":
            options = one([[], [], [b"NOMKSTREAM"]]) + self.trim_options()
            entry_id = one([self.new_id(), self.new_id(), self.new_id(), one(IDS)])
            return [one(KEYS), *options, entry_id, *some(VALUES, one([2, 2, 2, 4, 1, 3]), 4)]
        if name in (b"XRANGE", b"XREVRANGE"):
            options = one([[], [], [b"COUNT", one(COUNTS)], [b"COUNT"], [one(VALUES)]])
            return [one(KEYS), one(IDS), one(IDS), *options]
        if name == b"XREAD":
            keys = some(KEYS, 1, 3)
            ids = [one([one(IDS), b"%d-0" % randint(0, self.timestamp + 1)]) for _ in keys]
            return [*one([[], [], [b"COUNT", one(COUNTS)]]), b"STREAMS", *keys, *ids]
        if name == b"XTRIM":
            return [one(KEYS), *self.trim_options(), *one([[], [], [], [one(VALUES)]])]
        if name in (b"ECHO", b"PING", b"NOPE"):
            return some(VALUES, 0, 2)
        return []


@pytest.fixture
def redis_port():
    """The port of a running Redis server."""
    port = free_port()
    # Debian's redis-tools has no redis-server, but redis-check-rdb is the same executable, which
    # selects its mode by argv[0].
    executable = shutil.which("redis-server") or shutil.which("redis-check-rdb")
    settings = ["--bind", HOST, "--port", port, "--save", "", "--appendonly", "no"]
    spawn("redis-server", *settings, executable=executable, stdout="redis.stderr")

    def is_ready():
        with contextlib.suppress(ConnectionError), resp.Connection(port) as client:
            return client.call(b"PING") == b"+PONG\r\n"

    wait_until(is_ready, "Redis is ready")
    return port


def replies(port, pipelines):
    with resp.Connection(port) as client:
        assert client.call(b"FLUSHALL") == b"+OK\r\n"
        for pipeline in pipelines:
            client.send(b"".join(resp.encode(*command) for command in pipeline))
            yield from (client.read_reply() for _ in pipeline)


@pytest.mark.needs("redis-check-rdb")
def test_random_commands_get_the_same_replies_as_from_redis(cluster, redis_port, rng, scale):
    generator, pipelines, commands = CommandGenerator(rng), [], []
    while len(commands) < scale(5_000, extended=20_000):
        pipelines.append([generator.command() for _ in range(rng.randint(1, 60))])
        commands += pipelines[-1]
    from_redis = list(replies(redis_port, pipelines))

    def check():
        from_node = list(replies(cluster.follower().client_port, pipelines))
        xread_is_queued = False
        for number, (command, expected, actual) in enumerate(zip(commands, from_redis, from_node)):
            may_differ = False
            if command[0] == b"XREAD":
                # Redis accepts the ID `+` only since version 7.4. Also, if a command has two
                # errors, Redis and the node may each report a different one.
                may_differ = b"+" in command or expected[:1] == actual[:1] == b"-"
                xread_is_queued |= actual == b"+QUEUED\r\n"
            elif command[0] in (b"EXEC", b"DISCARD"):
                # The reply to EXEC contains the replies to the queued commands.
                may_differ, xread_is_queued = xread_is_queued, False
            assert may_differ or actual == expected, f"command {number}: {command}"

    cluster.start().retry_on_election(check)
    cluster.stop_and_verify()
