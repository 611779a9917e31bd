#!/usr/bin/env python3
"""Applies one mutation at a time and checks that the simulator or a test detects it.

NAME.patch starts with a description and one or more commands, each of which must detect the bug:

  Caught-by: sim ARGUMENTS    runs raftlog-sim ARGUMENTS
  Caught-by: test FILTER      runs swift test --filter FILTER

The script works on a copy of the working tree, where every command must first pass unmutated.
With the mutation, it must report a failure or trap. A build error, a timeout or a failure without
a message does not count. Running all mutations takes hours.

environment:
  LIMIT      timeout of each command in seconds (default: 1800)
  SCRATCH    directory that keeps the copy, build and logs between runs (default: temporary)

exit status: 0 if every mutation was caught, 1 if not, 64 for a usage error
"""

import argparse
import contextlib
import filecmp
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PATCHES = {patch.stem: patch for patch in sorted(HERE.glob("*.patch"))}
BUILD_ARGUMENTS = {"sim": ["--product", "raftlog-sim"], "test": ["--build-tests"]}
TRAPS = (signal.SIGILL, signal.SIGTRAP, signal.SIGABRT, signal.SIGSEGV)
ROW = "{:29} {:50} {:>5} {:>7}  {}"


class Failure(Exception):
    """A step had the wrong outcome. The last lines of its output explain why."""

    def __init__(self, reason, *outputs):
        super().__init__(reason)
        tail = [f"    {line}" for output in outputs for line in output.splitlines()[-20:]]
        self.report = "\n".join([reason, *tail])


def note(text):
    print(text, file=sys.stderr)


def commands_of(name):
    commands = re.findall(r"^Caught-by: (.*)", PATCHES[name].read_text("utf-8"), re.MULTILINE)
    if not commands or not all(re.match(r"(sim|test) \S", command) for command in commands):
        raise Failure(f"{name}.patch: expected 'Caught-by: sim ...' or 'Caught-by: test ...'")
    return commands


def apply(directory, name, *options):
    # The ceiling keeps git from resolving paths against an enclosing repository.
    env = {**os.environ, "GIT_CEILING_DIRECTORIES": str(directory.parent)}
    status = subprocess.call(["git", "apply", *options, PATCHES[name]], cwd=directory, env=env)
    if status != 0:
        note(f"{name}.patch does not apply")
    return status == 0


def limit_memory():
    """Protects the host from a mutant that allocates without bound."""
    with contextlib.suppress(ValueError):  # The limit is already lower, or is unsupported.
        resource.setrlimit(resource.RLIMIT_AS, (8 << 30, 8 << 30))


def first_line(pattern, text):
    """The first matching line, without leading symbols and severity. Empty if there is none."""
    line = next((line for line in text.splitlines() if re.search(pattern, line)), "")
    return re.sub(r"^[^A-Za-z]*(FOUND )?([Ee]rror: )?", "", line)


def finding_of(command, status, out, err):
    """The first violation that a command reported. Raises `Failure` if there is none."""
    if status == 0:
        raise Failure("the command passed", out)
    if command.startswith("test "):
        if text := first_line(" recorded an issue", f"{out}\n{err}"):
            return text
        if text := first_line("unexpected signal", f"{out}\n{err}"):
            return f"trap: {text}"
    elif text := first_line("^FOUND ", out):
        return text
    elif -status in TRAPS:
        last = err.rstrip().rpartition("\n")[2]
        return f"trap: {first_line('Fatal error', err)} ({last}, signal {-status})"
    elif status == 1 and (text := first_line("^Error: ", err)):
        return text  # The simulator failed before it began to explore.
    raise Failure(f"status {status} without a finding", out, err)


def seeds_needed(command, finding):
    first, found = re.search(r"--seeds (\d+)", command), re.match(r".*seed (\d+)", finding)
    return int(found[1]) - int(first[1]) + 1 if first and found else ""


