"""Every `logbench` command prints its rows and cleans up. The runs are too short to judge speed."""

import re
import shlex
import shutil
import signal
from pathlib import Path

import pytest

from harness.output import has_line
from harness.process import TIMEOUT, Exit, run, spawn, wait_until
from harness.sample import select

# The default tier does not build logbench.
pytestmark = pytest.mark.slow

FAILURE = 1
CLUSTER = "cluster --seconds 0.2 --rounds 2 --clients 4"
BRIEFLY = "--seconds 0.1 --rounds 1"


def command_line(arguments):
    return ["logbench", *shlex.split(arguments), "--idle-wait", 0, "--data", Path.cwd() / "data"]


def logbench(arguments, status=Exit.OK):
    result = run(*command_line(arguments), status=status)
    assert not Path("data").exists()
    return result


def check_cluster(arguments, is_expected, status=Exit.OK):
    """Runs `logbench cluster` and checks its result.

    A failed run is retried once, because a leader change on a busy host fails pending requests.
    """
    for _ in range(2):
        result = logbench(f"{CLUSTER} {arguments}", status=None)
        if result.status == status and is_expected(result):
            return
    pytest.fail(f"unexpected result: {result}")


@pytest.mark.parametrize(
    "arguments, row",
    [
        ("embedded", "raftlog"),
        ("daemons --pipeline 4", "raftlog"),
        ("daemons --rate 200", "raftlog"),
        ("daemons", "baseline"),
        ("daemons --pipeline 16", "baseline"),
    ],
)
def test_cluster_reports_throughput(arguments, row):
    check_cluster(arguments, lambda result: has_line(result.stdout, f"^{row} +4 +[1-9]"))


def test_cluster_reports_the_ratio_to_the_device_as_json():
    def has_ratio(result):
        return any(row["ratio"] is not None for row in select(result, program="device", clients=4))

    check_cluster("--json", has_ratio)


def test_cluster_reports_an_external_benchmark():
    check_cluster(
        "--compare 'other=echo ops/s=100 p50=5us p99=2ms'",
        lambda result: has_line(result.stdout, "^other +4 +100 .* 5 +2000 "),
    )


@pytest.mark.parametrize(
    "command, message",
    [
        ("echo nothing", "other.*ops/s=.*recs/s=.*nothing"),
        ("./no-such-program", "status 127"),
    ],
)
def test_cluster_fails_if_an_external_benchmark_gives_no_result(command, message):
    check_cluster(
        f"--compare 'other={command}'", lambda result: has_line(result.stderr, message), FAILURE
    )


@pytest.mark.parametrize(
    "arguments, message",
    [
        ("cluster --clients 10000 --bytes 1048576", "at once"),
        ("cluster --clients 0,4", "'0,4'"),
        ("cluster --compare other", "--compare"),
        ("all --quick --only nothing", "--only"),
    ],
)
def test_invalid_arguments_are_rejected(arguments, message):
    assert message in logbench(arguments, Exit.USAGE).stderr


@pytest.mark.needs("pgrep")
def test_sigterm_leaves_no_nodes_or_files(scratch):
    def node_count():
        # Only the nodes have a data directory below that of the benchmark.
        pattern = f"--data .*/{re.escape(scratch.name)}/data/"
        return len(run("pgrep", "-f", "--", pattern, status=(0, 1)).lines)

    process = spawn(*command_line("failover"), stderr="logbench.stderr")
    wait_until(lambda: node_count() == 3 or process.poll() is not None, "three nodes run")
    process.terminate()
    assert process.wait(TIMEOUT) in (-signal.SIGTERM, 128 + signal.SIGTERM)
    assert not Path("data").exists()
    wait_until(lambda: node_count() == 0, "all nodes have exited")


@pytest.mark.parametrize("command, label", [("recover", "killed"), ("catchup", "lagging")])
def test_rejoin_benchmark_reports_a_row(command, label):
    result = logbench(f"{command} --bytes 8388608 --rounds 1")
    assert has_line(result.stdout, f"{label}[a-z, ]* [1-9]")


