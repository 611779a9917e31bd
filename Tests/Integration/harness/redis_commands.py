"""Generates random Redis commands, many of them malformed, whose effects do not depend on timing.

Every duration is either zero or a multiple of an hour, so no deadline passes during a test. The
generator omits approximate trimming (`~`) and the ID `*`, whose results are not deterministic.
"""

import re

HOUR = 3_600_000
INT_MAX, INT_MIN, ID_MAX = 2**63 - 1, -(2**63), 2**64 - 1

STRINGS, STREAMS = ["a", "b", "ab", ""], ["s", "s", "s", "t"]
VALUES = ["", "abc", "1.5", "01x", 0, 1, -5, 10, INT_MAX, INT_MIN]
ODD_IDS = [
    *"0 0-0 0-1 1 1-1 2-* 5 5-3 - + (1 (5-3 (- (+ ( x 5- -5 1-2-3 (0-0 $ > 007-01".split(),
    *["", ID_MAX, ID_MAX + 1, f"3-{ID_MAX}", f"{ID_MAX}-{ID_MAX}", f"({ID_MAX}-{ID_MAX}"],
]
OPTIONS = """
    NX XX GT LT GET EX PX EXAT PXAT KEEPTTL PERSIST ASYNC SYNC MATCH TYPE MAXLEN MINID = LIMIT COUNT
    STREAMS NOMKSTREAM MKSTREAM GROUP NOACK ENTRIESREAD ENTRIESADDED MAXDELETEDID IDLE TIME
    RETRYCOUNT FORCE JUSTID LASTID FULL HELP
""".split()

# The relative frequency of each command. NOPE is an unknown command.
STRING_COMMANDS = {
    **dict.fromkeys("GET GETSET SETNX GETDEL MGET MSET APPEND STRLEN INCR DECR INCRBY".split(), 2),
    **dict.fromkeys("DECRBY SETEX PSETEX EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST".split(), 2),
    **dict.fromkeys("TTL PTTL EXPIRETIME PEXPIRETIME EXISTS TYPE KEYS SCAN".split(), 2),
    **dict.fromkeys("DEL UNLINK DBSIZE ECHO PING NOPE".split(), 1),
    **{"SET": 10, "GETEX": 4, "FLUSHALL": 0.2, "FLUSHDB": 0.2},
}
STREAM_COMMANDS = {
    **dict.fromkeys(["XLEN", "XREVRANGE", "XTRIM", "XSETID", "XGROUP CREATECONSUMER"], 2),
    **dict.fromkeys(["XRANGE", "XREAD", "XDEL", "XACK", "XAUTOCLAIM", "XINFO GROUPS"], 4),
    **dict.fromkeys(["XPENDING", "XCLAIM", "XINFO STREAM", "XGROUP CREATE"], 6),
    **{"XADD": 20, "XREADGROUP": 12, "XINFO CONSUMERS": 2, "XGROUP SETID": 2},
    **{"XGROUP DESTROY": 0.5, "XGROUP DELCONSUMER": 1, "XGROUP HELP": 0.2, "XINFO HELP": 0.2},
}
TRANSACTION_COMMANDS = dict.fromkeys("MULTI EXEC DISCARD WATCH UNWATCH".split(), 0.3)
COMMANDS = {**STRING_COMMANDS, **STREAM_COMMANDS, **TRANSACTION_COMMANDS}
CHANGE_LAG = {"XTRIM", "XDEL", "XSETID", "XREADGROUP", "XGROUP CREATE", "XGROUP SETID"}

# The position of a duration that has no option name before it.
DURATIONS = {"SETEX": 2, "PSETEX": 2, "EXPIRE": 2, "PEXPIRE": 2, "XCLAIM": 4, "XAUTOCLAIM": 4}


def name_of(command):
    """The name of a command in upper case, including the subcommand if there is one."""
    return " ".join(command[: 2 if command[0].upper() in ("XGROUP", "XINFO") else 1]).upper()


def depends_on_timing(command):
    """Whether the command has a short duration, or may block for more than a millisecond."""
    for position, (previous, argument) in enumerate(zip(command, command[1:]), 1):
        is_duration = previous.upper() in ("EX", "PX", "IDLE")
        is_duration |= position == DURATIONS.get(name_of(command))
        if is_duration and re.fullmatch(r"[1-9]\d{0,2}", argument):
            return True
        if previous.upper() == "BLOCK" and argument.isdigit() and argument != "1":
            return True
    return False


