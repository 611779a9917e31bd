"""Interrupts `raftlog recover-quorum` and `raftlog restore` while they create a data directory."""

import itertools
import os
import shutil
from pathlib import Path

import pytest

from harness.log import Log
from harness.process import Exit, raftlog, walinspect

TARGET = Path("new")
STAGING = TARGET / "restore.unfinished"


@pytest.fixture
def node(cluster):
    """A stopped node with a snapshot and a later entry."""
    node = cluster.start(size=1)[1]
    node.call("SET", "before", 1)
    node.call("RAFT", "SNAPSHOT")
    node.call("SET", "after", 2)
    node.stop()
    return node


@pytest.fixture(params=["recover-quorum", "restore"])
def command(request, node):
    """The arguments of a command that copies the node's data to `TARGET`."""
    if request.param == "recover-quorum":
        return ["recover-quorum", "--data", node.log, "--into", TARGET]
    raftlog("backup", "--data", node.log, "--to", "archive")
    return ["restore", "--from", "archive", "--data", TARGET, "--address", node.peer_address]


def published():
    return set(os.listdir(TARGET)) - {"LOCK", STAGING.name}


def check_refused(node):
    before = sorted(TARGET.rglob("*"))
    for result in (
        raftlog("serve", "--id", 1, "--data", TARGET, "--peers", node.member, status=Exit.USAGE),
        Log(TARGET).append(["x"], status=Exit.USAGE),
        Log(TARGET).read(status=Exit.USAGE),
        raftlog("backup", "--data", TARGET, "--to", "other", status=Exit.USAGE),
        raftlog("recover-quorum", "--data", TARGET, status=Exit.USAGE),
        walinspect("verify", TARGET, status=Exit.NOT_FOUND),
        walinspect("repair", "--apply", TARGET, status=Exit.NOT_FOUND),
    ):
        assert "did not finish; run" in result.stderr, result
    assert sorted(TARGET.rglob("*")) == before


def test_directory_is_refused_until_the_command_is_repeated(node, command, inject, scale):
    stride = scale(5, extended=1)
    published_counts = set()
    # The first call creates the lock file, before the command has written anything.
    for step in itertools.count(2, stride):
        shutil.rmtree(TARGET, ignore_errors=True)
        # As in a crash, no file is created, renamed or deleted from this step onward.
        fault = inject(TARGET, "*at", "EIO", nth=step, count=0)
        result = raftlog(*command, env=fault.env, status=None)
        assert result.status == (Exit.IO_ERROR if fault.hits else Exit.OK), result
        if not fault.hits:
            break
        published_counts.add(len(published()))
        check_refused(node)
        raftlog(*command)
        Log(TARGET).verify()
    assert 0 in published_counts and len(published_counts) > len(published()) // stride

    node.log = Log(TARGET)
    node.start()
    node.cluster.wait_until_ready()
    assert [node.call("GET", key) for key in ("before", "after")] == ["1", "2"]


def test_data_directory_is_synced_after_each_phase(command, inject):
    def state_at_sync(number):
        shutil.rmtree(TARGET, ignore_errors=True)
        fault = inject(TARGET, "fsync", "EIO", nth=number, files=".")
        raftlog(*command, env=fault.env, status=Exit.IO_ERROR)
        return os.listdir(STAGING) if STAGING.exists() else None, bool(published())

    marked, moved, committed = ([], False), ([], True), (None, True)
    assert [state_at_sync(number) for number in (1, 2, 3)] == [marked, moved, committed]


def test_full_disk_has_its_own_exit_status(command, inject):
    for step in itertools.count(1, 3):
        shutil.rmtree(TARGET, ignore_errors=True)
        fault = inject(TARGET, "pwrite", "ENOSPC", nth=step, count=0)
        result = raftlog(*command, env=fault.env, status=None)
        if result.status == Exit.OK:
            break
        assert result.status == Exit.NO_SPACE, result
    assert step > 1


def test_restore_does_not_write_into_its_archive(node):
    raftlog("backup", "--data", node.log, "--to", "archive")
    raftlog("restore", "--from", "archive", "--data", "archive/new", status=Exit.USAGE)
    assert not Path("archive/new").exists()
