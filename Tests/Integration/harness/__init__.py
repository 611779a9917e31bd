"""Shared code of the integration tests. Docs/Internals/Testing.md explains how to write and run a test."""

import pytest

pytest.register_assert_rewrite(
    "harness.cluster", "harness.faults", "harness.log", "harness.process"
)
