"""Runs build tools. Unlike the programs under test, they need write access to the checkout."""

import os
import shutil
from pathlib import Path

from .privileges import STARTED_BY_ROOT
from .process import LOW_PRIORITY_TIMEOUT, REPOSITORY, run, run_as_root

# The environment before the fixtures replace HOME and PATH.
_ENVIRONMENT = dict(os.environ)

# With the directory and options of Tests/build.sh, a dependent package reuses the compiled library.
SHARED_BUILD = ["-c", "release", "-debug-info-format=none", "--scratch-path", REPOSITORY / ".build"]


def run_tool(*command, env=None, cwd=REPOSITORY, **options):
    """Runs a command in the checkout, as the user who started the tests."""
    __tracebackhide__ = True
    runner = run_as_root if STARTED_BY_ROOT else run
    env = {**_ENVIRONMENT, **(env or {})}
    return runner(*command, cwd=cwd, env=env, timeout=LOW_PRIORITY_TIMEOUT, **options)


def copy_built(path):
    """Copies a program from .build to the test's directory, where any user can run it."""
    return shutil.copy(REPOSITORY / ".build" / path, Path.cwd())


def build_program(name, source, product, package):
    """Builds one Swift file that imports one raftlog product, in a new package at `package`."""
    (package / "Sources" / name).mkdir(parents=True)
    (package / "Sources" / name / "main.swift").write_text(source)
    (package / "Package.swift").write_text(
        f"""// swift-tools-version: 6.2
import PackageDescription

let library = Target.Dependency.product(name: "{product}", package: "raftlog")
let package = Package(
  name: "{name}", platforms: [.macOS(.v26)],
  dependencies: [.package(name: "raftlog", path: "{REPOSITORY}")],
  targets: [.executableTarget(name: "{name}", dependencies: [library])])
"""
    )
    run_tool("swift", "build", *SHARED_BUILD, "--package-path", package, "--product", name)
    return copy_built(f"release/{name}")