def differs_on_purpose(command):
    """Whether the command has an argument that raftlog interprets differently from Redis."""
    name = name_of(command)
    return (name == "XREADGROUP" and f"{ID_MAX}-{ID_MAX}" in command) or (
        name == "SCAN" and re.fullmatch(r"(-\d+)?", "".join(command[1:2])) is not None
    )


class Repair(list):
    """A command that removes an intended difference from the state. Its replies may differ."""


def repairs(command):
    """Yields the commands after which Redis and raftlog have the same state again."""
    name, keywords = name_of(command), [argument.upper() for argument in command]
    # Redis counts a key with a past deadline in DBSIZE until the key is accessed.
    if name == "SET" and {"EXAT", "PXAT"} & set(keywords):
        yield ["EXISTS", command[1]]
    # In Redis, XSETID alone is not a change for WATCH.
    if name == "XSETID" and len(command) > 1:
        yield ["PEXPIREAT", command[1], str(3_000_000 * HOUR)]
    # Redis creates a consumer even if it gets no records.
    if name in ("XCLAIM", "XAUTOCLAIM") and len(command) > 3:
        yield Repair(["XGROUP", "CREATECONSUMER", *command[1:4]])
    if name == "XREADGROUP":
        # A group, a consumer or a key can have the name of a keyword, so try every reading.
        for end in (i for i, keyword in enumerate(keywords) if keyword == "STREAMS"):
            keys = command[end + 1 :]
            for i in (i for i, keyword in enumerate(keywords[: end - 2]) if keyword == "GROUP"):
                for key in keys[: len(keys) // 2]:
                    yield Repair(["XGROUP", "CREATECONSUMER", key, *command[i + 1 : i + 3]])


class Generator:
    """Generates one scenario, which starts from an empty keyspace."""

    def __init__(self, rng):
        self.rng, self.one = rng, rng.choice
        self.ids = {"s": [(1, 0)], "t": [(1, 0)]}
        # Each scenario has its own mix, so that some build deep states and others destroy them.
        strings, streams = self.one([(1, 0.1), (0.05, 1), (0.05, 1), (1, 1)])
        self.weights = [
            weight * self.one([0.2, 1, 1, 2]) * (streams if name in STREAM_COMMANDS else strings)
            for name, weight in COMMANDS.items()
        ]

    def scenario(self, length):
        """Returns pipelines for two clients, as pairs of a client number and a list of commands."""
        setup = [["XGROUP", "CREATE", key, "g", "0", "MKSTREAM"] for key in self.ids]
        steps = [(0, self.maybe(0.8, *setup))]
        while sum(len(pipeline) for _, pipeline in steps) < length:
            client = self.one([0, 1])
            if self.rng.random() < 0.5:
                steps.append((client, self.commands(1, 40)))
                continue
            if self.rng.random() < 0.6:
                steps.append((client, [self.command("WATCH")]))
                steps.append((self.one([client, 1 - client, 1 - client]), self.commands(0, 4)))
            end = self.one(["EXEC"] * 9 + ["DISCARD"])
            steps.append((client, [["MULTI"], *self.commands(0, 6), [end]]))
        return steps

    def commands(self, low, high):
        names = self.rng.choices(list(COMMANDS), self.weights, k=self.rng.randint(low, high))
        commands = []
        for command in map(self.command, names):
            commands += [command, *repairs(command)]
            # The next command may hide a wrong lag.
            if name_of(command) in CHANGE_LAG and self.rng.random() < 0.5:
                commands.append(["XINFO", "STREAM", self.stream(), "FULL", "COUNT", "1"])
        return commands

    def command(self, name):
        while True:
            command = [*name.split(), *self.arguments(name)]
            while self.rng.random() < 0.12:
                self.mutate(command)
            command = [str(argument) for argument in command]
            if self.rng.random() < 0.05:
                command = [argument.lower() for argument in command]
            if not depends_on_timing(command) and not differs_on_purpose(command):
                return command

    def mutate(self, command):
        """Inserts, replaces or removes arguments."""
        position = self.rng.randint(1, len(command))
        noise = self.one(self.one([VALUES, ODD_IDS, OPTIONS]))
        length, replacement = self.one([(0, [noise]), (1, [noise]), (1, [noise]), (1, []), (9, [])])
        command[position : position + length] = replacement

    def maybe(self, probability, *arguments):
        return list(arguments) if self.rng.random() < probability else []

    def some(self, choose, low, high):
        return [choose() for _ in range(self.rng.randint(low, high))]

    def options(self, *options):
        """Joins lists of arguments in a random order."""
        return sum(self.rng.sample(options, len(options)), [])

    def key(self):
        return self.one(STRINGS + STREAMS[-2:])

    def string(self):
        return self.one(STRINGS) if self.rng.random() < 0.97 else self.key()

    def stream(self):
        return self.one(STREAMS) if self.rng.random() < 0.95 else self.key()

    def value(self):
        return self.one(VALUES)

    def count(self):
        return self.one([0, 1, 1, 2, 2, 3, 5, 100, -1])

    def new_id(self, key):
        """An ID that is usually greater than the previous one."""
        ids = self.ids.get(key, [(1, 0)])
        time, sequence = ids[-1]
        ids.append(self.one([(time, sequence + 1), (time + 1, 0), (time + 2, 3)]))
        time, sequence = ids[-1]
        return f"{time}-{sequence}" if sequence == 3 else f"{time}-{self.one([sequence, '*'])}"

    def id(self, key):
        """An ID that is usually that of a record."""
        time, sequence = self.one(self.ids.get(key, [(1, 0)])[-self.one([1, 4, 10, 1000]) :])
        return self.one([f"{time}-{sequence}"] * 8 + [time, f"{time + 1}-1"])

    def bound(self, key, unbounded):
        return self.one([unbounded, unbounded, self.id(key), f"({self.id(key)}"])

    def trim(self, key):
        limit = self.one([["MAXLEN", self.one([0, 1, 3, 8, 20, 20])], ["MINID", self.id(key)]])
        return [limit[0], *self.maybe(0.3, "="), limit[1], *self.maybe(0.05, "LIMIT", self.count())]

    def expiry(self, unit):
        """An argument for the option EX, PX, EXAT or PXAT."""
        if self.rng.random() < 0.15:
            return self.one([0, -1, -HOUR, INT_MAX, INT_MIN, INT_MAX // 1000, INT_MAX // 1000 + 1])
        if unit.endswith("AT"):
            milliseconds = self.one([1000, *(2_000_000 * HOUR + n for n in (0, 499, 500, HOUR))])
        else:
            # With equal durations, the result of GT and LT would depend on the time between them.
            milliseconds = self.rng.randrange(1, 10**9) * HOUR
        return milliseconds // (1 if unit.startswith("P") else 1000)

    def expiry_options(self, alternative):
        unit = self.one(["EX", "PX", "EXAT", "PXAT"])
        option = self.one([[unit, self.expiry(unit)], [unit, self.expiry(unit)], [alternative], []])
        return option + (self.expiry_options(alternative) if self.rng.random() < 0.1 else [])

    def pattern(self):
        return self.one(["*", "a*", "?", "[a-s]", "[^a]*", "*b", "\\a", ""])

    def arguments(self, name):
        if name in STREAM_COMMANDS:
            return self.stream_arguments(name)
        one, maybe, some = self.one, self.maybe, self.some
        if name in ("GET", "GETDEL", "INCR", "DECR", "STRLEN"):
            return [self.string()]
        if name in ("TYPE", "PERSIST", "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"):
            return [self.key()]
        if name in ("GETSET", "SETNX", "INCRBY", "DECRBY", "APPEND"):
            return [self.string(), self.value()]
        if name in ("DEL", "UNLINK", "EXISTS", "MGET", "WATCH"):
            return some(self.key, 1, 3)
        if name == "SET":
            flags = [maybe(0.2, flag) for flag in ("NX", "XX", "GET")]
            options = self.options(*flags, self.expiry_options("KEEPTTL"))
            return [self.string(), self.value(), *options]
        if name == "GETEX":
            return [self.string(), *self.expiry_options("PERSIST")]
        if name in ("SETEX", "PSETEX"):
            return [self.string(), self.expiry("EX" if name == "SETEX" else "PX"), self.value()]
        if name in ("EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT"):
            unit = name.replace("PEXPIRE", "PX").replace("EXPIRE", "EX")
            flags = some(lambda: one(["NX", "XX", "GT", "LT"]), 0, 2)
            return [self.key(), self.expiry(unit), *flags]
        if name == "MSET":
            return sum(some(lambda: [self.string(), self.value()], 1, 3), [])
        if name in ("FLUSHALL", "FLUSHDB"):
            return one([[], ["ASYNC"], ["SYNC"]])
        if name == "KEYS":
            return [self.pattern()]
        if name == "SCAN":
            kind = maybe(0.4, "TYPE", one(["string", "stream", "STREAM", "list", "x"]))
            return [0, "COUNT", 1000, *self.options(maybe(0.4, "MATCH", self.pattern()), kind)]
        if name in ("ECHO", "PING", "NOPE"):
            return some(self.value, 0, 2)
        return []

    def stream_arguments(self, name):
        one, maybe, some, options = self.one, self.maybe, self.some, self.options
        key, group = self.stream(), one(["g"] * 6 + ["h", "h", ""])
        consumer = one(["c", "c", "d", "d", "cc", ""])
        count = maybe(0.6, "COUNT", self.count())
        ids = some(lambda: self.id(key), 1, 4)
        entries_read = maybe(0.3, "ENTRIESREAD", one([-2, -1, 0, 1, 5, 1000]))
        # Idle times are even numbers of hours, and thresholds are odd numbers.
        min_idle = one([0, 0, 0, -1, HOUR, 3 * HOUR])
        if name in ("XLEN", "XINFO GROUPS"):
            return [key]
        if name == "XADD":
            flags = options(maybe(0.1, "NOMKSTREAM"), maybe(0.1, *self.trim(key)))
            fields = sum(some(lambda: [self.value(), self.value()], 1, 2), [])
            return [key, *flags, self.new_id(key), *fields]
        if name == "XRANGE":
            return [key, self.bound(key, "-"), self.bound(key, "+"), *count]
        if name == "XREVRANGE":
            return [key, self.bound(key, "+"), self.bound(key, "-"), *count]
        if name in ("XREAD", "XREADGROUP"):
            keys = [key, *some(self.stream, 0, one([0, 2]))]
            flags, special = [count, maybe(0.05, "BLOCK", one([1, -1, "x"]))], ["$", "+"]
            if name == "XREADGROUP":
                flags += [["GROUP", group, consumer], maybe(0.1, "NOACK")]
                special = [">"] * 4
            positions = [one([*special, 0, self.id(key)]) for key in keys]
            return [*options(*flags), "STREAMS", *keys, *positions]
        if name == "XTRIM":
            return [key, *self.trim(key)]
        if name == "XDEL":
            return [key, *ids[:2]]
        if name == "XSETID":
            added = maybe(0.4, "ENTRIESADDED", one([-1, 0, 3, 30, 1000]))
            deleted = maybe(0.4, "MAXDELETEDID", one([0, ids[-1]]))
            return [key, one([ids[0], self.new_id(key)]), *options(added, deleted)]
        if name == "XGROUP CREATE":
            flags = options(maybe(0.5, "MKSTREAM"), entries_read)
            return [key, group, one([0, "$", ids[0]]), *flags]
        if name == "XGROUP SETID":
            return [key, group, one([0, "$", "-", ids[0], ids[0]]), *entries_read]
        if name in ("XGROUP DESTROY", "XINFO CONSUMERS"):
            return [key, group]
        if name in ("XGROUP CREATECONSUMER", "XGROUP DELCONSUMER"):
            return [key, group, consumer]
        if name == "XACK":
            return [key, group, *ids]
        if name == "XPENDING":
            bounds = [self.bound(key, "-"), self.bound(key, "+"), self.count()]
            details = [*maybe(0.3, "IDLE", min_idle), *bounds, *maybe(0.4, consumer)]
            return [key, group, *maybe(0.7, *details)]
        if name == "XCLAIM":
            flags = options(
                maybe(0.3, "IDLE", one([0, 2 * HOUR, 4 * HOUR, -2 * HOUR])),
                maybe(0.15, "TIME", one([-1, 0, 2 * HOUR, INT_MAX])),
                maybe(0.2, "RETRYCOUNT", one([-1, 0, 7, 2**40])),
                maybe(0.15, "LASTID", self.id(key)),
                maybe(0.3, "FORCE"),
                maybe(0.3, "JUSTID"),
            )
            return [key, group, consumer, min_idle, *ids, *flags]
        if name == "XAUTOCLAIM":
            flags = options(count, maybe(0.3, "JUSTID"))
            return [key, group, consumer, min_idle, self.bound(key, one(["-", 0])), *flags]
        if name == "XINFO STREAM":
            return [key, *maybe(0.7, "FULL", *count)]
        return []
