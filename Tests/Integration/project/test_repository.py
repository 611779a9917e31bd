"""Checks of the source tree, and of the packages and documents that are built from it."""

import collections
import json
import os
import re
import sys
import unicodedata

import pytest

from harness.process import LOW_PRIORITY, REPOSITORY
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


def test_manifest_lists_exactly_the_imports_of_each_target():
    """Reads the manifest as text, because evaluating it adds the indirect dependencies."""
    manifest = (REPOSITORY / "Package.swift").read_text("utf-8")
    aliases = dict(re.findall(r'let (\w+) = Dependency\.product\(\s*name: "(\w+)"', manifest))
    call = r'(?:module|program|tests|fuzzer)\(\s*"(?:[^"]*/)?([^"]+)"((?:[^()]|\([^()]*\))*)\)'
    targets = dict(re.findall(call, manifest))
    targets.update(re.findall(r'name: "(\w+)", dependencies: \[(.*?)\]', manifest))
    parents = ("Sources/*", "Tests/Unit", "Tests/Simulation", "Tests/Benchmarks", "Fuzz/Sources")
    folders = [path for parent in parents for path in REPOSITORY.glob(f"{parent}/*")]
    sources = {f.name: files for f in folders if (files := list(f.rglob("*.swift")))}
    assert targets.keys() == sources.keys()
    toolchain = {"Darwin", "Dispatch", "Foundation", "FoundationEssentials", "Glibc", "MachO"}
    toolchain |= {"Musl", "Synchronization", "Testing"}
    for name, arguments in targets.items():
        arguments = re.sub(r'exclude: \[.*?\]|in: "[^"]*"', "", arguments)
        declared = set(re.findall(r'"(\w+)"', arguments))
        declared |= {aliases[word] for word in re.findall(r"\w+", arguments) if word in aliases}
        text = "\n".join(path.read_text("utf-8") for path in sources[name])
        imported = set(re.findall(r"(?m)^ *(?:[@\w]+ )*import (?:[a-z]+ )?(\w+)", text))
        assert declared == imported - toolchain, name


def test_mutants_apply():
    run_tool(sys.executable, "Tests/Mutations/run.py", "--check")


@pytest.mark.extended
@pytest.mark.linux
@pytest.mark.long
@pytest.mark.background
def test_fuzzers_find_nothing():
    run_tool(*LOW_PRIORITY, "Fuzz/run.sh", 0)
    run_tool("Fuzz/run.sh", 10)


@pytest.mark.extended
@pytest.mark.linux
@pytest.mark.long
def test_api_reference_builds_without_warnings():
    run_tool("Docs/build-reference.sh")
