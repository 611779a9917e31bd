"""Runs the programs and the tests of Docs/Examples."""

import re
import shutil
import time
from pathlib import Path

import pytest

from harness.embedded import EmbeddedNode, add_node, leader_of, start_cluster
from harness.process import LOW_PRIORITY, REPOSITORY, TIMEOUT, run, spawn, wait_until
from harness.toolchain import run_tool

# Building the examples takes a minute. The default tier runs the programs of the README instead.
pytestmark = pytest.mark.slow


def consumed(node, count):
    """Waits until a `Feed` has printed `count` entries, and returns the text of all of them."""
    wait_until(lambda: len(node.notifications) >= count, f"{node} has printed {count} entries")
    return [re.sub(r"^entry \d+: ", "", line) for line in node.notifications]


def check_ledger(directory):
    ledger = [directory / "Ledger", "--snapshot-entries", 2]
    for balance in range(10, 60, 10):
        assert run(*ledger, "anna", 10).lines == [f"anna {balance}"]
    assert "insufficient funds" in run(*ledger, "anna", 51, "--withdraw", status=64).stderr
    assert run(*ledger, "anna", 3, "--withdraw").lines == ["anna 47"]
    assert "snapshot-6-0" in run("walinspect", "snapshots", "ledger").stdout


def check_feed(directory):
    node = EmbeddedNode(directory / "Feed")
    for count in (1, 2, 3):
        node.start().send(f"line {count}")
        consumed(node, count)
        node.stop()
    assert consumed(node, 3) == ["line 1", "line 2", "line 3"]


def check_job_queue(directory):
    node = EmbeddedNode(directory / "JobQueue", id=2).start()
    assert node.ask("add a send mail") == "added job 1"
    wait_until(lambda: node.ask("count") == "waiting jobs: 0", "the job is finished")
    node.kill()
    assert node.start().ask("add a send mail") == "added job 1"
    assert node.ask("add b print") == "added job 2"
    wait_until(lambda: node.ask("count") == "waiting jobs: 0", "the job is finished")
    node.stop()
    assert node.notifications == [
        "running job 1 in term 2: send mail",
        "running job 2 in term 3: print",
    ]


CHECKS = [check_ledger, check_feed, check_job_queue]


@pytest.mark.parametrize("check", CHECKS, ids=["ledger", "feed", "job-queue"])
def test_program_keeps_its_state_across_runs(examples, check):
    check(examples)


@pytest.mark.linux
def test_package_passes_its_tests(examples):
    tests = run(examples / "ExamplesPackageTests.xctest", "--testing-library", "swift-testing")
    assert re.search(r"Test run with [1-9]\d* tests .*passed", tests.stdout + tests.stderr)


def test_each_source_file_imports_at_most_one_raftlog_module():
    modules = {path.name for path in REPOSITORY.glob("Sources/*/*")}
    for path in REPOSITORY.glob("Docs/Examples/*/*/*.swift"):
        imported = set(re.findall(r"(?m)^import (\w+)", path.read_text("utf-8")))
        assert len(imported & modules) <= 1, path


def test_server_refuses_a_feed_that_was_restored_without_entries(examples):
    node = EmbeddedNode(examples / "Feed").start()
    node.send("a")
    consumed(node, 1)
    node.stop()
    log = node.directory / "log"
    run("raftlog", "backup", "--data", log, "--to", "archive")
    shutil.rmtree(log)
    (node.directory / "cursor").unlink()
    run("raftlog", "restore", "--from", "archive", "--data", log, "--to-index", 0)
    node.start().send("b")
    assert consumed(node, 2) == ["a", "b"]
    node.stop()
    server = spawn("raftlog", "serve", "--data", log, stderr="server.stderr")
    assert server.wait(TIMEOUT) != 0
    assert "written by a ReplicatedLog" in Path("server.stderr").read_text()
    node.start().send("c")
    assert consumed(node, 3) == ["a", "b", "c"]


def test_feed_consumer_resumes_in_a_cluster_and_a_new_node_receives_all_entries(examples):
    first, second, third = start_cluster(examples / "Feed")
    first.send("a")
    assert [consumed(node, 1) for node in (first, second, third)] == [["a"]] * 3
    third.stop()
    leader_of([first, second])
    second.send("b")
    assert consumed(first, 2) == ["a", "b"]
    assert consumed(third.start(), 2) == ["a", "b"]

    fourth = add_node([first, second, third], 4, replacing=first)
    # The example ends with an error once the node learns of its removal.
    assert first.process.wait(TIMEOUT) != 0
    assert "Error: this node was removed" in first.directory.with_name("node-1.stderr").read_text()
    fourth.send("c")
    assert consumed(fourth, 3) == ["a", "b", "c"]


def test_feed_consumer_reports_entries_that_were_trimmed_before_it_read_them(examples):
    node = EmbeddedNode(examples / "Feed").start("--retain-seconds", 1)
    node.send("old")
    consumed(node, 1)
    # The log has a no-op entry, the policy and the line. An early trim may remove only the first.
    time.sleep(3)
    wait_until(lambda: node.status().last >= 4, "the entry has expired")
    node.stop()

    (node.directory / "cursor").write_text("0")
    node.start("--retain-seconds", 3600)
    assert consumed(node, 2) == ["old", "skipped entries that are no longer retained"]
    node.send("new")
    assert consumed(node, 3)[2] == "new"


def test_job_queue_grows_from_one_node_without_a_port(examples):
    first = EmbeddedNode(examples / "JobQueue").start("--snapshot-entries", 5)
    for number in range(1, 21):
        assert first.ask(f"add {number} task") == f"added job {number}"
    first.stop()

    nodes = [first.start("--members", first.member)]
    for id in (2, 3):
        nodes.append(add_node(nodes, id))
    first.stop()
    for node in nodes[1:]:
        assert node.ask("add 7 task") == "added job 7"
        assert node.ask("add 21 task") == "added job 21"


def test_job_queue_reports_why_its_node_failed(examples):
    node = EmbeddedNode(examples / "JobQueue").start()
    assert node.ask("add a task") == "added job 1"
    node.stop()
    shutil.rmtree(node.directory / "log")
    assert "belongs to cluster" in run(node.program, "--data", node.directory, status=1).stderr


@pytest.mark.extended
@pytest.mark.long
@pytest.mark.background
def test_examples_run_in_a_package_that_depends_on_a_tagged_clone(scratch):
    """SwiftPM rejects unsafe flags in a versioned dependency, but not in a path dependency."""
    work = REPOSITORY / ".build/tagged"
    clone, package = work / "raftlog", work / "Examples"
    run_tool("rm", "-rf", work)
    try:
        run_tool("git", "clone", "--quiet", "--no-tags", ".", clone)
        run_tool("git", "-C", clone, "tag", "1.0.0")
        run_tool("cp", "-R", clone / "Docs/Examples", package)
        manifest = package / "Package.swift"
        local, tagged = 'name: "raftlog", path: "../.."', f'url: "{clone.as_uri()}", from: "1.0.0"'
        assert local in manifest.read_text()
        # Building without TLS and optimization takes a fraction of the time.
        manifest.write_text(manifest.read_text().replace(local, f"{tagged}, traits: []"))
        build = "swift", "build", "--package-path", package, "-debug-info-format", "none"
        run_tool(*LOW_PRIORITY, *build)
        for name in ("Ledger", "Feed", "JobQueue"):
            shutil.copy(package / ".build/debug" / name, scratch)
    finally:
        run_tool("rm", "-rf", work)
    for check in CHECKS:
        check(scratch)
