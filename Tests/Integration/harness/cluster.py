"""A cluster of `raftlog serve` processes on the loopback interface."""

import contextlib
import http.client
import json
import random
import re
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from .log import Log
from .process import TIMEOUT, Exit, spawn, wait_until, walinspect

HOST = "127.0.0.1"

_port_locks = []


def free_port():
    """Reserves a TCP port until the test ends.

    The port is below the ephemeral range, so no outgoing connection takes it while its node is
    down. A UDP socket with the same number keeps concurrent test runs from choosing it.
    """
    for port in random.SystemRandom().sample(range(10000, 32000), 1000):
        lock = socket.socket(type=socket.SOCK_DGRAM)
        try:
            lock.bind((HOST, port))
            with socket.socket() as probe:
                probe.bind((HOST, port))
        except OSError:
            lock.close()
        else:
            _port_locks.append(lock)
            return port
    raise OSError("no free TCP port between 10000 and 32000")


def release_ports():
    while _port_locks:
        _port_locks.pop().close()


def client_addresses(nodes):
    """Returns the client addresses of the nodes as a comma-separated list for `--at`."""
    return ",".join(node.client_address for node in nodes)


def load_balancer(nodes):
    """Starts an HAProxy that connects to the nodes in turn, and returns its address."""
    address, config = f"{HOST}:{free_port()}", Path("balancer.cfg")
    config.write_text(
        f"global\n  maxconn 100\nlisten redis\n  bind {address}\n  balance roundrobin\n"
        "  timeout connect 60s\n  timeout client 60s\n  timeout server 60s\n"
        + "".join(f"  server n{node.id} {node.client_address}\n" for node in nodes)
    )
    spawn("haproxy", "-db", "-f", config)

    def answers():
        with contextlib.suppress(redis.ConnectionError), redis.from_url(f"redis://{address}") as r:
            return r.ping()

    wait_until(answers, "the load balancer answers")
    return address


