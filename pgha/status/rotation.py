"""Reports a rotation of secrets that has begun but not finished. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.protocol.rotation import AUTHORITY, SECRETS
from pgha.status.state import ClusterState


def unfinished_rotations(state: ClusterState) -> set[str]:
    return {each for node in state.nodes if node.report for each in node.report.rotations}


def unfinished_rotation_problems(state: ClusterState) -> Iterator[Problem]:
    found = unfinished_rotations(state)
    if SECRETS in found:
        message = "A rotation is running, or was interrupted. Old secrets may still work."
        yield Problem("rotation-unfinished", None, message, inv("rotate"))
    if AUTHORITY in found:
        message = "The nodes trust a new CA, and the old one is not dropped yet."
        remedy = Remedy("give every client the file that ", inv("certificates"), " writes")
        yield Problem(
            "ca-changing", None, message, remedy.then(inv("rotate", ca=True, finish=True))
        )
