"""Upgrades a cluster under load to a second build, in which `APPEND` is a new command."""

import os

import pytest
import redis

from harness.cluster import Workload
from harness.process import LOW_PRIORITY, REPOSITORY, Exit
from harness.toolchain import copy_built, run_tool

CHANGES = {
    "RESPServer/Keys/KeyspaceMachine.swift": ("supportedVersion = 1", "supportedVersion = 2"),
    "RESPKeyspace/Commands/Command.swift": (
        "case .set, .setIfAbsent, .setMany, .delete, .increment, .append, .clear,",
        "case .append: 2\ncase .set, .setIfAbsent, .setMany, .delete, .increment, .clear,",
    ),
}


@pytest.fixture
def next_release(scratch):
    """The environment in which `raftlog` is the changed build."""
    package = REPOSITORY / ".build/next-release"
    run_tool("mkdir", "-p", package)
    run_tool("rm", "-rf", package / "Sources", package / "Tests")
    run_tool("cp", "-Rp", "Package.swift", "Sources", "Tests", package)
    for name, (old, new) in CHANGES.items():
        file = package / "Sources/Server" / name
        assert file.read_text().count(old) == 1
        file.write_text(file.read_text().replace(old, new))
    options = "--product", "raftlog", "-debug-info-format", "none"
    env = {"RAFTLOG_OMIT": "TLS", "RAFTLOG_WARNINGS_AS_ERRORS": ""}
    run_tool(*LOW_PRIORITY, "swift", "build", "--package-path", package, *options, env=env)
    copy_built("next-release/.build/debug/raftlog")
    return {"PATH": f"{scratch}:{os.environ['PATH']}"}


@pytest.mark.extended
@pytest.mark.long
@pytest.mark.background
def test_new_command_waits_until_all_nodes_are_upgraded(next_release, cluster):
    def restart(node, **options):
        node.stop()
        node.start(**options)
        cluster.wait_until_ready()
        cluster.wait_for_writes()

    workload = Workload("upgrade", cluster.start())
    # Until the last node is upgraded, any other can go back.
    restart(cluster[2], env=next_release)
    restart(cluster[2])
    for node in cluster[1], cluster[2]:
        restart(node, env=next_release)
        assert [node.status()["active_version"] for node in cluster] == [1, 1, 1]
        with pytest.raises(redis.ResponseError, match="version 2"):
            node.call("APPEND", "key", "early")
    restart(cluster[3], env=next_release)
    cluster.wait_until(lambda: all(n.status()["active_version"] == 2 for n in cluster), "version 2")
    assert cluster[1].call("APPEND", "key", "new") == 3
    workload.stop_and_verify()

    cluster[3].stop()
    cluster[3].start()
    assert cluster[3].wait() != Exit.OK and "version 2" in cluster[3].stderr
    cluster[3].start(env=next_release)
    cluster.wait_until(lambda: cluster[3].try_call("GET", "key") == "new", "node 3 has returned")
    cluster.stop_and_verify()
