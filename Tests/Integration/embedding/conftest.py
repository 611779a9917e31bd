"""Builds the programs that embed raftlog, once per session."""

import os
import shutil
from pathlib import Path

import pytest

from harness.process import REPOSITORY
from harness.toolchain import SHARED_BUILD, build_program, run_tool

# A directory with existing builds of the programs, which then are not built again.
PREBUILT = os.environ.get("RAFTLOG_EXAMPLES_BIN")


@pytest.fixture(scope="session")
def examples(session_directory):
    """A directory with the programs and the test executable of Docs/Examples."""
    if not PREBUILT:
        build = ["swift", "build", *SHARED_BUILD, "--package-path", "Docs/Examples"]
        # Optimizing GRDB takes minutes. A flag on the command line would invalidate the shared
        # build, but SwiftPM does not track this variable, and GRDB depends on no other module.
        run_tool(*build, "--target", "GRDB", env={"ADDITIONAL_SWIFT_DRIVER_FLAGS": "-Onone"})
        run_tool(*build, "--build-tests")
    built = REPOSITORY / (PREBUILT or ".build/release")
    directory = session_directory / "examples"
    directory.mkdir()
    for name in ("Ledger", "Feed", "JobQueue", "Shards", "ExamplesPackageTests.xctest"):
        if (built / name).is_file():
            shutil.copy(built / name, directory)
    return directory


@pytest.fixture
def retention_node(scratch):
    if PREBUILT:
        return shutil.copy(REPOSITORY / PREBUILT / "RetentionNode", scratch)
    source = Path(__file__).with_name("RetentionNode.swift").read_text("utf-8")
    return build_program("RetentionNode", source, "RaftLog", scratch / "package")
