"""Runs the worst case of each command, timer and port against large state.

harness/worst_cases.py lists the cases, and Docs/Performance.md explains the results.
"""

import functools
import math
import resource
import sys
import time

import pytest

from harness import worst_cases
from harness.scripts import Scripts, UnexpectedReply
from harness.stalls import Measurement, MeteredCluster

pytestmark = pytest.mark.linux

LOOP_MS_MAX, MACHINE_MS_MAX = 20, 100
# Prevents elections while the state is loaded, and in builds without optimization.
PATIENT = ["--election-timeout", "2s"]


class Benchmark:
    """A cluster with the state of the cases. `node` is the one to which the steps connect."""

    def __init__(self, scale, arguments):
        self.scripts = Scripts(worst_cases.sizes(scale), worst_cases.values(scale), scale)
        self.cluster, self.node = MeteredCluster(), None
        # A scrub at each start would run during the first cases.
        self._arguments = ["--scrub-every", "off", *arguments]

    def load(self, progress):
        self.cluster.start(*PATIENT)
        leader = self.cluster.leader()
        run = functools.partial(self.scripts.run, leader.client_port)
        tested = {name for cases in worst_cases.ROUNDS for c in cases for name in c.commands}
        assert set(leader.call("COMMAND", "LIST")) - tested == set(), "these commands have no case"
        self.cluster.check_meters(lambda: run("MSET 30000[key:# 1]", "+OK"))
        for script, expected in [("FLUSHALL", "+OK"), *worst_cases.STATE]:
            progress(f"loading the state: {script}")
            run(script, expected)
        self.cluster.save()

    def restore(self):
        self.cluster.restore(*self._arguments)

    def run(self, case):
        """Returns the measurement, and a list that describes what went wrong, if anything."""
        faults = []

        def run_steps():
            self.node = self.cluster.leader()
            try:
                for step in case.steps:
                    step(self)
            except UnexpectedReply as error:
                faults.append(str(error))

        try:
            return self.cluster.measure(run_steps), faults
        except (OSError, AssertionError, pytest.fail.Exception) as error:
            # A node hangs or has crashed. Restart the cluster for the remaining cases.
            self.restore()
            return Measurement(math.nan, math.nan, 0, False), [*faults, repr(error)]


def exceeded_limits(case, result):
    limits = {
        "event loop": result.loop_ms > LOOP_MS_MAX,
        "state machine": result.machine_ms > MACHINE_MS_MAX and not case.is_exempt,
        "election": result.had_election,
    }
    return [name for name, is_exceeded in limits.items() if is_exceeded]


@pytest.fixture
def run_cases(pytestconfig, capsys):
    """Returns a function that prints a row for each case, and fails if any of them has a fault."""

    def report(line):
        with capsys.disabled():
            progress("")
            print(line, flush=True)

    def progress(text):
        with capsys.disabled():
            if sys.stderr.isatty():
                print(f"\r\033[K{text[:79]}", end="", file=sys.stderr, flush=True)

    def run(scale, arguments, judge):
        pattern = pytestconfig.option.worst_cases
        rounds = [
            [case for case in cases if not pattern or pattern.search(case.title)]
            for cases in worst_cases.ROUNDS
        ]
        total, done, failed = sum(map(len, rounds)), 0, []
        assert total > 0, "no case matches --worst-cases"
        report("")
        benchmark = Benchmark(scale, arguments)
        benchmark.load(progress)
        report("loop ms  machine ms    log bytes  election  wall s  case (* is exempt)")
        for cases in filter(None, rounds):
            progress(f"{done} of {total} done; restoring the state")
            benchmark.restore()
            for case in cases:
                progress(f"{done} of {total} done; {case.title}")
                start = time.monotonic()
                result, faults = benchmark.run(case)
                report(
                    f"{result.loop_ms:7.1f} {result.machine_ms:11.1f}{' *'[case.is_exempt]}"
                    f"{result.log_bytes:12,}  {'yes' if result.had_election else 'no':8}"
                    f"{time.monotonic() - start:8.1f}  {case.title}"
                )
                if faults := judge(case, result) + faults:
                    report(f"{'FAILED':>50}  {'; '.join(faults)}")
                    failed.append(f"{case.title}: {'; '.join(faults)}")
                done += 1
        if failed:
            pytest.fail("\n".join([f"{len(failed)} of {total} cases failed", *failed]), False)

    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    yield run
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.benchmark
def test_no_case_stalls_a_node(run_cases, pytestconfig):
    run_cases(pytestconfig.option.worst_scale, [], exceeded_limits)


@pytest.mark.extended
def test_every_command_has_a_case_that_gets_its_reply(run_cases):
    run_cases(0.001, PATIENT, lambda case, result: [])
