"""Shared code of the integration tests. See Docs/Internals/Testing.md."""

import pytest

pytest.register_assert_rewrite(
    "harness.cluster",
    "harness.faults",
    "harness.log",
    "harness.network",
    "harness.process",
    "harness.recovery",
    "harness.soak",
)
