"""A verb's arguments."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from pgha.commands.lsn import parse_lsn
from pgha.node.errors import Failed


class Args:
    """A verb's arguments as text or JSON; every reader raises Failed("usage") for what is missing
    or does not fit."""

    def __init__(self, values: Mapping[str, Any]) -> None:
        self._values = dict(values)

    def text(self, key: str, default: str | None = None) -> str:
        value = self._values.pop(key, default)
        if not isinstance(value, str):
            raise Failed("usage", f"{key}= is missing or is not a string.")
        return value

    def number(self, key: str, default: float | None = None) -> float:
        value = self._values.pop(key, default)
        try:
            return float(value)
        except (TypeError, ValueError) as error:
            raise Failed("usage", f"{key}= is missing or is not a number.") from error

    def term(self) -> int:
        value = self.number("term")
        if value != int(value) or not 0 < value < 0xFFFFFFFF:
            raise Failed("usage", "term= must be a positive integer.")
        return int(value)

    def lsn(self, key: str) -> int | None:
        value = self._values.pop(key, None)
        if value in (None, ""):
            return None
        try:
            return int(value) if isinstance(value, int) else parse_lsn(str(value))
        except ValueError as error:
            raise Failed("usage", f"{key}= is not a valid LSN.") from error

    def names(self, key: str) -> tuple[str, ...]:
        value = self._values.pop(key, "")
        parts = value if isinstance(value, list) else str(value).split(",")
        return tuple(str(p) for p in parts if p)

    def table(self, key: str) -> Mapping[str, Any]:
        value = self._values.pop(key, None)
        if not isinstance(value, dict):
            raise Failed("usage", f"{key}= is missing or is not a JSON object.")
        return value

    def flag(self, key: str, default: bool = False) -> bool:
        return str(self._values.pop(key, default)).lower() in ("true", "1", "yes", "on")

    def only(self, known: Sequence[str]) -> None:
        """Refuse what nobody asks for, before anything is done: a misspelt `lsn` is not none."""
        unknown = sorted(self._values.keys() - set(known))
        if unknown:
            raise Failed("usage", f"Unknown arguments: {', '.join(unknown)}.")
