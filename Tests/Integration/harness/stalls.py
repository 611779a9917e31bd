"""A cluster whose nodes measure how long they are held. stall_meter.c defines the measures."""

import ctypes
import mmap
import os
import shutil
import time
from dataclasses import dataclass
from pathlib import Path

from .cluster import Cluster
from .faults import compile_fault_library, preload
from .process import process_status
from .resp import Connection


class Meter(ctypes.Structure):
    """The memory that a node shares with the test."""

    _fields_ = [
        (name, ctypes.c_int64)
        for name in "loop_ns_max machine_ns_max log_bytes probes loop_thread machine_thread "
        "clock_offset_seconds".split()
    ]


@dataclass
class Measurement:
    """The highest values among the nodes."""

    loop_ms: float
    machine_ms: float
    log_bytes: int
    had_election: bool


class MeteredCluster(Cluster):
    """Three nodes that can save their data directories, and restart from them many times."""

    def __init__(self):
        super().__init__()
        self.nodes = self.create_nodes(3)
        self.meters = {}
        self._library = compile_fault_library(Path.cwd(), "stall_meter")

    def start(self, *arguments):
        for node in self.nodes:
            file = Path(f"meter-{node.id}").absolute()
            file.write_bytes(bytes(Meter()))
            with file.open("r+b") as opened:
                self.meters[node] = Meter.from_buffer(mmap.mmap(opened.fileno(), 0))
            env = {**preload(self._library), "METER_FILE": file, "METER_PORT": node.client_port}
            node.start(*arguments, env=env)
        self.wait_until_ready()
        self.converge()
        for node, meter in self.meters.items():
            meter.machine_thread = self._find_state_machine(node)
        self._settle()

    def _find_state_machine(self, node, reads=200):
        """The state machine's thread is the one that wakes up for each read."""
        before = self._threads(node, wake_ups)
        with Connection(node.client_port) as connection:
            connection.call(b"READONLY")
            for _ in range(reads):
                connection.call(b"EXISTS", b"probe")
        return self._busiest(node, wake_ups, before)[0]

    def _threads(self, node, counter):
        """The value of `counter` for each thread other than the event loop."""
        threads = map(int, os.listdir(f"/proc/{node.process.pid}/task"))
        return {t: counter(t) for t in threads if t != self.meters[node].loop_thread}

    def _busiest(self, node, counter, before):
        """The thread whose counter has grown the most, and that growth."""
        growth = {t: n - before.get(t, 0) for t, n in self._threads(node, counter).items()}
        return max(growth.items(), key=lambda item: item[1])

    def check_meters(self, long_write):
        """Checks that the meters see one long, atomic write on the thread that applies it.

        They would miss it if reads no longer had to wait for the state machine.
        """
        before = {node: self._threads(node, cpu_nanoseconds) for node in self.nodes}
        self.measure(long_write)
        for node, meter in self.meters.items():
            thread, nanoseconds = self._busiest(node, cpu_nanoseconds, before[node])
            assert thread == meter.machine_thread
            assert nanoseconds / 3 < meter.machine_ns_max
            assert meter.loop_ns_max > 0 and meter.log_bytes > 0

    def save(self):
        for node in self.nodes:
            node.call("RAFT", "SNAPSHOT")
        self.stop()
        for node in self.nodes:
            os.rename(str(node.log), f"saved-{node.id}")

    def restore(self, *arguments):
        for node in self.running:
            node.kill()
        for node in self.nodes:
            shutil.rmtree(str(node.log), ignore_errors=True)
            shutil.copytree(f"saved-{node.id}", str(node.log))
        # Dirty pages would delay the syncs of the nodes.
        os.sync()
        self.start(*arguments)

    def shift_clocks(self, seconds):
        for meter in self.meters.values():
            meter.clock_offset_seconds = seconds

    def measure(self, action):
        """Measures from the start of `action` until the nodes have finished what it caused."""
        term = self._term()
        meters = self.meters.values()
        for meter in meters:
            meter.loop_ns_max = meter.machine_ns_max = meter.log_bytes = 0
        action()
        self._settle()
        return Measurement(
            max(meter.loop_ns_max for meter in meters) / 1e6,
            max(meter.machine_ns_max for meter in meters) / 1e6,
            max(meter.log_bytes for meter in meters),
            had_election=self._term() != term,
        )

    def _term(self):
        return self.leader().status()["term"]

    def _settle(self):
        """Waits until the log stops growing, and the meters have recorded all work so far."""

        def is_idle():
            index = self.converge()
            # A timer that works in steps proposes the next one within this time.
            time.sleep(0.05)
            return self.converge() == index

        self.wait_until(is_idle, "the log stops growing")
        # The first reply may be to a read that was executed earlier.
        targets = [(meter, meter.probes + 2) for meter in self.meters.values()]
        self.wait_until(lambda: all(m.probes >= n for m, n in targets), "the nodes serve reads")


def wake_ups(thread):
    return int(process_status(thread)["voluntary_ctxt_switches"])


def cpu_nanoseconds(thread):
    return int(Path(f"/proc/{thread}/schedstat").read_text().split()[0])
