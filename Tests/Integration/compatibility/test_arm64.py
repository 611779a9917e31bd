"""Runs the C code for arm64 in an emulator. The Swift code has never run there."""

import shutil
from pathlib import Path

import pytest

from harness.process import REPOSITORY, run

ARM64_IMPLEMENTATION = "3\n"


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.needs("aarch64-linux-gnu-gcc", "qemu-aarch64")
def test_c_code_works_on_arm64():
    for target in "CLogCRC32C", "CLogPOSIX":
        shutil.copytree(REPOSITORY / "Sources/Storage" / target, "c", dirs_exist_ok=True)
    shutil.copy(Path(__file__).with_name("c_checks.c"), "c")
    flags = ["-O2", "-Wall", "-Werror", "-static", "-pthread", "-Ic/include", "-o", "checks"]
    run("aarch64-linux-gnu-gcc", *flags, *Path("c").glob("*.c"))
    for processor in "cortex-a53", "neoverse-n1":
        assert run("qemu-aarch64", "-cpu", processor, "checks").stdout == ARM64_IMPLEMENTATION
