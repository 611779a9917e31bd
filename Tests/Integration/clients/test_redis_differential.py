"""Sends the same commands to Redis 8 and to a cluster, and compares the replies.

Docs/Guides/Redis.md lists the intended differences.
"""

import contextlib
import io
import shutil

import pytest

from harness import resp
from harness.cluster import HOST, free_port
from harness.process import REPOSITORY, spawn, unavailable, wait_until
from harness.redis_commands import COMMANDS, Generator, Repair, name_of

REDIS = REPOSITORY / ".build/redis"


class Time:
    """A time or duration. It equals those within ten minutes, since the servers run in turn."""

    def __init__(self, reply, units_per_second=1000):
        self.value, self.tolerance = int(reply[1:]), 600 * units_per_second

    def __eq__(self, other):
        tolerance = self.tolerance if min(self.value, other.value) >= 0 else 0
        return abs(self.value - other.value) <= tolerance

    def __repr__(self):
        return f"about {self.value}"


def parse(reader):
    """Decodes a reply without losing its types.

    A scalar is a string that starts with its type prefix. An aggregate is a list that starts with
    its type prefix.
    """
    line = reader.readline()[:-2].decode("latin-1")
    if line[0] in "+-:_" or (count := int(line[1:])) < 0:
        return line if line[0] != "$" else "_$"
    if line[0] in "$=":
        return line[0] + reader.read(count + 2)[:-2].decode("latin-1")
    return [line[0], *(parse(reader) for _ in range(count * (2 if line[0] == "%" else 1)))]


def is_error(reply):
    return reply[0] == "-"


def fields(reply):
    return dict(zip(reply[1::2], reply[2::2]))


def replace(reply, field, function):
    position = 2 * reply[1::2].index("$" + field) + 2  # A value can equal the name of a field.
    reply[position] = function(reply[position])


def remove(reply, *names):
    """Removes fields that Redis has added since 7.0, if they are present."""
    for position in reversed(range(1, len(reply), 2)):
        if reply[position][1:] in names:
            del reply[position : position + 2]


def normalize_lag(group):
    """Redis reports a negative lag where raftlog reports an unknown one."""
    replace(group, "lag", lambda lag: "_" if lag.startswith(("_", ":-")) else lag)


def normalize(command, reply):
    """Replaces the parts of a reply that depend on the clock or on the implementation."""
    name = name_of(command)
    if is_error(reply):
        return reply
    if isinstance(command, Repair):
        return ":0"
    if name in ("TTL", "EXPIRETIME"):
        return Time(reply, units_per_second=1)
    if name in ("PTTL", "PEXPIRETIME"):
        return Time(reply)
    if name.endswith(" HELP"):
        return {line[0] for line in reply}
    if name == "KEYS":
        return sorted(reply)
    if name == "SCAN":
        is_complete = command[1:4] == ["0", "COUNT", "1000"] and "COUNT" not in command[4:]
        return [reply[1], sorted(reply[2])] if is_complete else len(reply)
    if name == "XPENDING" and len(command) > 3:
        for entry in reply[1:]:
            entry[3] = Time(entry[3])
    if name == "XINFO GROUPS":
        for group in reply[1:]:
            normalize_lag(group)
    if name == "XINFO CONSUMERS":
        for consumer in reply[1:]:
            replace(consumer, "idle", Time)
            remove(consumer, "inactive")
    if name == "XINFO STREAM":
        for field in ("radix-tree-keys", "radix-tree-nodes"):
            replace(reply, field, lambda number: number[0])
        remove(reply, "idmp-duration", "idmp-maxsize", "pids-tracked")
        remove(reply, "iids-tracked", "iids-added", "iids-duplicates")
        for group in fields(reply)["$groups"][1:] if len(command) > 3 else []:
            remove(group, "nacked-count")
            normalize_lag(group)
            for entry in fields(group)["$pending"][1:]:
                entry[3] = Time(entry[3])
            for consumer in fields(group)["$consumers"][1:]:
                replace(consumer, "seen-time", Time)
                remove(consumer, "active-time")
                for entry in fields(consumer)["$pending"][1:]:
                    entry[2] = Time(entry[2])
    return reply


