"""Runs rounds of faults on a `NetworkCluster` under load, and checks the outcome of each."""

import collections
import contextlib
import shutil
import tempfile
import time
from pathlib import Path

from .cluster import Workload
from .process import run

# A reply can take several syncs of two seconds each, and an election.
REPLY_SECONDS = 15


class Soak:
    """Applies faults, and fails unless the cluster stays correct and recovers by itself.

    A fault is a generator function that takes this object. It starts the fault, yields, and ends
    the fault. It may yield a command that some node must serve while there is no other fault.

    Each round has its own keys and history, because the checker's cost grows faster than the length
    of a history. `finish` checks that the keys of all rounds kept their values.
    """

    def __init__(self, cluster, rng, show=print):
        self.cluster, self.rng, self._show = cluster, rng, show
        self._start = time.monotonic()
        self._workload = None
        self._final_states = {}
        self._recoveries = collections.defaultdict(list)
        self._overlaps = self._operations = 0
        cluster.client_options["socket_timeout"] = REPLY_SECONDS

    @property
    def seconds(self):
        return time.monotonic() - self._start

    def note(self, text):
        minutes, seconds = divmod(int(self.seconds), 60)
        self._show(f"{minutes:3}:{seconds:02} {text}")
        with open("soak.log", "a") as file:
            print(time.strftime("%FT%TZ", time.gmtime()), text, file=file)

    def sleep(self, seconds):
        """Lets time pass, but fails as soon as a node exits."""
        end = time.monotonic() + seconds
        self.cluster.wait_until(lambda: time.monotonic() >= end, "the time has passed")

    def wait_until_served(self, *command, nodes=None):
        """Repeats a command until one of the nodes executes it, and returns the reply."""

        def attempt():
            replies = (node.try_call(*command) for node in nodes or self.cluster.running)
            return next(([reply] for reply in replies if reply is not None), None)

        return self.cluster.wait_until(attempt, f"{nodes or 'a node'} serves {command}")[0]

    def wait_for_service(self):
        for node in self.cluster:
            self.wait_until_served("SET", "probe", node.id, nodes=[node])
        self.cluster.wait_until_ready()

    def run_round(self, faults, seconds):
        """Starts the faults in order, keeps them for `seconds`, and ends them in reverse order."""
        name = f"round{len(self._final_states) + 1}"
        self.note(f"{name}: {' + '.join(fault.__name__ for fault in faults)}")
        options = ["--clients", 6, "--pause", "40ms", "--timeout", f"{REPLY_SECONDS}s"]
        options += ["--tls-ca", self.cluster.authority.certificate, "--history", f"{name}.history"]
        self._workload = Workload(name, self.cluster, *options)
        self.cluster.wait_for_writes()

        generators = [fault(self) for fault in faults]
        commands = [next(generator) for generator in generators]
        self.sleep(seconds)
        if len(faults) == 1 and commands[0]:
            self.wait_until_served(*commands[0])
        self.note("  ending the faults")
        end = time.monotonic()
        for generator in reversed(generators):
            next(generator, None)
        self.wait_for_service()
        recovery = time.monotonic() - end

        self.cluster.wait_for_writes()
        outage = self._workload.stop_and_verify()
        self._final_states[name] = self._read_state(name, self.cluster[1])
        assert any(self._final_states[name]), "the workload uses other keys than this test reads"
        self._operations += len(Path(f"{name}.history").read_text().splitlines())
        self._overlaps += len(faults) > 1
        for fault in faults:
            self._recoveries[fault.__name__].append(recovery)
        self.note(f"  recovered in {recovery:.1f} s; longest wait for any reply {outage} ms")

    def finish(self):
        """Checks that later faults changed no earlier round's keys, and stops the cluster."""
        for node in self.cluster:
            for name, state in self._final_states.items():
                assert self._read_state(name, node) == state, f"{name} changed on {node}"
        self.cluster.stop_and_verify()

    def _read_state(self, name, node):
        values = self.wait_until_served("MGET", *(f"{name}:{k}" for k in range(5)), nodes=[node])
        return [*values, self.wait_until_served("XRANGE", f"{name}:all", "-", "+", nodes=[node])]

    def summary(self):
        lines = [f"{'fault':28}{'count':>6}{'worst recovery':>16}"]
        for name, times in sorted(self._recoveries.items()):
            lines.append(f"{name:28}{len(times):6}{max(times):14.1f} s")
        lines.append(
            f"{len(self._final_states)} rounds ({self._overlaps} with overlapping faults) and "
            f"{self._operations} operations verified in {self.seconds / 60:.1f} minutes"
        )
        return "\n".join(lines)

    @contextlib.contextmanager
    def keeping_evidence(self, parent):
        """Shows the summary. After a failure, copies logs and histories to a new directory."""
        try:
            yield
        except BaseException:
            directory = tempfile.mkdtemp(prefix="raftlog-soak-", dir=parent)
            self.note(f"FAILED; the logs and histories are in {directory}")
            try:
                self._record_state()
            finally:
                for pattern in ("soak.log", "*.stderr", "*.state", "*.history", "workload-*.out"):
                    for file in Path().glob(pattern):
                        shutil.copy(file, directory)
            raise
        finally:
            self._show(self.summary())

    def _record_state(self):
        for node in self.cluster.running:
            if node.has_exited():
                self.note(f"{node} exited with {node.process.returncode}")
            with open(f"node-{node.id}.state", "w") as file, contextlib.suppress(OSError):
                print(shutil.disk_usage(node.volume), file=file)
                print(run("ls", "-lsR", node.volume, status=None).stdout, file=file)
                print(node.status(), node.get("/readyz"), node.get("/metrics")[1], file=file)
        if self._workload:
            self._workload.abandon(REPLY_SECONDS + 5)
