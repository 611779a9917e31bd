"""The state and the cases of the worst-case benchmark, in the notation of scripts.py.

A case is a list of steps. Each step is a function that takes a `Benchmark`.
"""

import contextlib
import random
import re
import time
from dataclasses import dataclass

from .process import TIMEOUT
from .resp import Connection
from .scripts import REQUEST_BYTES_MAX, SEQUENTIAL, SPARE_BYTES, Pipeline

DAY = 86_400

SIZES = {
    "records": 4_000_000,
    "pending": 1_000_000,
    "groups": 3_000,
    "streams": 2_000,
    # The most streams that one read may name.
    "sources": 10_000,
    # The most stream operations in a transaction.
    "lookups": 5_000,
    # The most commands in a transaction, apart from a few others.
    "queued": 49_990,
    "keys": 1_000_000,
    "consumers": 100_000,
    "sessions": 16_384,
    "clients": 9_000,
    # The most arguments that the server parses before it rejects a command.
    "excess": 262_000,
}


def sizes(scale):
    scaled = {name: max(round(size * scale), 4) for name, size in SIZES.items()}
    # Each read makes 1,000 records pending.
    reads = scaled["pending"] // 1000
    return {**scaled, "reads": reads, "pending": reads * 1000}


def values(scale):
    size = int((REQUEST_BYTES_MAX - SPARE_BYTES) * scale)
    # Without these two bytes, a value is never mistaken for an error reply.
    noise = random.Random(0).randbytes(REQUEST_BYTES_MAX).replace(b"\r", b".").replace(b"-", b".")
    return {
        "value": noise[:size],
        "noise": noise[: 3 << 20],
        # The longest keys with which a command can still have the most arguments.
        "new-key": b"k" * 48 + SEQUENTIAL,
        "key": b"k" * size,
        "invalid-text": b"\xff" * size,
        "zeros": b"0" * size,
        "name": b"n" * 1024,
        # The first is for server commands with the highest limit, and the others for the rest.
        "page": b"w" * 4096,
        "word": b"w" * 15,
        "text": b"w" * 16_000,
        # Comparing these as Unicode text takes quadratic time.
        "marks": ("\u0344" * 4000 + "\u0316" * 4000).encode(),
        "class": b"*[" + b"w" * 16_000 + b"]",
        "long-class": b"*[" + b"w" * size + b"]",
        "backtracking": b"*" + b"k" * (size // 2) + b"x",
        # The records have IDs from 1970, so they reach this age tomorrow.
        "age": b"%d" % (time.time() + DAY),
    }


# Each script with its expected reply.
STATE = [
    ("records x XADD log #-1 f v", "$3 1-1"),
    ("XGROUP CREATE log workers 0", "+OK"),
    ("reads x XREADGROUP GROUP workers c COUNT 1000 STREAMS log >", "*1"),
    ("groups x XGROUP CREATE log g# %-1", "+OK"),
    ("groups x XGROUP CREATE fan g# $ MKSTREAM", "+OK"),
    ("XGROUP CREATE queue g $ MKSTREAM", "+OK"),
    ("consumers x XGROUP CREATECONSUMER log workers c#", ":1"),
    *[("streams x XADD s# 1-* f v", "$N")] * 20,
    ("streams x XGROUP CREATE s# g 0", "+OK"),
    ("streams x XGROUP CREATE t# idle $ MKSTREAM", "+OK"),
    (f"keys x SET key:# 1 EX {10 * DAY}", "+OK"),
    ("SET <key> 1; SET text <value>", "+OK +OK"),
    ("sessions x RAFT SESSION", ":1"),
]


@dataclass
class Case:
    title: str
    steps: list
    # The commands for which this is a worst case.
    commands: tuple = ()
    # Whether the state machine may exceed its limit. That is only for writes whose work is
    # proportional to what they change, and that Redis does not bound either. A change of retention
    # counts as an exact `XTRIM`.
    is_exempt: bool = False


def send(script, expected):
    return lambda bench: bench.scripts.run(bench.node.client_port, script, expected)


def until(script, text):
    """Repeats the script until its replies contain `text`."""

    def is_done(bench):
        return text.encode() in bench.scripts.replies(bench.node.client_port, script)

    return lambda bench: bench.cluster.wait_until(lambda: is_done(bench), f"{script} has {text}")


def clock(days):
    return lambda bench: bench.cluster.shift_clocks(days * DAY)


def expiry_begins(bench):
    """The nodes read their wall clocks only once per second."""
    bench.cluster.wait_until(
        lambda: b"expired_keys:0\r" not in bench.scripts.replies(bench.node.client_port, "INFO"),
        "a key expires",
    )


def use_follower(bench):
    bench.node = bench.cluster.follower()


def command(script, expected, **options):
    names = re.findall(r"(?:^|; )(?:\w+ x )?(\w+)", script)
    return Case(script, [send(script, expected)], tuple(map(str.lower, names)), **options)


def unbounded(script, expected):
    return command(script, expected, is_exempt=True)


def blocked(readers, script, expected, woken=None):
    """Sends each command of `readers` on its own connection, and runs `script` once all block.

    The readers must then get the reply `woken`. Without one, they all disconnect at once.
    """

    def step(bench):
        with contextlib.ExitStack() as stack:
            pipelines = []
            for request in bench.scripts.commands(readers):
                pipelines.append(stack.enter_context(Pipeline(bench.node.client_port)))
                pipelines[-1].send_all([request])
            until("INFO clients", f"blocked_clients:{len(pipelines)}\r")(bench)
            send(script, expected)(bench)
            for pipeline in pipelines if woken else []:
                bench.scripts.check(pipeline.replies(), woken)
        until("INFO clients", "blocked_clients:0\r")(bench)

    return Case(f"{script}, while blocked: {readers}", [step])


def on_follower(case):
    return Case(f"on a follower: {case.title}", [use_follower, *case.steps], (), case.is_exempt)


def raw(port, data, expected, repeat=1, connections=1):
    """Sends `data` on each connection, and reads only the first line of the response."""

    def step(bench):
        times = bench.scripts.scaled(repeat)
        with contextlib.ExitStack() as stack:
            number = getattr(bench.node, f"{port}_port")
            clients = [stack.enter_context(Connection(number)) for _ in range(connections)]
            for client in clients:
                # A server that applies backpressure does not accept all of the data.
                client.socket.setblocking(False)
                client.socket.send(data * times)
                client.socket.settimeout(TIMEOUT)
            # Give the node time for the requests whose responses are never read.
            time.sleep(0.3)
            for client in clients:
                line = b""
                with contextlib.suppress(ConnectionError):
                    line = client.reader.readline()
                if expected:
                    bench.scripts.check(line or b"-CLOSED", expected)

    text = repr(data[:24])[2:-1]
    title = f"{port} port, {connections} connections: {repeat} x {text} ({len(data)} bytes)"
    return Case(title, [step])


def http(path, expected="HTTP/1.1 200", **options):
    return raw("admin", b"GET %s HTTP/1.1\r\n\r\n" % path.encode(), expected, **options)


def store_replies(bench):
    """Gives up to 1,000 sessions a reply that just counts as large."""
    ids = range(1, min(bench.scripts.sizes["sessions"], 1000) + 1)
    requests = "; ".join(f"RAFT SESSION {id} 1 GETEX k" for id in ids)
    send(f"SET k {'v' * 250}; {requests}", "+OK")(bench)


def relocate(bench):
    """Writes garbage until the leader relocates the old records, and waits for it to finish."""

    def relocated():
        return sum(node.metric("raftlog_relocated_records_total") or 0 for node in bench.cluster)

    def write_garbage():
        send("SET garbage <noise>", "+OK")(bench)
        return relocated()

    def has_finished():
        before = relocated()
        time.sleep(1.5)
        return relocated() == before

    bench.cluster.wait_until(write_garbage, "the leader relocates records")
    bench.cluster.wait_until(has_finished, "the relocation ends")


TOO_LARGE = "-ERR transaction replies exceed | -ERR the reply exceeds | -ERR reply of about"
TOO_MANY_STEPS = "-ERR the reads of a transaction that writes exceed"
TOO_SLOW = "-ERR matching the keys takes too long"
XREAD = "XREAD BLOCK 0 STREAMS feed $"

SERVER = [
    command("PING <value>", "$N"),
    command("max x PING", "+PONG"),
    command("ECHO <value>", "$N"),
    command("100 x HELLO 3 340[AUTH default <word>]", "%7"),
    command("250 x AUTH default <text>", "+OK"),
    command("100 x AUTH <marks> x; HELLO 3 AUTH <marks> x", "-WRONGPASS"),
    command("100 x CLIENT KILL <marks>; CLIENT KILL USER <marks>", "-ERR No such"),
    command("100 x RAFT ADD 4 <marks>; CONFIG GET <marks>", "-ERR invalid address"),
    command("100 x <marks>; XGROUP <marks>; INFO <marks>; SUBSCRIBE <marks>", "-ERR unknown"),
    command("250 x SELECT <text>", "-ERR value is not an integer"),
    command("QUIT 1023[<word>]", "-CLOSED"),
    command("max x RESET", "+RESET"),
    command("max x READONLY; max x READWRITE", "+OK"),
    command("1000 x ROLE", "*3"),
    command("SET n 1; WAIT 2 0", "+OK :2"),
    command("1000 x SENTINEL REPLICAS raftlog", "*2"),
    command("250 x SENTINEL <text>", "-ERR unknown subcommand"),
    command("100 x SUBSCRIBE 1023[+switch-master]; UNSUBSCRIBE 1023[<word>]", "*3 $9 subscribe"),
    command("100 x PSUBSCRIBE 1023[+*]; PUNSUBSCRIBE 1023[<word>]", "*3 $10 psubscribe"),
    command("1000 x COMMAND", "*N *10"),
    command("100 x COMMAND INFO 1022[xreadgroup]", "*1022 *10"),
    command("COMMAND GETKEYS DEL 1021[<page>]", "*1021"),
    command("100 x CONFIG GET 1022[*?*?*?*?*?*?*x]", "*0"),
    command("100 x CONFIG GET <class>", "*0"),
    command("CONFIG GET <long-class>", "*0 | -ERR the arguments of 'config' take"),
    command("1000 x INFO everything", "$N # Server"),
    command("INFO 1023[<word>]", "$0"),
    command("250 x CLIENT SETINFO <text> v", "-ERR Unrecognized option"),
    command("1000 x RAFT STATUS; RAFT MEMBERS; RAFT LEADER", "$N"),
    command("250 x RAFT ADD 4 <text>", "-ERR invalid address"),
    command("RAFT SNAPSHOT", ":N"),
    command("RAFT SCRUB", "*2 :N :0"),
    command("RAFT VERIFY", "+replicas compared"),
    command("<key> a", "-ERR unknown command"),
    command("unknown max[<new-key>]", "-ERR unknown command"),
    command("EXISTS excess[key:%]", ":N | -ERR the command has N arguments"),
]

PORTS = [
    *(http(path, connections=60) for path in ("/metrics", "/status", "/", "/healthz", "/readyz")),
    http("/metrics", repeat=100_000),
    http("/healthz", repeat=100_000, connections=8),
    http("/" + "p" * 60_000, "HTTP/1.1 404", connections=60),
    raw("admin", b"GET / HTTP/1.1\r\n" + b"a:b\r\n" * 12_000 + b"\r\n", "HTTP/1.1", connections=60),
    raw("peer", b"\xff" * 8, None, repeat=500_000, connections=60),
    raw("client", b"\n" * 60_000 + b"PING\n", "+PONG", repeat=70),
    raw("client", b"EXISTS" + b" k" * 30_000 + b"\n", ":0", repeat=70),
    raw("client", b"XRANGE log - +\n", "*{records}", connections=100),
]

KEY_READS = [
    command("GET <key>", "$1 1"),
    command("50 x GET text", "$N"),
    command("max x GET key:%", "$1 1"),
    command("MGET max[key:%]", "*N $1 1"),
    command("MGET 15[text]", "*15"),
    command("MGET max[text]", f"*N | {TOO_LARGE}"),
    command("EXISTS max[key:%]", ":N"),
    command("EXISTS max[<new-key>]", ":0"),
    command("STRLEN <key>", ":1"),
    command("TYPE <key>", "+string"),
    command("TTL <key>", ":-1"),
    command("PTTL <key>", ":-1"),
    command("EXPIRETIME <key>", ":-1"),
    command("PEXPIRETIME <key>", ":-1"),
    command("max x DBSIZE", ":N"),
    command("KEYS *", "*N"),
    command("5 x KEYS *missing", "*0"),
    command("KEYS <backtracking>", f"*0 | {TOO_SLOW}"),
    command("KEYS <long-class>", f"*0 | {TOO_SLOW}"),
    command("SCAN <invalid-text>", "-ERR invalid cursor"),
    command("XRANGE log <zeros> +", "-ERR Invalid stream ID"),
    command("SCAN 0 COUNT 100000000", "*2"),
    command("SCAN 0 COUNT 100000000 TYPE stream", "*2"),
    command("SCAN 0 MATCH <backtracking>", f"*2 | {TOO_SLOW}"),
]

STREAM_READS = [
    command("XLEN log", ":{records}"),
    command("XRANGE log - +", "*{records}"),
    command("XREVRANGE log + - COUNT 1000000", "*N"),
    command("10000 x XRANGE log % + COUNT 1", "*1"),
    command("XREAD STREAMS log 0", "*1"),
    command("XREAD STREAMS streams[s#] streams[0]", "*{streams}"),
    command("XREAD COUNT 1 STREAMS sources[log] sources[%]", "*N"),
    command("XREAD BLOCK 1 STREAMS sources[key#] sources[$]", "*-1"),
    command("XINFO STREAM log", "*20"),
    command("XINFO STREAM log FULL COUNT 0", f"*18 | {TOO_LARGE}"),
    command("100 x XINFO GROUPS log", "*N"),
    command("XINFO CONSUMERS log workers", "*N"),
    command("100 x XPENDING log workers", "*4 :{pending}"),
    command("XPENDING log workers - + 100000000", f"*{{pending}} | {TOO_LARGE}"),
    command("1000 x XPENDING log workers - + 1", "*1"),
    command("XPENDING log workers IDLE 100000000 - + 1 c", "*0"),
    command("max x XRETENTION GET log", "*12"),
]

TRANSACTIONS = [
    command("MULTI; queued x GET key:%; EXEC", "*N $1 1"),
    command("MULTI; queued x INCR n; DISCARD", "+OK"),
    command("MULTI; max x XRANGE log - + COUNT 1; EXEC", "*N *1"),
    command("MULTI; queued x XINFO GROUPS log; EXEC", f"*N | {TOO_LARGE}"),
    command("MULTI; INCR n; queued x XPENDING log workers; EXEC", f"*N | {TOO_MANY_STEPS}"),
    command(
        "MULTI; RAFT SESSION 1 1; INCR n; queued x KEYS *missing; EXEC", f"*N | {TOO_MANY_STEPS}"
    ),
    command("MULTI; lookups x XAUTOCLAIM log workers c 100000000 0; EXEC", "*N *3"),
    command("MULTI; lookups x XREADGROUP GROUP workers c STREAMS log 0; EXEC", "*N *1"),
    command("MULTI; queued x DEL missing; EXEC", "*N :0"),
    command("MULTI; INCR n; queued x XGROUP HELP; EXEC", f"*N | {TOO_MANY_STEPS}"),
    command("MULTI; max x FLUSHALL; DISCARD", "+OK | -ERR transaction exceeds"),
    unbounded("MULTI; queued x INCR key:%; EXEC", "*N :2"),
    command("12 x WATCH 1023[key:%]; MULTI; INCR n; EXEC", "+OK"),
    command("12 x WATCH 1023[key:%]; UNWATCH", "+OK"),
    command("RAFT SESSION 2 1 GETSET text <value>", "$N"),
    command("sessions x RAFT SESSION", ":N"),
]

BLOCKED = [
    blocked(f"clients x {XREAD}", "XADD feed * f v", "$N", woken="*1"),
    blocked(f"100 x {XREAD}", "XADD feed * f <value>", "$N", woken="*1"),
    blocked(f"clients x {XREAD}", "max x XADD other * f v", "$N"),
    blocked(f"clients x {XREAD}", "10 x CLIENT LIST; CLIENT LIST ID 1021[1#]; 100 x INFO", "$N"),
    blocked(f"clients x {XREAD}", "1000 x CLIENT KILL ADDR a; CLIENT KILL SKIPME yes", ":0"),
    blocked(
        "100 x XREAD BLOCK 0 STREAMS streams[s#] streams[$]",
        "MULTI; streams x XADD s# 1-* f v; EXEC",
        "*{streams}",
        woken="*{streams}",
    ),
    blocked(
        "20 x XREADGROUP GROUP idle c COUNT 1 BLOCK 0 STREAMS streams[t#] streams[>]",
        "20 x XADD t000000000001 * f v",
        "$N",
        woken="*1",
    ),
    blocked(
        "clients x XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS queue >",
        "MULTI; clients x XADD queue * f v; EXEC",
        "*{clients}",
        woken="*1",
    ),
    broadcast := blocked(
        "groups x XREADGROUP GROUP g# c BLOCK 0 STREAMS fan >", "XADD fan * f v", "$N", woken="*1"
    ),
    on_follower(broadcast),
    blocked(
        "groups x XREADGROUP GROUP g# c BLOCK 0 STREAMS fan >", "DEL fan", ":1", woken="-NOGROUP"
    ),
]

KEY_WRITES = [
    command("SET text <value> GET EX 1000", "$N"),
    on_follower(command("SET text <value>", "+OK")),
    command("SET text v 1000[KEEPTTL]", "+OK"),
    command("SET text v max[KEEPTTL]", "+OK | -ERR more than N options"),
    command("SETEX text 1000 <value>", "+OK"),
    command("PSETEX text 1000000 <value>", "+OK"),
    command("GETSET text <value>", "$N"),
    command("GETEX text PERSIST", "$N"),
    command("DELIFEQ text <value>", ":1"),
    command("SETNX text <value>", ":1"),
    command("GETDEL text", "$N"),
    command("INCR <key>", ":N"),
    command("INCRBY <key> 5", ":N"),
    command("DECR <key>", ":N"),
    command("DECRBY <key> 2", ":N"),
    command("EXPIRE <key> 1000", ":1"),
    command("PEXPIRE <key> 1000000", ":1"),
    command("EXPIREAT <key> 9000000000", ":1"),
    command("PEXPIREAT <key> 9000000000000", ":1"),
    command("PERSIST <key>", ":1"),
    command("EXPIRE key:# 1000000 1000[XX]", ":1"),
    unbounded("MSET max[<new-key> <new-key>]", "+OK"),
    unbounded("MSET max[key:% v]", "+OK"),
    unbounded("DEL max[key:%]", ":N"),
]

STREAM_WRITES = [
    command("XADD other * f <value>; XREVRANGE other + - COUNT 1", "$N"),
    command("XADD other * max[f v]; XREVRANGE other + - COUNT 1", "$N"),
    command("MULTI; lookups x XGROUP DELCONSUMER log workers missing; EXEC", "*N"),
    command("DEL <key>; XADD <key> * f v; XGROUP CREATE <key> g 0; SET <key> 1", ":1"),
    command("max x XSETID log 1#", "+OK"),
    command("max x XGROUP SETID log g000000000001 %", "+OK"),
    command("100 x XRETENTION SETDEFAULT MAXLEN 1#; XRETENTION SETDEFAULT", "+OK"),
    command("XREADGROUP GROUP g <name> STREAMS streams[s#] streams[>]", "*{streams}"),
    # These two deliver records from each of their 10,000 positions.
    unbounded("XREADGROUP GROUP workers c STREAMS sources[log] sources[%]", "*N"),
    unbounded("XREADGROUP GROUP workers <name> COUNT 1 STREAMS sources[log] sources[>]", "*N"),
    command("XREADGROUP GROUP workers <name> STREAMS log >", "*1"),
    command("10 x XAUTOCLAIM log workers c 100000000 0 COUNT 100000000", "*3"),
    command("XAUTOCLAIM log workers <name> 0 0 COUNT 100000000", "*3 $N"),
    command("XCLAIM log workers c 100000000 max[%-1]", "*0"),
    # This makes 10,000 scattered records pending.
    unbounded("XGROUP CREATE log sparse 0; XCLAIM log sparse c 0 sources[%-1] FORCE", "+OK"),
    Case(
        "claims among scattered pending records",
        [
            send("SET a b; 40 x XAUTOCLAIM log sparse c 100000000 0 COUNT 1000", "+OK"),
            send("MULTI; lookups x XAUTOCLAIM log sparse c 100000000 0; EXEC", "*N"),
            send("MULTI; XCLAIM log sparse c 100000000 lookups[%-1]; EXEC", "*1"),
        ],
    ),
    unbounded("XCLAIM log workers <name> 0 max[%-1]", "*N"),
    unbounded("XACK log workers max[%-1]", ":N"),
    unbounded("XDEL log max[%-1]", ":N"),
]

ALL_EXPIRED = until("INFO keyspace", "expires=0,")

# Each round starts from `STATE`. Its cases do not need what earlier ones delete.
#
# `EXPIRE` with a past time, `SETEX` and `MSET` delete a stream in the same way as `DEL` and `SET`.
ROUNDS = [
    SERVER + PORTS + KEY_READS + STREAM_READS + TRANSACTIONS,
    BLOCKED + KEY_WRITES + STREAM_WRITES,
    [
        unbounded("XGROUP DELCONSUMER log workers c", ":{pending}"),
        unbounded("XTRIM log MINID 1000000000", ":{records}"),
        Case("timer: all keys expire", [clock(days=20), ALL_EXPIRED]),
    ],
    [
        unbounded("XGROUP DESTROY log workers", ":1"),
        unbounded("XADD log MAXLEN 1 * f v", "$N"),
        Case(
            "timer: the clock is set back while all keys expire",
            [clock(days=20), expiry_begins, clock(days=0), ALL_EXPIRED],
        ),
    ],
    [unbounded("XRETENTION SET log MAXBYTES 1", "+OK"), unbounded("UNLINK max[key:%]", ":N")],
    [unbounded("XRETENTION SETDEFAULT MAXLEN 1", "+OK")],
    [
        Case(
            "timer: all records reach the age limit",
            [
                send("XRETENTION SETDEFAULT MAXAGE <age>; XLEN log", "+OK :{records}"),
                clock(days=2),
                until("XLEN log", ":0\r"),
            ],
        )
    ],
    [Case("timer: a stream expires", [send("PEXPIRE log 100", ":1"), until("EXISTS log", ":0\r")])],
    [unbounded("DEL log streams[s#]", ":N")],
    [command("UNLINK log", ":1")],
    [unbounded("SET log v", "+OK")],
    [
        command("FLUSHALL ASYNC", "+OK"),
        Case(
            "MULTI; queued x FLUSHALL; EXEC, with stored replies",
            [store_replies, send("MULTI; queued x FLUSHALL; EXEC", "*N +OK")],
        ),
    ],
    [
        Case("timer: the leader relocates the old records", [relocate]),
        command("FLUSHDB ASYNC", "+OK"),
        unbounded("120 x APPEND text <value>", ":N"),
        command("GET text", "$N"),
    ],
]