class Client(resp.Connection):
    def __init__(self, port, protocol=2):
        super().__init__(port)
        self.queued = []
        assert not is_error(self.ask("HELLO", str(protocol)))

    def pipeline(self, commands):
        encoded = ([argument.encode("latin-1") for argument in command] for command in commands)
        self.send(b"".join(resp.encode(*command) for command in encoded))
        return [parse(io.BytesIO(self.read_reply())) for _ in commands]

    def ask(self, *command):
        return self.pipeline([command])[0]

    def results(self, commands):
        """Yields each command with its reply. The commands of a transaction follow their EXEC."""
        for command, reply in zip(commands, self.pipeline(commands)):
            if reply == "+QUEUED":
                self.queued.append(command)
                yield ["QUEUE", *command], reply
            elif name_of(command) == "EXEC" and isinstance(reply, list):
                yield command, f":{len(reply) - 1}"
                yield from zip(self.queued, reply[1:])
            else:
                yield command, reply
            if name_of(command) == "MULTI" and reply == "+OK":
                self.queued = []


def run(scenario, ports, protocol):
    """Runs a scenario on an empty keyspace, and returns each command with its normalized reply."""
    with Client(ports[0], protocol) as first, Client(ports[1], protocol) as second:
        assert first.ask("FLUSHALL") == "+OK"
        return [
            (command, normalize(command, reply))
            for client, pipeline in scenario
            for command, reply in (first, second)[client].results(pipeline)
        ]


def reply_if_keys_exist(redis_port, command):
    """Redis's reply when every argument names a key of the right type, and a group."""
    if name_of(command) == "GETEX":
        setup = [["SET", key, "v"] for key in command]
    else:
        setup = [["XGROUP", "CREATE", k, g, "0", "MKSTREAM"] for k in command for g in command]
    with Client(redis_port) as redis:
        return redis.pipeline([["FLUSHALL"], *setup, command])[-1]


def first_difference(from_redis, from_cluster, redis_port):
    for number, ((command, expected), (_, actual)) in enumerate(zip(from_redis, from_cluster)):
        if type(actual) is type(expected) and actual == expected:
            continue
        # These commands look up the key first in Redis, and check their arguments first in raftlog.
        checks_late = ("XACK", "XCLAIM", "XDEL", "XGROUP", "XINFO", "XREAD", "XREADGROUP", "GETEX")
        if not (
            command[0].upper() in checks_late
            and is_error(actual)
            and actual == reply_if_keys_exist(redis_port, command)
            and not actual.startswith("-BUSYGROUP")
        ):
            return number
    return None


def lag_features(stream):
    """Yields the states in which Redis 7.0 had a wrong lag, given the reply to XINFO STREAM FULL."""

    def id(reply):
        return tuple(map(int, reply[1:].split("-")))

    first, deleted = id(stream["$recorded-first-entry-id"]), id(stream["$max-deleted-entry-id"])
    for group in map(fields, stream["$groups"][1:]):
        read, lag, added = group["$entries-read"], group["$lag"], stream["$entries-added"]
        if read[0] == lag[0] == ":" and int(read[1:]) + int(lag[1:]) < int(added[1:]):
            if stream["$length"] == ":0":
                yield "all unread records were removed"
            elif id(group["$last-delivered-id"]) < deleted < first:
                yield "the oldest unread record was deleted"
            else:
                yield "unread records were trimmed"


def features(command, reply):
    """Yields the name of a command that had a result, and the rare states that its reply shows."""
    name = name_of(command)
    if isinstance(reply, Time):
        yield from [name] if reply.value > 0 else []
    elif name == "EXEC" and reply in ("*-1", "_"):
        yield "a watched key changed"
    elif name == "XAUTOCLAIM" and not is_error(reply):
        yield from [name] if reply[2][1:] else []
        yield from ["XAUTOCLAIM found a deleted record"] if reply[3][1:] else []
        yield from ["XAUTOCLAIM returned a cursor"] if reply[1] != "$0-0" else []
    elif name == "XPENDING" and len(command) == 3:
        if not is_error(reply) and isinstance(reply[4], list) and len(reply[4]) > 2:
            yield "several consumers had pending records"
    elif reply not in (":0", "_", "_$", "*-1", ["*"]) and not str(reply).startswith("-"):
        yield name
        if name == "XREADGROUP" and ("'*-1'" in str(reply) or "'_'" in str(reply)):
            yield "a pending record was deleted"
        if name == "XINFO GROUPS" and any(fields(g)["$lag"][0] == "_" for g in reply[1:]):
            yield "the lag was unknown"
        if name == "XINFO STREAM" and "about" in str(reply):
            yield "XINFO STREAM listed consumers"
        if name == "XINFO STREAM" and len(command) > 3:
            yield from lag_features(fields(reply))


FEATURES = {
    *(name for name in COMMANDS if name != "NOPE"),
    "a watched key changed",
    "XAUTOCLAIM found a deleted record",
    "XAUTOCLAIM returned a cursor",
    "several consumers had pending records",
    "a pending record was deleted",
    "the lag was unknown",
    "all unread records were removed",
    "the oldest unread record was deleted",
    "unread records were trimmed",
    "XINFO STREAM listed consumers",
}


