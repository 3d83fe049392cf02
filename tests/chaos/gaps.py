"""Compares the gaps of a random schedule with the bounds of docs/reference/guarantees.md. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from tests import bounds
from tests.chaos.history import Outage
from tests.chaos.schedule import Round

# The row for a fault of the primary; any other makes it silent, or does less.
_ROWS = {
    "kill PostgreSQL": bounds.POSTGRES_EXITS,
    **dict.fromkeys(
        ("kill container", "stop container", "restart container"), bounds.CONTAINER_DIES
    ),
    **dict.fromkeys(
        ("kill a backend", "stop the postmaster", "stop PostgreSQL"), bounds.NOT_SERVING
    ),
}


@dataclass(frozen=True)
class PlayedRound:
    """A round, with the times at which it began, its faults were all undone, and it was healed.

    patient: whether the nodes may have been patient.
    """

    planned: Round
    begun: float
    undone: float
    healed: float
    patient: bool


def excessive_gaps(played: PlayedRound, gaps: Iterable[Outage], timeout_s: float) -> Iterator[str]:
    """Yield a sentence for each gap that ended in the round and was longer than its bound."""
    single = played.planned.single
    if single is None or single.kind.name == "busy CPUs":
        row, since = bounds.ANY_HISTORY, played.undone
    elif single.role == "primary":
        row, since = _ROWS.get(single.kind.name, bounds.SILENT), played.begun
    else:
        row, since = bounds.FOLLOWER_LOST, played.begun
    limit_s = bounds.bound_s(row, timeout_s, patient=played.patient)
    for gap in gaps:
        ended = gap.begun + gap.length_s
        if ended <= played.healed and ended - max(gap.begun, since) > limit_s:
            faults = "; ".join(map(str, played.planned.faults))
            yield (
                f"round {played.planned.number} ({faults}): {gap.client} wrote nothing for "
                f"{gap.length_s:.1f} s, and the bound is {limit_s:g} s"
            )
