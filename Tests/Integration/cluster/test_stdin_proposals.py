"""`raftlog serve --stdin` appends each line to a stream and prints its ID, or `unknown`."""

import collections
import contextlib
import io
import subprocess
import time
from pathlib import Path

from harness.cluster import Node
from harness.process import Exit, spawn

LINES_PER_ROUND = 10_000


class Boot:
    """Starts a node, and tracks the input and output of that one process."""

    def __init__(self, node, round):
        self.node, self.name, self.lines = node, f"{node.id}.{round}", []
        self._output = Path(f"{self.name}.out")
        node.start("--stdin", stdin=subprocess.PIPE, stdout=self._output)

    def feed(self):
        """Sends lines in the background. Each is unique in the cluster."""
        numbers = range(len(self.lines), len(self.lines) + LINES_PER_ROUND)
        lines = [f"line {number} of the input of boot {self.name}" for number in numbers]
        self.lines += lines
        file = Path(f"{self.name}.{numbers.start}.in")
        file.write_text("".join(f"{line}\n" for line in lines))
        spawn("cat", file, stdout=self.node.process.stdin)

    def replies(self):
        # A kill can leave an incomplete last line, which is not a reply.
        return self._output.read_text().split("\n")[:-1]

    def is_idle(self):
        return len(self.replies()) == len(self.lines)


def read_stream(cluster, after="0-0"):
    """Returns the lines that follow an ID, by ID."""
    records = cluster.retry_on_election(
        lambda: cluster[1].call("XRANGE", "stdin", f"({after}", "+")
    )
    assert all(name == "line" for _, (name, _) in records)
    return {id: line for id, (_, line) in records}


def order(id):
    return tuple(map(int, id.split("-")))


def check_acknowledgements(boots, records, after="0-0"):
    """Checks the acknowledgements against `records`, which follow the ID `after`."""
    count = 0
    for boot in boots:
        replies = boot.replies()
        assert len(replies) <= len(boot.lines)
        ids = [order(reply) for reply in replies if reply != "unknown"]
        assert ids == sorted(ids)
        for reply, line in zip(replies, boot.lines):
            if reply != "unknown" and order(reply) > order(after):
                assert records.get(reply) == line, f"record {reply}"
                count += 1
    # Lines forwarded to the killed leader have an unknown outcome, but later ones must succeed.
    assert count > 0, "no line was acknowledged"


def test_lines_keep_their_id_and_are_not_duplicated_when_leader_is_killed(cluster, rounds, rng):
    cluster.nodes = [Node(cluster, id) for id in (1, 2, 3)]
    running = {node: Boot(node, 0) for node in cluster}
    killed = []
    last = "0-0"

    for number in rounds(3, extended=30):
        leader = cluster.leader()
        for boot in running.values():
            boot.feed()
        time.sleep(rng.uniform(0, 0.15))  # Randomizes the moment of the kill.
        leader.kill()
        killed.append(running[leader])
        running[leader] = Boot(leader, number)
        for boot in running.values():
            cluster.wait_until(boot.is_idle, f"{boot.node} has replied to every line")
        cluster.converge()
        cluster.wait_until_logs_match()
        records = read_stream(cluster, after=last)
        check_acknowledgements([killed[-1], *running.values()], records, after=last)
        last = max(records, key=order)

    # Later rounds must neither lose an acknowledged line nor repeat one with an unknown outcome.
    records = read_stream(cluster)
    cluster.stop_and_verify()
    check_acknowledgements([*killed, *running.values()], records)
    assert not [line for line, count in collections.Counter(records.values()).items() if count > 1]


def test_line_that_is_too_large_for_the_disk_gets_an_error(cluster):
    (node,) = cluster.nodes = cluster.create_nodes(1)
    lines, output = ["a", "x" * 4_000_000, "b"], Path("output")
    Path("input").write_text("\n".join(lines))
    node.start("--stdin", "--log-max", "32MiB", stdin="input", stdout=output)
    cluster.wait_until(lambda: output.read_text().count("\n") == 3, "all lines have a reply")
    first, error, last = output.read_text().splitlines()
    assert error.startswith("error: ERR ") and "too large" in error
    assert read_stream(cluster) == {first: "a", last: "b"}


def test_errors_are_printed_in_order_and_an_overlong_line_stops_the_node(cluster):
    (node,) = cluster.nodes = cluster.create_nodes(1)
    output = Path("output")
    node.start("--stdin", "--maxmemory", "1MB", stdin=subprocess.PIPE, stdout=output)
    cluster.wait_until_ready()

    def append(line):
        count = output.read_text().count("\n")
        print(line, file=text, flush=True)
        cluster.wait_until(lambda: output.read_text().count("\n") > count, "the line has a reply")
        return output.read_text().splitlines()[count]

    text = io.TextIOWrapper(node.process.stdin)
    node.call("SET", "stdin", "not a stream")
    assert append("a").startswith("error: WRONGTYPE ")
    node.call("SET", "stdin", "x" * 2_000_000)
    assert append("b").startswith("error: OOM ")
    node.call("DEL", "stdin")
    lines = ["", "x" * (4095 << 10)]
    assert {append(line): line for line in lines} == read_stream(cluster)
    with contextlib.suppress(BrokenPipeError):
        print(lines[1] + "x", file=text, flush=True)
    assert node.wait() == Exit.BAD_INPUT
    assert "line 5 is longer than" in node.stderr
