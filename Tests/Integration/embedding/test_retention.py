"""A plain replicated log receives ten times as much data as it retains."""

import contextlib
import os
import shutil
import threading
from dataclasses import dataclass

import pytest

from harness.embedded import add_node, leader_of, start_cluster
from harness.process import TIMEOUT, process_status

MB, GB = 10**6, 10**9
ENTRY_BYTES = 16 << 10
MEMORY_BYTES_MAX = 64 * MB


@dataclass
class Size:
    retained: int
    disk_max: int
    arguments: tuple = ()


FULL = Size(retained=1 * GB, disk_max=1400 * MB)
# The allowance for preallocation and for the delay of a trim does not shrink with the retention.
SMALL = Size(retained=32 * MB, disk_max=96 * MB, arguments=("--segment-bytes", 2 << 20))


def allocated_bytes(directory):
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(os.path.join(parent, name)).st_blocks * 512
    return total


@contextlib.contextmanager
def sampling_disk_usage(scratch):
    """Yields a dictionary with the peak size of each data directory so far."""
    peaks, done = {}, threading.Event()

    def sample():
        while not done.wait(0.02):
            for directory in scratch.glob("data-*"):
                peaks[directory] = max(peaks.get(directory, 0), allocated_bytes(directory))

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield peaks
    finally:
        done.set()
        thread.join()


def retained_entries(node):
    """Makes a node check its own copy of each retained entry, and returns their numbers."""
    reply = node.ask("verify", timeout=5 * TIMEOUT)
    assert reply and not reply.startswith("error"), f"{node}: {reply}"
    return range(*map(int, reply.split()))


@pytest.mark.linux
@pytest.mark.slow
def test_resources_stay_bounded_and_new_nodes_hold_the_retained_range(
    retention_node, scratch, scale
):
    size = scale(SMALL, extended=FULL)
    count = -(-10 * size.retained // ENTRY_BYTES)
    usage = {}

    def retire(node):
        memory = int(process_status(node.process.pid)["VmHWM"].split()[0]) << 10
        usage[node] = memory, disk[node.directory]
        print(f"{node}: peak memory {memory / MB:.1f} MB, disk {disk[node.directory] / MB:.1f} MB")
        node.kill()

    with sampling_disk_usage(scratch) as disk:
        nodes = start_cluster(retention_node, *size.arguments)
        leader = leader_of(nodes)
        assert leader.ask(f"retain {size.retained}") == "done"
        assert leader.ask(f"fill {count}", timeout=30 * TIMEOUT) == "done"

        for id in (4, 5, 6):
            old = nodes[0]
            nodes = [*nodes[1:], add_node(nodes, id, *size.arguments, replacing=old)]
            retire(old)
            shutil.rmtree(old.directory)

        ranges = [retained_entries(node) for node in nodes]
        for node in nodes:
            retire(node)

    assert ranges[0] == ranges[1] == ranges[2]
    assert ranges[0].stop == count
    # The limit applies to the files, which also contain headers and padding.
    assert 0.95 * size.retained <= len(ranges[0]) * ENTRY_BYTES <= size.disk_max
    for node, (memory_bytes, disk_bytes) in usage.items():
        assert memory_bytes < MEMORY_BYTES_MAX, node
        assert 0.95 * size.retained <= disk_bytes < size.disk_max, node