@pytest.fixture(scope="module")
def redis_server(session_directory):
    """The path of a copy of Redis, which any user can run."""
    if not (REDIS / "bin/redis-server").is_file():
        unavailable("needs Redis 8; install micromamba and run `Tests/setup.sh redis`")
    return shutil.copytree(REDIS, session_directory / "redis", symlinks=True) / "bin/redis-server"


@pytest.fixture
def redis_port(redis_server):
    """The port of a running Redis server."""
    port = free_port()
    settings = ["--bind", HOST, "--port", port, "--save", "", "--appendonly", "no", "--hz", 500]
    spawn(redis_server, *settings, stdout="redis.stderr")

    def is_ready():
        with contextlib.suppress(ConnectionError), resp.Connection(port) as client:
            return client.call(b"PING") == b"+PONG\r\n"

    wait_until(is_ready, "Redis is ready")
    return port


@pytest.mark.parametrize("protocol", [2, 3])
def test_random_commands_get_the_same_replies_as_from_redis(
    cluster, redis_port, rng, scale, protocol
):
    def compare():
        ports = [node.client_port for node in nodes]
        from_cluster = run(scenario, ports, protocol)
        if (number := first_difference(from_redis, from_cluster, redis_port)) is not None:
            print(*from_redis[:number], sep="\n")
            assert from_cluster[number] == from_redis[number]

    cluster.start()
    commands, missing = 0, set(FEATURES)
    while commands < scale(8_000, extended=100_000) or missing:
        assert commands < 200_000, f"the generator does not reach {missing}"
        scenario, nodes = Generator(rng).scenario(400), rng.choices(cluster.nodes, k=2)
        from_redis = run(scenario, [redis_port] * 2, protocol)
        cluster.retry_on_election(compare)
        commands += sum(len(pipeline) for _, pipeline in scenario)
        missing -= {feature for result in from_redis for feature in features(*result)}
    cluster.stop_and_verify()


def scan(client, *options):
    """The keys of a complete iteration."""
    keys, cursor = set(), "0"
    while True:
        _, cursor, (_, *page) = client.ask("SCAN", cursor.lstrip("$"), *options)
        keys.update(page)
        if cursor == "$0":
            return keys


def test_patterns_select_the_same_keys_as_in_redis(cluster, redis_port, rng, scale):
    def text(alphabet, length):
        return "".join(rng.choices(alphabet, k=rng.randint(0, length)))

    # In Redis, `**` does not match the empty key.
    keys = sorted({text("aaabbcA*?[]^-\\", 4) for _ in range(500)} - {""})
    setup = [rng.choice([["SET", key, "v"], ["XADD", key, "1", "f", "v"]]) for key in keys]
    parts = [*"aabc**??[]^-\\", "[a-c]", "[c-a]", "[^a]", "[\\]]", "[a-]", "\\*"]
    with Client(redis_port) as redis, Client(cluster.start(size=1)[1].client_port) as node:
        assert node.pipeline(setup) == redis.pipeline(setup)
        for _ in range(scale(1000, extended=20_000)):
            pattern = text(parts, 5)
            assert sorted(node.ask("KEYS", pattern)) == sorted(redis.ask("KEYS", pattern)), pattern
        for _ in range(scale(30, extended=300)):
            options = rng.choice([[], ["COUNT", "1"], ["COUNT", "37"], ["COUNT", "5000"]])
            options += rng.choice([[], ["MATCH", text(parts, 2) + "*"]])
            options += rng.choice([[], ["TYPE", "string"], ["TYPE", "stream"]])
            assert scan(node, *options) == scan(redis, *options), options


def test_command_describes_the_same_arity_and_keys_as_in_redis(cluster, redis_port, rng):
    def description(client, name):
        _, (_, name, arity, flags, first, last, step, *_) = client.ask("COMMAND", "INFO", name)
        return name, arity, {"+write", "+readonly"} & set(flags), first, last, step

    with Client(redis_port) as redis, Client(cluster.start(size=1)[1].client_port) as node:
        for name in sorted(COMMANDS.keys() - {"NOPE"}):
            assert description(node, name.split()[0]) == description(redis, name.split()[0])
            for _ in range(20):
                command = ["COMMAND", "GETKEYS", *name.split()]
                command += map(str, Generator(rng).arguments(name))
                # The errors for malformed commands differ. Redis 7.0 also requires an argument.
                if len(command) > 3 and not {"BLOCK", "ENTRIESREAD", "ECHO"} & set(command):
                    assert node.ask(*command) == redis.ask(*command), command
