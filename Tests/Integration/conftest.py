"""Options, test selection and shared fixtures of the integration tests."""

import argparse
import functools
import os
import random
import re
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import pytest

from harness import s3
from harness.archive import DirectoryStore
from harness.cluster import HOST, Cluster, release_ports
from harness.faults import Fault, compile_fault_library
from harness.log import Log
from harness.network import NetworkCluster
from harness.privileges import STARTED_BY_ROOT, drop_privileges
from harness.process import REPOSITORY, kill_children, kill_process_groups, run, unavailable
from harness.recovery import Keys

PROGRAMS = ["raftlog", "walinspect", "logbench", "raftlog-sim"]


def part(text):
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"expected K/N with K between 1 and N, got '{text}'")
    return int(match[1]), int(match[2])


def positive(text):
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a positive integer, got '{text}'")
    return int(text)


def fraction(text):
    if not 0.001 <= float(text) <= 1:
        raise argparse.ArgumentTypeError(f"expected a number from 0.001 to 1, got '{text}'")
    return float(text)


def pytest_addoption(parser):
    add = parser.getgroup("raftlog").addoption
    add("--extended", action="store_true", help="also run the extended tests")
    add("--part", type=part, metavar="K/N", help="run the slow and every Nth extended test")
    add("--rounds", type=positive, help="number of rounds in the kill and pause tests")
    add("--soak-minutes", type=float, default=20, help="duration of the soak test")
    add("--soak-faults", metavar="A,B+C", help="run only these rounds of the soak test")
    add("--worst-cases", type=re.compile, metavar="REGEX", help="run only the matching worst cases")
    add("--worst-scale", type=fraction, default=1, help="size of the worst cases, from 0.001 to 1")
    # Parallel workers inherit the environment, so they all use the seed that is reported.
    seed = os.environ.setdefault("PYTEST_SEED", str(random.randrange(1, 1 << 30)))
    add("--seed", type=positive, default=seed, help="random by default")


def pytest_report_header(config):
    return f"repeat the random choices with --seed={config.option.seed}"


