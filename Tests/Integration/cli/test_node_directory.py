"""`raftlog serve` starts only on a data directory that is safe for that node to use."""

import re
from pathlib import Path
from subprocess import PIPE

import pytest

from harness.cluster import HOST, free_port
from harness.output import has_line
from harness.process import TIMEOUT, Exit, run, spawn, wait_until


@pytest.fixture
def serve(log):
    """Returns a function that builds the command to serve `log` as a single-node cluster."""
    address = f"{HOST}:{free_port()}"
    return lambda id=1: ["raftlog", "serve", "--id", id, "--data", log, f"--peers={id}={address}"]


def start(command, *lines):
    """Starts a node and waits until it has committed the lines."""
    acks = Path("acks")
    acks.unlink(missing_ok=True)
    node = spawn(*command, "--stdin", stdin=PIPE, stdout=acks, stderr="node.stderr", text=True)
    print(*lines, sep="\n", file=node.stdin, flush=True)

    def is_committed():
        assert node.poll() is None
        return acks.read_text().count("\n") >= len(lines)

    wait_until(is_committed, "the lines are committed")
    return node


def stop(node):
    node.terminate()
    assert node.wait(TIMEOUT) == Exit.OK


def test_node_acknowledges_lines_and_leaves_a_clean_log(serve, log):
    stop(start(serve(), "a", "b"))
    assert re.fullmatch(r"(\d+-\d+\n){2}", Path("acks").read_text())
    log.verify()


def test_running_node_locks_its_directory(serve):
    node = start(serve(), "a")
    assert "locked" in run(*serve(), status=Exit.LOCKED).stderr
    stop(node)


def test_serve_rejects_a_standalone_log(serve, log):
    log.append(["a"])
    assert "standalone log" in run(*serve(), status=Exit.INCOMPATIBLE).stderr


def test_append_rejects_the_directory_of_a_node(serve, log):
    stop(start(serve(), "a"))
    assert " node" in log.append([], status=Exit.INCOMPATIBLE).stderr


def test_serve_rejects_the_directory_of_another_node(serve):
    stop(start(serve(), "a"))
    assert "node 1" in run(*serve(id=2), status=Exit.USAGE).stderr


def test_serve_rejects_stale_vote_files(serve, log):
    """The exit status tells a supervisor not to restart a node that has lost a vote."""
    stop(start(serve(), "a", "b"))
    votes = {file: file.read_bytes() for file in log.path.glob("vote-*")}
    stop(start(serve(), "c"))
    for file, content in votes.items():
        file.write_bytes(content)
    assert has_line(run(*serve(), status=Exit.CORRUPT).stderr, "[Rr]eplace")