def test_wal_compares_appends_with_the_device():
    result = logbench(f"wal --only append --scenario ', 16 ' --json {BRIEFLY}")
    for scenario in ("1 KiB, 16 threads", "1 KiB, 16 tasks"):
        [log] = select(result, scenario=scenario, program="raftlog")
        [device] = select(result, scenario=scenario, program="device")
        assert 0 < log["syncs_per_second"] <= log["ops_per_second"]
        ratio = log["ops_per_second"] / device["ops_per_second"]
        assert device["ratio"] == pytest.approx(ratio, abs=0.001)


@pytest.mark.parametrize(
    "arguments, scenarios",
    [
        ("replay --replay-bytes 4000000", ["cold", "warm"]),
        ("open --open-bytes 11000000", ["after close", "after kill"] * 2),
    ],
)
def test_wal_reports_replay_and_open(arguments, scenarios):
    *rows, host = logbench(f"wal --only {arguments} --rounds 1 --json").records
    assert [row["scenario"] for row in rows] == scenarios
    assert rows[-1]["ratio"] > 0
    assert host["part"] == "host"


def test_wal_reports_an_external_benchmark():
    external = "other=echo recs/s=700 p50=5us p99=2ms {dir}/file"
    result = logbench(f"wal --only append --scenario '1 KiB x 1 ' --compare '{external}' {BRIEFLY}")
    assert has_line(result.stdout, "^  other +700 +700-700 +5 +2000 ")


@pytest.mark.linux
@pytest.mark.parametrize(
    "arguments, rows",
    [
        ("large --large-bytes 4000000", 9),
        ("small --small-records 5000", 2),
        ("cleaning --cleaning-bytes 4000000 --retained-bytes 1000000", 3),
    ],
)
def test_streams_compares_measurements_with_their_targets(arguments, rows):
    result = logbench(f"streams --json --only {arguments}")
    targets = [record for record in result.records if "target" in record]
    assert len(targets) == rows
    # A file system in memory reports no bytes written.
    assert all(row["median"] > 0 for row in targets if "written" not in row["target"])


@pytest.mark.needs("redis-cli")
def test_streams_compares_throughput_with_redis():
    # Debian's redis-tools has only redis-check-rdb, which acts as a server if it is named like one.
    Path("redis-server").symlink_to(shutil.which("redis-server") or shutil.which("redis-check-rdb"))
    sizes = "--old-records 2000 --seconds 0.2 --rounds 1"
    result = logbench(f"streams --only throughput {sizes} --redis ./redis-server")
    for target in ("XADD, 64", "XRANGE, 64", "XADD with"):
        assert has_line(result.stdout, rf"^{target}.* 0\.[57]0 +[\d.]*[1-9].* (met|missed)$")


def test_streams_checks_the_free_disk_space_first():
    result = logbench(f"streams --large-bytes {10**15}", FAILURE)
    assert has_line(result.stderr, "'large' needs .* of disk space")
    assert not result.stdout


def test_failover_reports_a_median_as_json():
    assert logbench("failover --rounds 1 --json").records[0]["median_ms"] >= 1


@pytest.mark.linux
@pytest.mark.needs("valgrind", "strip")
@pytest.mark.extended
def test_cost_fails_when_the_budget_is_exceeded():
    Path("budget").write_text("record syncs 0.5\n")
    result = logbench("cost --only record --budget budget", FAILURE)
    assert has_line(result.stderr, r"[\d.]+ syncs.* 0\.5000")
    assert "cost budget exceeded\n  " in result.stderr


@pytest.mark.extended
def test_all_compares_a_measurement_with_its_target():
    result = logbench("all --quick --only failover")
    assert has_line(result.stdout, r"leader.* <= 350 ms +\d+ ms .* (met|missed)$")


def test_all_skips_a_target_whose_reference_program_is_missing():
    result = logbench("all --quick --only reads --redis no-such-program")
    assert has_line(result.stdout, "not measured.*no-such-program")


@pytest.mark.linux
@pytest.mark.extended
def test_groups_reports_each_measure():
    output = logbench("groups --groups 4 --snapshot 8 --rounds 1").stdout
    assert has_line(output, "^writes per second, 4 x 256 clients +[1-9]")
    assert has_line(output, "^threads +[1-9]")
