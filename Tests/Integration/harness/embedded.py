"""Runs programs that embed a node, and that answer each line of input with one line of output."""

import contextlib
import json
import queue
import re
import signal
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

from .cluster import HOST, free_port
from .process import TIMEOUT, spawn, wait_until

# The lines that a program prints without being asked.
NOTIFICATIONS = ("entry ", "running job ", "skipped ")


@dataclass
class Status:
    leader: int
    voters: list
    first: int
    last: int


class EmbeddedNode:
    """One node. It keeps its port and its directory across restarts."""

    def __init__(self, program, id=1):
        self.program, self.id = program, id
        self.address = f"{HOST}:{free_port()}"
        self.member = f"{id}={self.address}"
        self.directory = Path(f"data-{id}").absolute()
        self.arguments, self.env = [], {}
        self.process = None
        self.notifications = []
        self._lock = threading.Lock()

    def __repr__(self):
        return f"node {self.id}"

    def start(self, *arguments):
        """Starts the program, by default with the arguments of its previous run."""
        self.arguments = arguments or self.arguments
        with self._lock:
            self.process = spawn(
                self.program,
                *("--id", self.id, "--data", self.directory, *self.arguments),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self.directory.with_name(f"node-{self.id}.stderr"),
                bufsize=0,
                env=self.env,
            )
            self._replies = queue.SimpleQueue()
            self._reader = threading.Thread(
                target=self._read, args=(self.process.stdout, self._replies), daemon=True
            )
            self._reader.start()
        return self

    def _read(self, stream, replies):
        with contextlib.suppress(ValueError):  # The end of the test closes the stream.
            for line in stream:
                text = line.decode().rstrip("\n")
                (self.notifications.append if text.startswith(NOTIFICATIONS) else replies.put)(text)
        replies.put(None)

    def send(self, line):
        self.process.stdin.write(f"{line}\n".encode())

    def ask(self, line, timeout=TIMEOUT):
        """Returns the reply to a line, or None if the process has ended."""
        with self._lock:
            if self.process.stdin.closed:
                return None
            with contextlib.suppress(BrokenPipeError):
                self.send(line)
            reply = self._replies.get(timeout=timeout)
            if reply is None:
                self._replies.put(None)
            return reply

    def status(self):
        """Returns the node's `Status`, or None if it is down or starting."""
        pattern = r"status: leader (\d+), voters (\[.*\]), log (\d+)-(\d+)"
        match = re.fullmatch(pattern, self.ask("/status") or "")
        return match and Status(*map(json.loads, match.groups()))

    def kill(self):
        self._end(signal.SIGKILL, -signal.SIGKILL)

    def stop(self):
        self._end(signal.SIGTERM, 0)

    def _end(self, number, expected):
        self.process.send_signal(number)
        assert self.process.wait(TIMEOUT) == expected, self
        self._reader.join()
        with self._lock:
            self.process.stdin.close()
            self.process.stdout.close()


def start_cluster(program, *arguments):
    nodes = [EmbeddedNode(program, id) for id in (1, 2, 3)]
    return [node.start(*arguments, "--members", *(n.member for n in nodes)) for node in nodes]


def leader_of(nodes):
    def find():
        return next((n for n in nodes if (s := n.status()) and s.leader == n.id), None)

    return wait_until(find, "there is a leader")


def add_node(nodes, id, *arguments, replacing=None):
    """Starts a node like the first and waits until it is a voter. A replaced node keeps running."""
    new = EmbeddedNode(nodes[0].program, id)
    new.env = nodes[0].env
    new.start(*arguments, "--members", new.member, "--join", *(node.address for node in nodes))
    command = f"/replace {replacing.id} {new.member}" if replacing else f"/add {new.member}"
    voters = [node.id for node in (*nodes, new) if node is not replacing]
    # The leader rejects a change until the previous one is complete.
    wait_until(lambda: leader_of(nodes).ask(command).startswith("status"), f"{command} succeeds")
    wait_until(lambda: (s := new.status()) and s.voters == voters, f"{new} votes", 10 * TIMEOUT)
    return new
