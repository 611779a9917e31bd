"""Keeps root's privileges away from the programs under test."""

import ctypes
import os
import sys

import pytest

STARTED_BY_ROOT = os.geteuid() == 0
NOBODY = 65534

# From <linux/prctl.h> and <linux/securebits.h>.
PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP = 28, 1 << 2
PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL = 47, 4

_LIBC = ctypes.CDLL(None, use_errno=True)


def drop_privileges():
    """Makes every child of this process unprivileged, however a test starts it.

    A pytest process that root started becomes `nobody`, so the files that tests create belong to
    the same user as the programs under test. It keeps its own capabilities, because Python and the
    checkout may be in root's home directory. The kernel clears them in each child at `execve`.
    """
    if sys.platform != "linux":
        if STARTED_BY_ROOT:
            pytest.exit("root can run the tests only on Linux; run them as an ordinary user")
        return
    _prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL)
    if STARTED_BY_ROOT:
        _prctl(PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP)
        os.setgroups([])
        os.setgid(NOBODY)
        os.setuid(NOBODY)


def _prctl(option, argument):
    system_call("prctl", option, *map(ctypes.c_ulong, (argument, 0, 0, 0)))


def system_call(name, *arguments):
    """Calls a C function that returns zero or sets `errno`."""
    if getattr(_LIBC, name)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{name}{arguments}: {os.strerror(number)}")
