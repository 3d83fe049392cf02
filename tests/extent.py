"""How much is tested: what every change waits for (`.ci/run`), all of it (`--all`), or all of it
with more variations (`--nightly`)."""

from __future__ import annotations

import os
from typing import TypeVar

import pytest

NIGHTLY = bool(os.environ.get("PGHA_NIGHTLY"))
ALL = NIGHTLY or bool(os.environ.get("PGHA_TEST_ALL"))
T = TypeVar("T")

# A test on real containers that every change waits for: one of each command, each fault and each
# rule. Those without it are for `--all`. They also run with `-k`, or if their file is named.
first_line = pytest.mark.first_line


def extent(first: T, everything: T, night: T) -> T:
    """How many of a thing are tried."""
    return night if NIGHTLY else everything if ALL else first


def everything(*values: T) -> list[T]:
    """Parameters that the first line leaves out."""
    return list(values) if ALL else []


def one_scenario(*values: T) -> list[tuple[T, ...]]:
    """Parameters: one after the other in one scenario; at night, each in a scenario of its own."""
    return [(value,) for value in values] if NIGHTLY else [values]


def at_night(*values: T) -> list[T]:
    """Parameters that only the night has."""
    return list(values) if NIGHTLY else []
