"""`raftlog serve --stdin` proposes each line and prints its index, or `unknown`."""

import collections
import subprocess
import time
from pathlib import Path

from harness.cluster import Node
from harness.process import spawn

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


def check_acknowledgements(boots, entries, first):
    """Checks the acknowledgements against `entries`, which start at index `first`."""
    log = dict(enumerate(entries, first))
    count = 0
    for boot in boots:
        replies = boot.replies()
        assert len(replies) <= len(boot.lines)
        for reply, line in zip(replies, boot.lines):
            if reply != "unknown" and int(reply) >= first:
                assert log.get(int(reply)) == line, f"entry {reply}"
                count += 1
    # Lines forwarded to the killed leader have an unknown outcome, but later ones must succeed.
    assert count > 0, "no line was acknowledged"


def test_lines_keep_their_index_and_are_not_duplicated_when_leader_is_killed(cluster, rounds, rng):
    cluster.nodes = [Node(cluster, id) for id in (1, 2, 3)]
    running = {node: Boot(node, 0) for node in cluster}
    killed = []
    first = 1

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
        entries = cluster[1].log.read("--from", first).lines
        check_acknowledgements([killed[-1], *running.values()], entries, first)
        first += len(entries)

    # Later rounds must neither lose an acknowledged line nor repeat one with an unknown outcome.
    cluster.stop_and_verify()
    entries = cluster[1].log.read().lines
    check_acknowledgements([*killed, *running.values()], entries, first=1)
    assert not [line for line, count in collections.Counter(entries).items() if line and count > 1]
