"""Connects each verb of `pgha.protocol.verbs` to the code that runs it."""

from __future__ import annotations

import importlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from pgha.protocol import paths
from pgha.protocol.calls import Call

C = TypeVar("C", bound=Call[Any])
# These modules are imported in order until the verb is found. Imports take time, and clients wait
# for the first module's verbs.
GROUPS = (
    *("roles", "proxies", "contents", "drill", "hand_edits"),
    *("hosts", "backups", "migrate", "upgrade", "undo", "update", "rotate"),
)


@dataclass(frozen=True)
class Handler:
    """How to run one verb.

    declared: the verb's class in the protocol.
    run: the function that implements the verb.
    lock: the lock that an Operation holds while it runs.
    full: the verb's report includes Pgpool-II and the disks, which takes longer.
    """

    declared: type[Call[Any]]
    run: Callable[[Any], object]
    lock: Path | None
    full: bool


HANDLERS: dict[str, Handler] = {}


def on(
    verb: type[C], run: Callable[[C], object], *, lock: Path | None = paths.LOCK, full: bool = False
) -> None:
    """Register the function that runs a verb."""
    HANDLERS[verb.verb] = Handler(verb, run, lock, full)


def find(name: str) -> Handler | None:
    for group in GROUPS:
        if name not in HANDLERS:
            importlib.import_module(f"pgha.node.verbs.{group}")
    return HANDLERS.get(name)
