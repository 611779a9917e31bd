"""Fixtures of the command-line tests."""

import pytest

from harness.sample import SampleLog


@pytest.fixture(scope="session")
def intact(session_directory):
    """A `SampleLog` that all tests share. Do not modify it."""
    return SampleLog(session_directory / "intact")


@pytest.fixture
def sample(intact, scratch):
    """A private copy of `intact`, at the relative path `sample`."""
    return intact.copy("sample")
