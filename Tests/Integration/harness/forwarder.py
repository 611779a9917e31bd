"""Carries IP packets between tun devices, with delay, bandwidth limits and partitions.

The kernel's netem queueing discipline would do the same, but not every kernel has it.
"""

import collections
import contextlib
import multiprocessing
import os
import select
import signal
import time
from dataclasses import dataclass, field
from pathlib import Path

# A link with a bandwidth limit drops a packet that would wait longer than this to be sent.
QUEUE_SECONDS = 0.2


@dataclass
class Link:
    """One direction between two hosts. It delivers packets in order."""

    delay: float = 0
    bytes_per_second: float = float("inf")
    is_cut: bool = False
    busy_until: float = 0
    in_flight: collections.deque = field(default_factory=collections.deque)

    def send(self, packet, now):
        if not self.is_cut and self.busy_until <= now + QUEUE_SECONDS:
            self.busy_until = max(self.busy_until, now) + len(packet) / self.bytes_per_second
            self.in_flight.append((self.busy_until + self.delay, packet))


class Forwarder:
    """A child process that forwards packets, so that the test's threads cannot delay them.

    `devices` maps the last byte of each host's IPv4 address to its tun device. If pytest dies
    without calling `close`, the child kills all other processes in `namespaces`, which are file
    descriptors, and calls `clean_up`. The kernel then removes the namespaces and their devices.
    """

    def __init__(self, devices, namespaces, clean_up):
        self._devices, self._namespaces, self._clean_up = devices, namespaces, clean_up
        self._control, child = multiprocessing.Pipe()
        self._process = multiprocessing.get_context("fork").Process(target=self._run, args=[child])
        self._process.start()
        child.close()

    def configure(self, pairs, **settings):
        """Sets fields of `Link` for each `(source, target)`, and waits until they apply."""
        self._control.send((pairs, settings))
        self._control.recv()

    def close(self):
        self._process.kill()
        self._process.join()
        self._control.close()

    def _run(self, control):
        os.setsid()
        self._control.close()
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        with contextlib.suppress(EOFError, ConnectionError):
            self._forward(control)
        namespaces = {f"net:[{os.fstat(namespace).st_ino}]" for namespace in self._namespaces}
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                pid = int(process.name)
                if pid != os.getpid() and os.readlink(process / "ns/net") in namespaces:
                    os.kill(pid, signal.SIGKILL)
        self._clean_up()

    def _forward(self, control):
        links = {(s, t): Link() for s in self._devices for t in self._devices}
        hosts = {device: host for host, device in self._devices.items()}
        poller = select.poll()
        for descriptor in (control.fileno(), *hosts):
            poller.register(descriptor, select.POLLIN)
        while True:
            due = min((x.in_flight[0][0] for x in links.values() if x.in_flight), default=None)
            events = poller.poll(due and max(0, due - time.monotonic()) * 1000)
            now = time.monotonic()
            for descriptor, _ in events:
                if descriptor in hosts:
                    packet = os.read(descriptor, 65536)
                    if packet[0] >> 4 == 4 and (link := links.get((hosts[descriptor], packet[19]))):
                        link.send(packet, now)
                else:
                    pairs, settings = control.recv()
                    for pair in pairs:
                        vars(links[pair]).update(settings)
                    control.send(None)
            for (_, target), link in links.items():
                while link.in_flight and link.in_flight[0][0] <= now:
                    os.write(self._devices[target], link.in_flight.popleft()[1])
