"""Extracts the code blocks of README.md and runs them."""

import re
import shlex
import shutil
import socket
import sys
from pathlib import Path

import pytest

from harness.cluster import HOST, free_port
from harness.process import LOW_PRIORITY, REPOSITORY, raftlog, run
from harness.toolchain import SHARED_BUILD, copy_built, run_tool


def code_blocks():
    """Yields the heading, language and text of each fenced block."""
    text = (REPOSITORY / "README.md").read_text(encoding="utf-8")
    for match in re.finditer(r"^#+ ([^\n]+)|^```(\w*)\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        if match[1]:
            heading = match[1]
        else:
            yield heading, match[2], match[3]


def snippet(heading, language):
    (text,) = (text for *key, text in code_blocks() if key == [heading, language])
    return text


def bash(script):
    return "bash", "-euo", "pipefail", "-c", script


def free_port_prefix():
    """Returns the leading digits of three free ports whose last digits are 1, 2 and 3."""
    while True:
        prefix = str(free_port() // 10)
        try:
            for digit in "123":
                socket.create_server((HOST, int(prefix + digit))).close()
            return prefix
        except OSError:
            continue


def test_every_code_block_has_a_test_in_this_file():
    assert [block[:2] for block in code_blocks()] == [
        ("Try it", "sh"),
        ("Try it", "text"),
        ("Embedding", "swift"),
        ("A standalone log", "swift"),
        ("A replicated state machine", "swift"),
        ("Install", "sh"),
        ("Run a cluster", "sh"),
        ("From the shell", "sh"),
        ("Architecture", "text"),  # A diagram.
    ]


def test_demo_output_matches_the_sample():
    def without_numbers(lines):
        return [re.sub(r"\d[\d,]*", "N", line) for line in lines]

    sample = snippet("Try it", "text").splitlines()
    assert without_numbers(raftlog("demo").lines[1:]) == without_numbers(sample)


@pytest.mark.extended
@pytest.mark.long
@pytest.mark.background
def test_demo_script_builds_without_tls_and_the_tests_reuse_its_build():
    demo, tests = (
        shlex.split(line, comments=True) for line in snippet("Try it", "sh").splitlines()
    )
    # The second command runs this test suite, so only ask it for its help text.
    assert "--extended" in run_tool(*tests, "--help").stdout
    # The regular build already has TLS, so start from a copy that has no build.
    copy = REPOSITORY / ".build/fresh/raftlog"
    run_tool("rm", "-rf", copy.parent)
    try:
        run_tool("git", "clone", "--quiet", ".", copy)
        # `run_tool` may run as root, so use it only to build the demo, and run the demo separately.
        assert "raftlog demo" in run_tool(*LOW_PRIORITY, *demo, "--help", cwd=copy).stdout
        program = copy_built("fresh/raftlog/.build/release/raftlog")
        # The build of the tests must reuse the modules below the transport.
        module = copy / ".build/release/RaftRuntime.build"
        before = {path: path.stat().st_mtime_ns for path in module.glob("*.o")}
        run_tool(*LOW_PRIORITY, "Tests/build.sh", "tests", cwd=copy)
        assert before and before == {path: path.stat().st_mtime_ns for path in before}
        assert b"BoringSSL" in (copy / ".build/release/raftlog").read_bytes()
    finally:
        run_tool("rm", "-rf", copy.parent)
    assert b"BoringSSL" not in Path(program).read_bytes()
    run(program, "demo")


def install(home, **options):
    script = re.sub(r"~|\$HOME", "/home-directory", snippet("Install", "sh"))
    run_tool(*LOW_PRIORITY, *bash(script.replace("/home-directory", str(home))), **options)
    run(home / ".local/bin/raftlog", "append", "--data", "log", input="line\n")
    run(home / ".local/bin/walinspect", "verify", "log")


@pytest.mark.extended
@pytest.mark.long
@pytest.mark.background
def test_install(scratch):
    install(scratch)
    if sys.platform == "linux":
        assert "libswift" not in run("ldd", scratch / ".local/bin/raftlog").stdout


def test_install_without_compiling(scratch):
    """Runs the commands in a copy of the scripts. A stand-in for `swift` supplies the programs."""
    checkout = scratch / "a checkout"
    (checkout / "Sources/Packaging").mkdir(parents=True)
    (checkout / "Tests").mkdir()
    for path in ("Tests/setup.sh", "Sources/Packaging/install.sh"):
        shutil.copy(REPOSITORY / path, checkout / path)
    swift = scratch / "toolchain/swift"
    swift.parent.mkdir()
    swift.write_text(
        f"""#!/usr/bin/env bash
        while [ "$1" != --scratch-path ]; do shift; done
        mkdir -p "$2/release" && cp "{Path(shutil.which("raftlog")).parent}/${{!#}}" "$2/release"
        """
    )
    swift.chmod(0o755)
    install(scratch, cwd=checkout, env={"PATH": f"{swift.parent}:/usr/bin:/bin"})


@pytest.mark.needs("redis-cli")
def test_run_a_cluster():
    prefixes = {"700": free_port_prefix(), "640": free_port_prefix()}
    script = re.sub(r"(?<=[: ])(700|640)", lambda m: prefixes[m[1]], snippet("Run a cluster", "sh"))
    added, *read = run(*bash(script)).lines[-4:]
    assert re.fullmatch(r"\d+-\d+", added)
    assert read == [added, "item", "book"]


def test_shell_commands():
    run(*bash(snippet("From the shell", "sh")))
    assert raftlog("read", "--data", "d").lines == [str(n) for n in range(11, 901)]


@pytest.mark.parametrize(
    "heading, first_output, second_output",
    [
        ("A standalone log", ["1 hello"], ["1 hello", "2 hello"]),
        ("A replicated state machine", ["5", "5"], ["10", "10"]),
    ],
    ids=["standalone", "replicated"],
)
@pytest.mark.xdist_group("build")
def test_swift_program_keeps_its_state_across_runs(scratch, heading, first_output, second_output):
    package = scratch / "package"
    (package / "Sources/App").mkdir(parents=True)
    manifest = snippet("Embedding", "swift").replace("../raftlog", str(REPOSITORY))
    # Module names are global in a package graph, so raftlog must leave common names available.
    for name in ("Sessions", "Recovery", "Sockets", "Monitoring"):
        (package / "Sources" / name).mkdir()
        (package / "Sources" / name / "Module.swift").write_text(f"public enum App{name} {{}}\n")
        manifest += f'package.targets.append(.target(name: "{name}"))\n'
        manifest += f'package.targets[0].dependencies.append("{name}")\n'
    (package / "Package.swift").write_text(manifest)
    source = snippet(heading, "swift")
    assert source.count("import ") == 1
    (package / "Sources/App/main.swift").write_text(source)
    run_tool("swift", "build", *SHARED_BUILD, "--package-path", package, "--product", "App")
    program = copy_built("release/App")
    assert run(program).lines == first_output
    assert run(program).lines == second_output
