"""Reports the round-trip times from the primary, and what they add to each commit. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping

from pgha.checks.findings import fine, warning
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem

# The longest round trip at which tests/lab/test_host_faults.py runs a failover.
MAX_ROUND_TRIP_S = 0.2


def check_latency(
    primary: str, round_trips_s: Mapping[str, float], awaited: int
) -> Iterator[Problem]:
    """Yield the finding about the round trips to the other nodes, if any has responded.

    round_trips_s: by node; NaN if it did not respond.
    awaited: how many other nodes must acknowledge a commit.
    """
    measured = {name: each for name, each in round_trips_s.items() if not math.isnan(each)}
    if not (times := sorted(measured.values())):
        return
    listed = ", ".join(f"{_ms(each)} to {name}" for name, each in measured.items())
    message = f"The round trip from {primary} takes {listed}."
    if not awaited:
        message += " Commits do not wait for it."
    elif len(times) >= awaited:
        cost_s = times[awaited - 1]
        message += f" That adds {_ms(cost_s)} to each commit"
        message += f": one session commits at most {1 / cost_s:,.0f} times a second."
    if times[-1] <= MAX_ROUND_TRIP_S:
        yield fine("latency", None, message)
    else:
        message += f" Failover is tested only up to {_ms(MAX_ROUND_TRIP_S)}."
        yield warning(
            "latency", None, message, Remedy("move a node to a closer host with ", inv("replace"))
        )


def _ms(seconds: float) -> str:
    return f"{1000 * seconds:.{int(seconds < 0.01)}f} ms"