class Node:
    """One node. It keeps its ports and its data directory across restarts."""

    host = HOST

    def __init__(self, cluster, id):
        self.cluster, self.id = cluster, id
        self.peer_port, self.client_port, self.admin_port = free_port(), free_port(), free_port()
        self.log = Log(Path(f"data-{id}").absolute())
        self.process = None
        self._stderr = Path(f"node-{id}.stderr").absolute()

    def __repr__(self):
        return f"node {self.id}"

    @property
    def peer_address(self):
        return f"{self.host}:{self.peer_port}"

    @property
    def client_address(self):
        return f"{self.host}:{self.client_port}"

    @property
    def member(self):
        """Returns `ID=HOST:PORT`, the format that `--peers` and `raftlog members` expect."""
        return f"{self.id}={self.peer_address}"

    @property
    def stderr(self):
        """The log messages of all runs of this node."""
        return self._stderr.read_text(errors="replace")

    def start(self, *arguments, peers=None, **options):
        """Starts the process. `peers` lists the nodes for `--peers` and defaults to all nodes."""
        assert self.process is None, f"{self} is already started"
        settings = {
            "--id": self.id,
            "--data": self.log,
            "--peers": ",".join(node.member for node in peers or self.cluster.nodes),
            "--client": self.client_address,
            "--metrics": f"{self.host}:{self.admin_port}",
        }
        command = ["raftlog", "serve", *(part for item in settings.items() for part in item)]
        options = {"stdout": self._stderr, "stderr": self._stderr, **options}
        self.process = spawn(*command, *self.cluster.arguments, *arguments, **options)

    def has_exited(self):
        return self.process.poll() is not None

    def wait(self):
        """Waits for the process to exit and returns its status."""
        process, self.process = self.process, None
        return process.wait(TIMEOUT)

    def kill(self):
        self.process.kill()
        assert self.wait() == -signal.SIGKILL, f"{self} had already exited"

    def stop(self):
        self.process.terminate()
        assert self.wait() == Exit.OK, f"{self} did not shut down cleanly"

    @contextlib.contextmanager
    def connection(self):
        """A client connection without retries."""
        options = {"socket_timeout": TIMEOUT, **self.cluster.client_options}
        connection = (redis.SSLConnection if options.pop("ssl", False) else redis.Connection)(
            host=self.host,
            port=self.client_port,
            protocol=2,
            decode_responses=True,
            retry=Retry(NoBackoff(), 0),
            **options,
        )
        try:
            yield connection
        finally:
            connection.disconnect()

    def call(self, *command):
        """Sends one command on a new connection, without retries. Raises `redis.RedisError`."""
        with self.connection() as connection:
            connection.send_command(*command)
            return connection.read_response()

    def fill(self, writes, keys, value_bytes, clients=8):
        """Sends `writes` SET commands with incompressible values from concurrent clients.

        The commands cycle through `keys` different keys, with names like `key:000000000042`.
        """

        def write(client):
            value = random.Random(client).randbytes(value_bytes)
            with self.connection() as connection:
                for number in range(client, writes, clients):
                    connection.send_command("SET", f"key:{number % keys:012}", value)
                    assert connection.read_response() == "OK"

        with ThreadPoolExecutor(clients) as pool:
            list(pool.map(write, range(clients)))

    def try_call(self, *command):
        """Like `call`, but returns None if the node is unreachable or replies with an error."""
        try:
            return self.call(*command)
        except redis.RedisError:
            return None

    def status(self):
        """Returns the fields of RAFT STATUS, or an empty dictionary if the command fails.

        Numeric values are converted to integers.
        """
        lines = (self.try_call("RAFT", "STATUS") or "").splitlines()
        fields = (line.split(":", 1) for line in lines if ":" in line)
        return {name: int(value) if value.isdigit() else value for name, value in fields}

    def get(self, path):
        """The status and body of an HTTP request, or `(None, "")` if the node is down."""
        connection = http.client.HTTPConnection(self.host, self.admin_port, timeout=TIMEOUT)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except ConnectionError:
            return None, ""
        finally:
            connection.close()

    def is_ready(self):
        return self.get("/readyz")[0] == 200

    def metric(self, name):
        """The value of a Prometheus metric, or None if the node does not export it."""
        match = re.search(rf"^{name}(?:{{.*}})? (\S+)$", self.get("/metrics")[1], re.MULTILINE)
        return float(match[1]) if match else None


