"""The faults of the `network` fixture take effect. Otherwise the tests that use it prove nothing."""

import shutil
import socket
import time

from harness.network import CLONE_NEWNET
from harness.privileges import system_call
from harness.process import TIMEOUT, process_status, run


def udp_socket(node):
    with open("/proc/thread-self/ns/net") as original:
        system_call("setns", node.namespace, CLONE_NEWNET)
        result = socket.socket(type=socket.SOCK_DGRAM)
        system_call("setns", original.fileno(), CLONE_NEWNET)
    result.bind((node.host, 0))
    result.settimeout(TIMEOUT)
    return result


def test_links_delay_limit_and_drop_packets_in_one_direction(network):
    def seconds_to_send(source, target, data):
        start = time.monotonic()
        source.sendto(data, target.getsockname())
        assert target.recv(9000) == data
        return time.monotonic() - start

    one, two = network.create(size=2)
    with udp_socket(one) as a, udp_socket(two) as b:
        network.shape([one], [two], is_cut=True)
        a.sendto(b"lost", b.getsockname())
        seconds_to_send(b, a, b"the other direction works")
        network.heal()
        network.shape([one], [two], delay=0.1)
        assert seconds_to_send(a, b, b"late") >= 0.1
        network.shape([two], [one], bytes_per_second=50_000)
        assert seconds_to_send(b, a, bytes(5000)) >= 0.1


def test_unprivileged_nodes_have_their_own_limits_files_and_disks(network):
    node = network.create(volume_bytes=256 << 20, memory_bytes=1 << 30)[1]
    node.write_etc("hosts", "192.0.2.9 private.test\n")
    assert "192.0.2.9" in run("getent", "hosts", "private.test", preexec_fn=node.enter).stdout
    assert run("sh", "-c", "ulimit -d", preexec_fn=node.enter).lines == [str(1 << 20)]
    assert shutil.disk_usage(node.volume).total == 256 << 20

    for node in network.start():
        status = process_status(node.process.pid)
        assert "0" not in status["Uid"].split() and int(status["CapPrm"], 16) == 0
    for node in network:
        node.disk.delay(0.1)
    start = time.monotonic()
    network.wait_until(lambda: node.try_call("SET", "key", 1), "a write succeeds")
    assert time.monotonic() - start >= 0.1
