"""The result of a rotation."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from pgha.messages.advice import AGAIN
from pgha.messages.errors import Failed
from pgha.messages.problem import Problem
from pgha.operations.execute import Outcome
from pgha.protocol.rotation import ACCEPTED, REJECTED, AttemptResult

# The result for a secret that cannot be tried without a risk, and was compared instead.
REPLACED = "replaced"


@dataclass(frozen=True)
class OldSecret:
    """A secret whose old value no longer works.

    secret: its name, such as `POSTGRES_PASSWORD` or `agent.key`.
    result: `rejected` if the old value was tried; `replaced` if it was only compared with the new.
    places: where that was done.
    """

    secret: str
    result: str
    places: tuple[str, ...]


@dataclass(frozen=True)
class Rotation:
    """The result of `Cluster.rotate` and `Cluster.rotate_ca`.

    outcome: the steps and the notes.
    old_secrets: what was replaced, and how that was verified.
    remaining: what only a person can do. Each item's `subject` names the secret.
    """

    outcome: Outcome
    old_secrets: tuple[OldSecret, ...] = ()
    remaining: tuple[Problem, ...] = ()

    def __str__(self) -> str:
        return str(self.outcome)


def are_all_rejected(attempts: Iterable[AttemptResult]) -> bool:
    return all(each["result"] == REJECTED for each in attempts)


def summarize(attempts: list[AttemptResult]) -> Iterator[OldSecret]:
    """Yield one entry for each secret. Raises Failed unless every attempt was rejected."""
    faults = [
        f"The old value of {each['secret']} still works at {each['where']}."
        if each["result"] == ACCEPTED
        else f"The new value of {each['secret']} does not work at {each['where']}."
        for each in attempts
        if each["result"] != REJECTED
    ]
    if faults:
        raise Failed(faults[0], details=tuple(faults[1:]), next=AGAIN)
    for secret in dict.fromkeys(each["secret"] for each in attempts):
        places = tuple(each["where"] for each in attempts if each["secret"] == secret)
        yield OldSecret(secret, REJECTED, places)