class Cluster:
    """The members of a cluster. A test that changes the membership updates `nodes`."""

    def __init__(self):
        self.nodes = []
        self.arguments = ()
        # These options are passed to `redis.Connection`. Add `ssl=True` to connect with TLS.
        self.client_options = {}

    def __getitem__(self, id):
        return next(node for node in self.nodes if node.id == id)

    def __iter__(self):
        return iter(self.nodes)

    @property
    def running(self):
        return [node for node in self.nodes if node.process]

    def create_nodes(self, size):
        return [Node(self, id) for id in range(1, size + 1)]

    def start(self, *arguments, size=3):
        """Starts `size` nodes with extra `serve` arguments, and waits until all are ready."""
        self.arguments = arguments
        self.nodes = self.create_nodes(size)
        for node in self.nodes:
            node.start()
        self.wait_until_ready()
        return self

    def wait_until(self, condition, description):
        """Like `process.wait_until`, but fails as soon as a running node exits."""
        __tracebackhide__ = True

        def check():
            for node in self.running:
                assert not node.has_exited(), f"{node} exited with {node.process.returncode}"
            return condition()

        return wait_until(check, description)

    def wait_until_ready(self):
        """Waits until all nodes are ready and know a leader. Readiness outlasts an election."""

        def is_serving(node):
            status, body = node.get("/status")
            return status == 200 and (page := json.loads(body))["isReady"] and page["leader"]

        self.wait_until(lambda: all(map(is_serving, self.running)), "all nodes are ready")

    def current_leader(self):
        """The running node that is leader in the highest term, or None."""
        statuses = ((node, node.status()) for node in self.running)
        terms = {node: s["term"] for node, s in statuses if s.get("role") == "leader"}
        return max(terms, key=terms.get, default=None)

    def leader(self):
        return self.wait_until(self.current_leader, "a leader is elected")

    def follower(self):
        leader = self.leader()
        return next(node for node in self.running if node is not leader)

    def retry_on_election(self, action):
        """Runs `action`, and retries it at most twice if it fails while the leader changes.

        A busy host can cause an election at any time, and requests in flight may then fail.
        """

        def leader_changes():
            self.wait_until_ready()
            return [node.metric("raftlog_leader_changes_total") for node in self.running]

        for _ in range(2):
            before = leader_changes()
            try:
                return action()
            except (AssertionError, redis.RedisError):
                if leader_changes() == before:
                    raise
        return action()

    def wait_for_writes(self, count=20):
        """Waits until `count` entries beyond the leader's current last entry are committed."""

        def commit_index():
            return max(node.status().get("commit", 0) for node in self.running)

        target = self.leader().status()["last"] + count
        self.wait_until(lambda: commit_index() >= target, f"entry {target} is committed")

    def wait_until_logs_match(self):
        try:
            self.wait_until(lambda: self.log_difference() is None, "the logs match")
        except pytest.fail.Exception:
            print(self.log_difference())
            raise

    def converge(self):
        """Waits until all running nodes have applied the same index, and returns it."""

        def common_index():
            statuses = [node.status() for node in self.running]
            indices = {status.get("applied") for status in statuses}
            # Restarted nodes can agree on a snapshot's index before they have replayed the log.
            indices |= {status["durable"] for status in statuses if status.get("role") == "leader"}
            return indices if len(indices) == 1 and None not in indices else None

        return self.wait_until(common_index, "all nodes have applied the same index").pop()

    def log_difference(self, through=1, is_expected=lambda difference: False):
        """Compares the log of the first node with the log of every other node.

        Returns the result of the first `walinspect diff` that fails or ends before index `through`.
        Returns None if all logs match and reach that index.
        """
        first, *others = self.nodes
        for other in others:
            diff = walinspect("diff", "--json", first.log, other.log, status=None)
            expected = sum(is_expected(r) for r in diff.records if r["type"] == "difference")
            summary = diff.records[-1] if diff.records else {}
            matches = diff.status == Exit.OK or 0 < expected == summary.get("differences")
            if not matches or (summary.get("lastIndex") or 0) < through:
                return diff
        return None

    def stop(self):
        """Shuts down the running nodes once they converge, and returns their applied index."""
        applied = self.converge()
        for node in self.running:
            node.process.terminate()
        for node in self.running:
            assert node.wait() == Exit.OK, f"{node} did not shut down cleanly"
        return applied

    def stop_and_verify(self):
        """Shuts down, then checks that all logs are intact, complete and equal."""
        applied = self.stop()
        for node in self.nodes:
            node.log.verify()

        def is_replaced_noop(difference):
            """A node that is elected during the shutdown may exit before its no-op commits."""
            a, b = (difference.get(side) or {} for side in "ab")
            are_noops = a.get("kind") == b.get("kind") == "noop"
            return are_noops and a["term"] != b["term"] and difference["index"] > applied

        assert self.log_difference(applied, is_replaced_noop) is None


class Workload:
    """Clients that write and read continuously, and record a history (`raftlog-sim workload`)."""

    def __init__(self, name, nodes, *arguments):
        self._output = Path(f"workload-{name}.out").absolute()
        command = ["raftlog-sim", "workload", "--at", client_addresses(nodes), "--name", name]
        command += arguments
        self._process = spawn(*command, stdout=self._output, stderr=self._output)
        wait_until(self._output.read_text, "the workload starts")

    def abandon(self, seconds):
        """Gives the clients some time to stop and to save their history, without checking it."""
        self._process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(seconds)

    def stop_and_verify(self):
        """Checks the history and returns the longest time without any reply, in milliseconds.

        The history must be linearizable, and every node must hold each acknowledged entry once.
        """
        self._process.terminate()
        assert self._process.wait(TIMEOUT) == Exit.OK, self._output.read_text()
        return int(re.search(r"up to (\d+) ms", self._output.read_text())[1])
