"""Seed selection, coverage and trace output of `raftlog-sim`."""

import json
import re

import pytest

from harness.output import quiet
from harness.process import run

EVENT_FIELDS = {"time", "node", "event", "sent", "term", "vote", "role"}
LOG_FIELDS = {"commit", "applied", "durable", "compacted", "lastIndex", "lastTerm", "hasLossRecord"}
CLUSTER_FIELDS = {"leader", "configurationIndex", "members", "joint"}


@pytest.mark.parametrize("option, seeds", [("--seeds", {"1", "2"}), ("--seed", {"2"})])
def test_seeds_is_a_count_and_seed_is_a_value(option, seeds):
    output = quiet(run("raftlog-sim", "sectors", option, 2)).stdout
    assert set(re.findall(r"^seed (\d+),", output, re.MULTILINE)) == seeds


@pytest.mark.parametrize("simulator", ["cluster", "runtime"])
def test_a_short_search_fails_only_if_it_requires_coverage(simulator):
    command = ["raftlog-sim", simulator, "--seed", 2, "--steps", 5]
    assert "missing coverage" not in run(*command).stdout
    assert run(*command, "--require-coverage", status=1).lines[-1].startswith("missing coverage: ")


def test_storage_search_fails_if_it_tests_too_few_states():
    run("raftlog-sim", "storage", "--states", 0, status=1)
    command = ["raftlog-sim", "storage", "--seed", 1, "--sequences", 1, "--at-least", 10**9]
    assert "--at-least" in run(*command, status=1).lines[-1]


@pytest.fixture
def trace():
    events = run("raftlog-sim", "cluster", "--seed", 2, "--steps", 2000, "--trace").records
    assert events
    return events


def test_trace_events_have_all_fields(trace):
    for event in trace:
        assert EVENT_FIELDS <= event.keys()
        if event["role"] != "down":
            assert LOG_FIELDS | CLUSTER_FIELDS <= event.keys()
        if event.get("received"):
            assert "receivedFrom" in event


def canonical(message):
    """The message without the size of its entries, which each side computes separately."""
    if isinstance(message.get("entries"), dict):
        message = {**message, "entries": {**message["entries"], "bytes": None}}
    return json.dumps(message, sort_keys=True)


def test_every_received_message_in_a_trace_was_sent(trace):
    sent, received_types = set(), set()
    for event in trace:
        sent.update(map(canonical, event["sent"]))
        if message := event.get("received"):
            assert canonical(message) in sent
            received_types.add(message["type"])
    assert len(received_types) >= 6