def pytest_collection_modifyitems(config, items):
    """Leaves out the slow, extended, benchmark and container tests that were not requested."""
    named = {(config.invocation_params.dir / a.split("::")[0]).resolve() for a in config.args}
    optional = [item for item in items if item.path.resolve() not in named]
    on_request = ["benchmark", "containers"]
    if config.option.part:
        on_request += ["s3", "long"]
    elif not config.option.extended:
        on_request += ["slow"]
    omitted = {item for item in optional if any(map(item.get_closest_marker, on_request))}
    if not config.option.extended:
        extended = [item for item in optional if item.get_closest_marker("extended")]
        if config.option.part:
            k, n = config.option.part
            del extended[k - 1 :: n]
        omitted.update(extended)
    config.hook.pytest_deselected(items=list(omitted))
    items[:] = [item for item in items if item not in omitted]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Adds the last messages of background processes to the report of a failed test."""
    report = yield
    if report.failed and report.when == "call":
        for file in sorted(item.funcargs["scratch"].glob("*.stderr")):
            lines = file.read_text(errors="replace").splitlines()
            report.sections.append((file.name, "\n".join(lines[-15:])))
    return report


def interrupt(*_):
    # Kill the programs first. An interrupted test waits for its client threads, which may be
    # blocked until those programs exit.
    kill_process_groups()
    raise KeyboardInterrupt


@pytest.fixture(scope="session", autouse=True)
def session_directory(pytestconfig):
    """Drops privileges and puts copies of the programs on PATH, where any user can run them."""
    built = Path(os.environ.get("RAFTLOG_BIN") or REPOSITORY / ".build/release")
    if not (built / "raftlog").is_file():
        pytest.exit(f"no raftlog in {built}; run `Tests/build.sh`, or set RAFTLOG_BIN")
    drop_privileges()
    # `tempfile` would silently fall back to another file system.
    parent = os.environ.get("TMPDIR") or "/tmp"
    if run("test", "-w", f"{parent}/.", status=None).status != 0:
        pytest.exit(f"user {os.getuid()} cannot write to {parent}; set TMPDIR to another directory")
    # Run the cleanup after any termination signal. Installing a handler also keeps children from
    # inheriting an ignored signal from a shell that started the tests in the background.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)
    with (
        tempfile.TemporaryDirectory(prefix="raftlog-", dir=parent) as name,
        pytest.MonkeyPatch.context() as patch,
    ):
        directory = Path(name).resolve()
        programs = directory / "bin"
        programs.mkdir()
        for program in PROGRAMS:
            if (built / program).is_file():
                shutil.copy(built / program, programs)
        for variable in list(os.environ):
            if variable.startswith(("RAFTLOG_", "AWS_", "LC_", "XDG_", "NO_COLOR", "COLUMNS")):
                patch.delenv(variable)
        patch.setenv("PATH", f"{programs}:{os.environ['PATH']}:/usr/sbin:/sbin")
        patch.setenv("HOME", str(directory))
        patch.setenv("LANG", "C.UTF-8")
        patch.setenv("SWIFT_BACKTRACE", "enable=no")
        if (version := run("raftlog", "--version", status=None)).status != 0:
            pytest.exit(f"user {os.getuid()} needs read access to the Swift runtime: {version}")
        yield directory


@pytest.fixture(autouse=True)
def prerequisites(request):
    """Enforces the `linux`, `root` and `needs` markers."""
    if request.node.get_closest_marker("linux") and sys.platform != "linux":
        pytest.skip("needs Linux")
    if request.node.get_closest_marker("root") and not STARTED_BY_ROOT:
        unavailable("needs root for its setup")
    for marker in request.node.iter_markers("needs"):
        for program in marker.args:
            if not shutil.which(program):
                tiers = filter(request.node.get_closest_marker, ("extended", "containers"))
                is_slow = request.node.get_closest_marker("slow")
                tier = next(tiers, "extended" if is_slow else "test")
                unavailable(f"needs {program}; run `Tests/setup.sh {tier}`")


@pytest.fixture(autouse=True)
def scratch(session_directory, monkeypatch):
    """An empty directory, which is the working directory and TMPDIR of the test."""
    with tempfile.TemporaryDirectory(dir=session_directory) as directory:
        monkeypatch.chdir(directory)
        monkeypatch.setenv("TMPDIR", directory)
        yield Path(directory)
        kill_children()
        release_ports()


@pytest.fixture
def log(scratch):
    """A standalone log whose directory does not exist yet."""
    return Log(scratch / "log")


@pytest.fixture
def cluster():
    """Returns a cluster that has no nodes until the test calls `start`."""
    return Cluster()


@pytest.fixture
def network(scratch, session_directory, fault_library):
    """Like `cluster`, but each node has its own network namespace. See `NetworkCluster`."""
    if not STARTED_BY_ROOT or not shutil.which("ip"):
        unavailable("needs root and iproute2 to create network namespaces")
    with NetworkCluster(fault_library, session_directory) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def s3_programs(session_directory):
    """A directory with copies of MinIO and of the programs that were built with the S3 trait."""
    programs = session_directory / "s3-bin"
    programs.mkdir()
    for program in s3.SERVER, s3.BUILT / "raftlog", s3.BUILT / "walinspect":
        if not program.is_file():
            unavailable(f"needs {program}; run `Tests/setup.sh s3`")
        shutil.copy(program, programs)
    return programs


@pytest.fixture
def minio(scratch, s3_programs, monkeypatch):
    """Starts MinIO, and makes the test run programs that support S3 and use that server."""
    server = s3.MinIO()
    monkeypatch.setenv("PATH", str(s3_programs), prepend=":")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", s3.ACCESS_KEY)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", s3.SECRET_KEY)
    monkeypatch.setenv("AWS_REGION", s3.REGION)
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://{HOST}:{server.port}")
    server.start()
    return server


@pytest.fixture(
    params=["directory", pytest.param("s3", marks=[pytest.mark.extended, pytest.mark.s3])]
)
def store(request, scratch):
    """Runs a test with each kind of archive store. Both have the methods `url` and `outage`."""
    return request.getfixturevalue("minio") if request.param == "s3" else DirectoryStore()


@pytest.fixture
def keys(cluster, seed):
    """Returns a `Keys` object, with which a test writes keys and checks that none was lost."""
    return Keys(cluster, random.Random(seed))


@pytest.fixture(scope="session")
def fault_library(session_directory):
    """The path of the compiled fault_injection.c, as `Fault` and `SlowDisk` need it."""
    if sys.platform != "linux":
        pytest.skip("needs Linux")
    return compile_fault_library(session_directory)


@pytest.fixture(scope="session")
def inject(fault_library):
    """Returns a function that creates a `Fault`, as in `inject(path, "pwrite", "EIO", nth=3)`."""
    return functools.partial(Fault, fault_library)


@pytest.fixture
def seed(pytestconfig):
    return pytestconfig.option.seed


@pytest.fixture
def rng(seed, request):
    """A random generator that depends only on `--seed` and the name of the test."""
    return random.Random(f"{seed} {request.node.name}")


@pytest.fixture
def scale(pytestconfig):
    """Returns a function that chooses the size of a workload.

    For example, `scale(10, extended=50)` returns 50 with `--extended`, and 10 otherwise.
    """
    return lambda default, extended: extended if pytestconfig.option.extended else default


@pytest.fixture
def rounds(pytestconfig, scale, capsys):
    """Returns a function that yields round numbers, starting at 1, and shows the progress.

    For example, `rounds(10, extended=30)` counts to 30 with `--extended`, and to 10 otherwise. The
    `--rounds` option overrides both numbers.
    """

    def show(text):
        with capsys.disabled():
            if sys.stderr.isatty():
                # Save the cursor, replace the rest of the line, and restore the cursor.
                print(f"\0337\033[K{text}\0338", end="", file=sys.stderr, flush=True)

    def count(default, extended):
        total = pytestconfig.option.rounds or scale(default, extended)
        for number in range(1, total + 1):
            print(f"round {number} of {total}")
            show(f" round {number} of {total}")
            yield number

    yield count
    show("")
