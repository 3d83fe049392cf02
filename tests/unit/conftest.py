"""Configuration shared by all unit tests."""

from __future__ import annotations

import pytest
from hypothesis import settings

from tests import system_calls
from tests.extent import SOAK

system_calls.add_missing()

# Hypothesis has no deadline, because an example's duration reflects machine load, not correctness.
# Regular runs use the same examples each time, so a failure is caused by a change. Soak runs
# search for new examples.
settings.register_profile("pgha", deadline=None, derandomize=not SOAK)
settings.load_profile("pgha")


@pytest.fixture(autouse=True)
def _forget_mounted_names(monkeypatch):
    """A test that mounts the tasks as `db.…` must not change the advice in later tests."""
    monkeypatch.setattr("pgha.tasks.invocation._mounted_as", {})
