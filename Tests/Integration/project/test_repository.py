"""Checks of the source tree, and of the packages and documents that are built from it."""

import collections
import json
import os
import sys
import unicodedata

import pytest

from harness.process import REPOSITORY
from harness.toolchain import run_tool


def case_collisions(names):
    """The groups of distinct names that a default macOS file system treats as equal."""
    groups = collections.defaultdict(set)
    for name in names:
        groups[unicodedata.normalize("NFD", name).casefold()].add(name)
    return [sorted(group) for group in groups.values() if len(group) > 1]


def test_paths_differ_by_more_than_case():
    for parent, directories, files in os.walk(REPOSITORY):
        assert not case_collisions(directories + files), f"in {parent}"
        directories[:] = [d for d in directories if d != ".git" and not d.startswith(".build")]


def test_build_outputs_differ_by_more_than_case():
    """SwiftPM names the files in one build directory after modules, products and source files."""
    modules, programs = [], []
    for path in (".", "Docs/Examples"):
        describe = ["swift", "package", "--package-path", path, "--scratch-path", os.getcwd()]
        package = json.loads(run_tool(*describe, "describe", "--type", "json").stdout)
        programs += [p["name"] for p in package["products"] if "executable" in p["type"]]
        for target in package["targets"]:
            modules.append(target["c99name"])
            assert not case_collisions(map(os.path.basename, target["sources"])), target["name"]
    assert "RaftLog" in modules and "raftlog" in programs
    assert not case_collisions(modules)
    assert not case_collisions(programs)


def test_mutants_apply():
    run_tool(sys.executable, "Tests/Mutations/run.py", "--check")


@pytest.mark.extended
@pytest.mark.linux
@pytest.mark.long
def test_fuzzers_find_nothing():
    run_tool("Fuzz/run.sh", 10)


@pytest.mark.extended
@pytest.mark.linux
@pytest.mark.long
def test_api_reference_builds_without_warnings():
    run_tool("Docs/build-reference.sh")
