"""Selects how much is tested.

The first tier (`.ci/run`) gates every change, and `--all` runs every scenario once. `--soak` adds
further seeds, large data, and the repetitions on other hosts and versions.
"""

from __future__ import annotations

import os
from collections.abc import Iterable

import pytest

SOAK = bool(os.environ.get("PGHA_NIGHTLY"))
ALL = SOAK or bool(os.environ.get("PGHA_TEST_ALL"))

# Marks a test on real containers that gates every change.
# Unmarked tests run with `--all`, with `-k`, or if their file is named.
first_line = pytest.mark.first_line
# Marks a repetition of a scenario that another test has. Of the long runs, only `--soak` has it.
soak = pytest.mark.soak
# Marks a test of the local mode itself. The others go over SSH (tests/over_ssh.py).
local_mode = pytest.mark.local_mode


def extent[T](first: T, everything: T, soaked: T) -> T:
    """Return the value for the current tier: the first tier, `--all`, or `--soak`."""
    return soaked if SOAK else everything if ALL else first


def everything[T](*values: T) -> list[T]:
    """Return test parameters that are used only with `--all` or `--soak`."""
    return list(values) if ALL else []


def one_scenario[T](*values: T) -> list[tuple[T, ...]]:
    """Return test parameters that share one scenario, or with `--soak` get one each."""
    return [(value,) for value in values] if SOAK else [values]


def in_soak[T](*values: T) -> list[T]:
    """Return test parameters that are used only with `--soak`."""
    return list(values) if SOAK else []


def repetitions[T](values: Iterable[T], first: int) -> list[object]:
    """Return test parameters, of which all but the first few are marked `soak`."""
    return [pytest.param(each, marks=[soak] * (at >= first)) for at, each in enumerate(values)]
