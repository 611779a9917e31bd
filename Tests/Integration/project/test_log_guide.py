"""Runs the program in the write-ahead log guide, and the tools on the log that it writes."""

import re

import pytest

from harness.process import REPOSITORY, raftlog, run
from harness.toolchain import build_program


def build_guide(package):
    guide = (REPOSITORY / "Docs/Guides/WriteAheadLog.md").read_text("utf-8")
    source = "\n".join(re.findall(r"(?s)```swift\n(.*?)```", guide))
    assert source.count("import ") == 1
    return build_program("LogGuide", source, "LogStorage", package)


@pytest.mark.xdist_group("build")
def test_guide_program_keeps_its_state_and_works_with_the_tools(scratch):
    program = build_guide(scratch / "package")
    for balance in ("5", "10", "15"):
        assert run(program).lines == [balance, "new", "new", "42", "true"]
    run("walinspect", "verify", "account")
    snapshots = run("walinspect", "snapshots", "account").stdout
    assert "snapshot-3-0" in snapshots and "unusable" not in snapshots
    raftlog("append", "--data", "account", input='{"amount":100}\n')
    assert run(program).lines[0] == "120"
