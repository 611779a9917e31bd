"""A node logs recovery findings and the I/O errors that it tolerates."""

from harness.cluster import Node
from harness.faults import overwrite


def logged(node, *parts):
    """The log lines of `node` that contain all of `parts`."""
    return [line for line in node.stderr.splitlines() if all(part in line for part in parts)]


def test_node_logs_recovery_finding(cluster):
    node = cluster.start(size=1)[1]
    assert node.call("SET", "key", "value") == "OK"
    node.stop()
    overwrite(node.log.path / "vote-0", 0, b"garbage")

    node.start()
    cluster.wait_until_ready()
    assert node.call("GET", "key") == "value"
    cluster.stop_and_verify()
    assert len(logged(node, " notice ", "recovery finding", "file=vote-0", "verdict=K")) == 1


def test_joining_node_logs_recovery_finding(cluster):
    member = cluster.start(size=1)[1]
    node = Node(cluster, 2)
    node.start("--join", member.peer_address, peers=[node])
    cluster.wait_until(
        lambda: logged(node, " info ", "recovery finding", "verdict=V"),
        f"{node} logs that its directory is uninitialized",
    )


def test_node_logs_background_io_error_and_keeps_serving(cluster):
    node = cluster.start(size=1)[1]
    node.stop()
    # The node cannot create its reserve file while a directory has that name.
    reserve = node.log.path / "reserve"
    reserve.unlink(missing_ok=True)
    reserve.mkdir()

    node.start()
    cluster.wait_until_ready()
    assert node.call("SET", "key", "value") == "OK"
    cluster.wait_until(
        lambda: logged(node, " warning ", "background file operation failed", f"path={reserve}"),
        f"{node} logs the error",
    )
    assert node.call("INCR", "counter") == 1
    cluster.stop()
