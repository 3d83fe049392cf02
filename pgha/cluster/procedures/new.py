"""`new`: write an env file."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class NewFiles:
    """path: the env file."""

    path: Path


def new(name: str, hosts: Sequence[str], root: Path | None, *, dry_run: bool) -> NewFiles:
    raise NotImplementedError