class Workspace:
    """A copy of the working tree, with its build directory and logs."""

    def __init__(self, path, timeout):
        self.path, self.timeout = path, timeout
        self.copy, self.logs = path / "copy", path / "logs"
        self.logs.mkdir(parents=True, exist_ok=True)
        # The simulator and the tests use the same compiler flags, so they share a build directory.
        self.options = ["--package-path", self.copy, "--scratch-path", path / "build"]
        self.options += ["-c", "release"]
        self.sync()
        bin_path = subprocess.check_output(["swift", "build", *self.options, "--show-bin-path"])
        self.simulator = Path(os.fsdecode(bin_path).strip()) / "raftlog-sim"

    def sync(self):
        """Reverts any leftover patch, but skips unchanged files to keep the build incremental."""
        note(f"copying the working tree to {self.copy}")
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        names = os.fsdecode(subprocess.check_output(command, cwd=ROOT)).split("\0")
        files = {Path(name) for name in [*names, "Package.resolved"] if (ROOT / name).is_file()}
        for file in list(self.copy.rglob("*")):
            if file.is_file() and file.relative_to(self.copy) not in files:
                file.unlink()
        for file in files:
            source, target = ROOT / file, self.copy / file
            if not (target.exists() and filecmp.cmp(source, target, shallow=False)):
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, target)

    def execute(self, log, command, timeout=None, **options):
        """Returns the status, standard output and standard error, and keeps both as logs."""
        paths = [self.logs / f"{log}.out", self.logs / f"{log}.err"]
        with paths[0].open("wb") as out, paths[1].open("wb") as err:
            options.update(stdin=subprocess.DEVNULL, stdout=out, stderr=err)
            process = subprocess.Popen(command, cwd=self.path, start_new_session=True, **options)
        try:
            status = process.wait(timeout)
        except subprocess.TimeoutExpired:
            status = None
        finally:
            if process.poll() is None:
                # SwiftPM stops its children, which have their own process groups, on SIGINT.
                os.killpg(process.pid, signal.SIGINT)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(60)
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
        outputs = [path.read_text("utf-8", "replace") for path in paths]
        if status is None:
            raise Failure(f"timed out after {timeout} s", *outputs)
        return status, *outputs

    def build(self, name, commands):
        for kind in sorted({command.split()[0] for command in commands}):
            note(f"{name}: building ({kind})")
            command = ["swift", "build", *self.options, *BUILD_ARGUMENTS[kind]]
            status, out, err = self.execute(f"{name}.build", command)
            if status != 0:
                raise Failure("the build failed", out, err)

    def run(self, name, command):
        note(f"{name}: {command}")
        kind, arguments = command.split(" ", 1)
        if kind == "sim":
            simulate = [self.simulator, *arguments.split()]
            return self.execute(name, simulate, self.timeout, preexec_fn=limit_memory)
        test = ["swift", "test", *self.options, "--skip-build", "--filter", arguments]
        return self.execute(name, test, self.timeout)

    def check_baseline(self, commands):
        self.build("baseline", commands)
        for command in commands:
            status, out, err = self.run("baseline", command)
            if status != 0:
                raise Failure(f"'{command}' fails without a mutation (status {status})", out, err)
            # A filter that selects no test always passes.
            if command.startswith("test ") and not re.search(r"Test run with [1-9]", out + err):
                raise Failure(f"'{command}' selects no test")

    def check_mutation(self, name):
        """Yields the command, the seconds, and the finding or `Failure` of each table row."""
        if not apply(self.copy, name):
            yield "(apply)", "-", Failure("the patch does not apply")
            return
        try:
            self.build(name, commands_of(name))
        except Failure as failure:
            yield "(build)", "-", failure
        else:
            for command in commands_of(name):
                start = time.monotonic()
                try:
                    outcome = finding_of(command, *self.run(name, command))
                except Failure as failure:
                    outcome = failure
                yield command, round(time.monotonic() - start), outcome
        if not apply(self.copy, name, "--reverse"):
            raise Failure(f"cannot revert {name}.patch")


def check_mutations(workspace, names):
    """Prints the table of results and returns the exit status."""
    rows, missed = [], set()
    for name in names:
        for command, seconds, outcome in workspace.check_mutation(name):
            if isinstance(outcome, Failure):
                missed.add(name)
                note(f"{name}: {outcome.report}")
                outcome = f"NOT CAUGHT: {outcome}"
            rows.append((name, command, seeds_needed(command, outcome), seconds, outcome))
    for row in [("mutation", "caught by", "seeds", "seconds", "first finding"), *rows]:
        print(ROW.format(*row)[:240], flush=True)
    note(f"{len(names) - len(missed)} of {len(names)} mutations were caught")
    return 1 if missed else 0


class Parser(argparse.ArgumentParser):
    def error(self, message):
        self.exit(os.EX_USAGE, f"{self.format_usage()}error: {message}\n")


def main():
    parser = Parser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--check", action="store_true", help="only check that the patches apply")
    parser.add_argument("names", nargs="*", metavar="NAME", help="mutations to run (default: all)")
    arguments = parser.parse_args()
    names, limit = arguments.names or list(PATCHES), os.environ.get("LIMIT") or "1800"
    if not limit.isdecimal() or int(limit) == 0:
        parser.error(f"LIMIT must be a positive number of seconds, got '{limit}'")
    if unknown := [name for name in names if name not in PATCHES]:
        parser.error(f"unknown mutation '{unknown[0]}'; choose from: {' '.join(PATCHES)}")
    commands = sorted({command for name in names for command in commands_of(name)})

    for variable in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"):
        os.environ.pop(variable, None)
    os.environ.update(SWIFT_BACKTRACE="enable=no", LC_ALL="C")
    if arguments.check:
        applicable = sum(apply(ROOT, name, "--check") for name in names)
        print(f"{applicable} of {len(names)} mutations apply")
        return 0 if applicable == len(names) else 1

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))  # Unwinds and cleans up.
    subprocess.check_call([ROOT / "Tests/setup.sh"])
    with tempfile.TemporaryDirectory() as temporary:
        workspace = Workspace(Path(os.environ.get("SCRATCH") or temporary).resolve(), int(limit))
        workspace.check_baseline(commands)
        return check_mutations(workspace, names)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(failure.report)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(str(error))
