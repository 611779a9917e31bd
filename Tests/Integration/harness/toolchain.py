"""Runs build tools. Unlike the programs under test, they need write access to the checkout."""

import os
import shutil
from pathlib import Path

from .privileges import STARTED_BY_ROOT
from .process import REPOSITORY, run, run_as_root

# The environment before the fixtures replace HOME and PATH.
_ENVIRONMENT = dict(os.environ)

# Sharing the regular build directory lets a dependent package reuse the compiled library.
SHARED_BUILD = ["-c", "release", "--scratch-path", REPOSITORY / ".build"]


def run_tool(*command, **options):
    """Runs a command in the checkout, as the user who started the tests."""
    __tracebackhide__ = True
    runner = run_as_root if STARTED_BY_ROOT else run
    return runner(*command, cwd=REPOSITORY, env=_ENVIRONMENT, timeout=3600, **options)


def copy_built(path):
    """Copies a program from .build to the test's directory, where any user can run it."""
    return shutil.copy(REPOSITORY / ".build" / path, Path.cwd())
