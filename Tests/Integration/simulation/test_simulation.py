"""Runs the deterministic simulators with seeds starting at `--seed`, and checks the cost budget."""

import platform
import re
import shutil

import pytest

from harness.process import LOW_PRIORITY, LOW_PRIORITY_TIMEOUT, REPOSITORY, run
from harness.toolchain import copy_built

# The Swift tests include short runs of each simulator.
pytestmark = [pytest.mark.slow, pytest.mark.background]


def compute(*command):
    return run(*LOW_PRIORITY, *command, timeout=LOW_PRIORITY_TIMEOUT)


def simulate(*arguments):
    return compute("raftlog-sim", *arguments)


@pytest.fixture
def seeds(seed):
    return lambda count: f"--seeds={seed}-{seed + count - 1}"


def test_raft_cores(seeds):
    simulate("cores", seeds(2000))


def test_clusters(seeds):
    simulate("cluster", seeds(300))
    # A full follower holds an acknowledgement for entries that a later leader replaces.
    simulate("cluster", "--seed=97548502")
    # Every peer has compacted the start of a lost segment, and no leader can send a snapshot.
    simulate("cluster", "--seed=173000203")
    # The only voter that may campaign has lost its configuration, and hears from no peer.
    simulate("cluster", "--seed=174002576")
    # A restarted leader with the shorter log sends pre-votes faster than its follower times out.
    simulate("cluster", "--seed=834090993")
    # A node loses both manifests, and then restarts after a failed sync.
    simulate("cluster", "--seed=198257863")


@pytest.mark.extended
@pytest.mark.long
def test_clusters_reach_every_coverage_point(seeds, scale):
    simulate("cluster", seeds(scale(2500, extended=5000)), "--require-coverage")


def test_runtime(seeds, scale):
    # Few seeds close a busy connection in an outage, and 300 consecutive ones can all miss that.
    simulate("runtime", seeds(scale(900, extended=5000)), "--require-coverage")
    # The first leader is never connected to its whole quorum before the election.
    simulate("runtime", "--seed=589178192")
    # The headroom is created on a nearly full disk, which later fills up again.
    simulate("runtime", "--seed=401127906")
    # A failed snapshot releases the headroom, and older measurements still show free space.
    simulate("runtime", "--seed=202010043")


def test_runtime_on_small_disks(seed, scale):
    quarter = f"{seed % 4 * 50 + 1}-{seed % 4 * 50 + 50}"
    simulate("runtime", "--seeds", scale(quarter, extended="1-200"), "--small-disks")
    # A joining node fills its disk, and the next leader has compacted the initial configuration.
    simulate("runtime", "--seed=97000072", "--small-disks")
    # A snapshot becomes due while segments that the node has merely kept take its space.
    simulate("runtime", "--seed=125000189", "--small-disks")
    # A leader first finds itself full when it fixes the overdraft for a lowered quota.
    simulate("runtime", "--seed=127052374", "--small-disks")
    # A received segment takes the space of a follower's snapshot.
    simulate("runtime", "--seed=127052998", "--small-disks")
    # While snapshots fail, a new leader lends the cleaner's room to useless deletions.
    simulate("runtime", "--seed=128000346", "--small-disks")
    # The archive's entries and a follower's snapshot each fit on the leader, but not together.
    simulate("runtime", "--seed=141002717", "--small-disks")
    simulate("runtime", "--seed=141003025", "--small-disks")
    # A comparison includes a follower that has no room for the leader's snapshot.
    simulate("runtime", "--seed=141002700", "--small-disks")
    # The quorum needs a follower that has no room for an outdated snapshot.
    simulate("runtime", "--seed=160000177", "--small-disks")
    # A deletion was rejected while the quorum had to count on a smaller member.
    simulate("runtime", "--seed=163009795", "--small-disks")
    # Padding fills only the joining node, so its promotion waits for a deletion.
    simulate("runtime", "--seed=165001423", "--small-disks")
    # Clients fill the disk while the lane that measures it is stalled from the start.
    simulate("runtime", "--seed=168002568", "--small-disks")
    # A follower's released records leave no room for the leader's snapshot.
    simulate("runtime", "--seed=13", "--clients=streams", "--small-disks")
    # The cleaner runs for lagging members, and sync markers make the others' records grow.
    simulate("runtime", "--seed=170006073", "--small-disks")
    # A follower crashes before its commit hint covers the segments that it has just received.
    simulate("runtime", "--seed=71", "--clients=streams", "--small-disks")


def test_backups(seeds):
    simulate("backups", seeds(300), "--require-coverage")


def test_groups(seeds):
    simulate("groups", seeds(200), "--require-coverage")
    # An archive's first base arrives after a newer one.
    simulate("groups", "--seed=702276844")


@pytest.mark.parametrize("simulator", ["runtime", "groups"])
def test_simulation_is_reproducible_across_processes(seeds, simulator):
    def trace_hash(threads):
        report = simulate(simulator, seeds(40), "--threads", threads).stdout
        return next(line for line in report.splitlines() if line.startswith("trace hash"))

    assert trace_hash(1) == trace_hash(2)


def test_storage_recovers_from_crash_states(seeds, scale):
    states = scale(50_000, extended=1_000_000)
    simulate("storage", seeds(9_000_000), "--sequences=1", "--states", states, "--at-least", states)


@pytest.mark.extended
def test_storage_recovers_from_sequences_of_three_operations(seed):
    part = f"{seed // 24 % 24 + 1}/24"
    simulate("storage", "--exhaustive", "--part", part, "--seed", seed, "--at-least=10000")


@pytest.mark.extended
def test_storage_survives_failing_calls(seeds):
    simulate("storage", "--faults", seeds(5), "--sequences=1")


@pytest.mark.extended
@pytest.mark.long
@pytest.mark.parametrize(
    "search",
    ["flips", "sectors", "repairs", "cluster", "storage --sequences=1"],
    ids=lambda search: search.split()[0],
)
def test_readers_agree_on_every_damaged_directory(seeds, monkeypatch, search):
    monkeypatch.setenv("RAFTLOG_READERS_EVERY", "1")
    simulate(*search.split(), seeds(200 if search == "cluster" else 1))


@pytest.mark.extended
@pytest.mark.linux
@pytest.mark.long
def test_readers_agree_after_every_pair_of_faults(monkeypatch):
    monkeypatch.setenv("RAFTLOG_READERS_EVERY", "1")
    tests = copy_built("release/raftlogPackageTests.xctest")
    selection = ["--testing-library", "swift-testing", "--filter", "ReaderComparisonTests"]
    result = compute(tests, *selection)
    assert re.search(r"Test run with [1-9]\d* tests .*passed", result.stdout + result.stderr)


@pytest.mark.extended
@pytest.mark.linux
@pytest.mark.needs("valgrind")
@pytest.mark.skipif(platform.machine() != "x86_64", reason="the budget counts x86-64 instructions")
@pytest.mark.long
def test_cost_per_entry_is_within_budget():
    budget = shutil.copy(REPOSITORY / "Tests/Benchmarks/cost.budget", ".")
    compute("logbench", "cost", "--budget", budget, "--data", "cost")
