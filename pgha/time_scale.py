"""PGHA_TIMEOUT_SCALE, which multiplies pgha's time limits for slow machines, such as emulated ones.

A process reads the variable once. The operator passes it to the containers that it creates.

Scale only a limit after which pgha gives up. Do not scale a pause, a threshold that has a meaning,
a limit that the election's safety depends on, or one of days: poll(2) waits for 24 at most.
"""

from __future__ import annotations

import os
from collections.abc import Mapping

from pgha.messages.errors import Usage

VARIABLE = "PGHA_TIMEOUT_SCALE"
MAX_FACTOR = 100


def parse_factor(environ: Mapping[str, str]) -> int:
    """Return the variable's value; 1 if it is unset or empty.

    Raises Usage.
    """
    text = environ.get(VARIABLE) or "1"
    if text not in map(str, range(1, MAX_FACTOR + 1)):
        raise Usage(
            f"{VARIABLE} must be a whole number from 1 to {MAX_FACTOR}, not {text!r}.",
            next=f"unset {VARIABLE}",
        )
    return int(text)


try:
    FACTOR = parse_factor(os.environ)
except Usage:
    # An error during an import would be a stack trace. Loading the settings reports it instead.
    FACTOR = 1


def scaled(seconds: float) -> float:
    """Return a time limit, multiplied by the variable."""
    return seconds * FACTOR


def scale_variables() -> dict[str, str]:
    """Return the environment that gives another process the same limits; empty by default."""
    return {VARIABLE: str(FACTOR)} if FACTOR > 1 else {}
