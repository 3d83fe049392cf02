"""Parses the lines of a node's journal.

No other module knows their format. Pure. A verb's line is {at, verb, by, args, result, seconds}, in
which `at` is the end time. An agent's event is {at, event, by, term, text, …}. `by` is "agent",
"user@host: command" (an operator), "main" or "".
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import Any

from pgha.commands.base import Command
from pgha.commands.lsn import parse_lsn
from pgha.programs.sending import program
from pgha.protocol import paths

# The event in which `failover --force` records which writes it may have lost.
ACCEPTED_LOSS = "accepted-loss"
# The event before a drill's database is dropped. Its text ends with the database's OID.
DROPS_DATABASE = "drill-database"
# The result of a refused or failed verb starts with its error code; a successful result never does.
_FAILURE = re.compile(r"[a-z][a-z0-9-]*: ")
# The result of `rewind` starts with this text if the rewind changed anything.
_REWOUND_PREFIX = "rewound to "
# A node writes these entries for a term only once that term has a primary, so everything after them
# in the same journal is later than that primary's promotion. A vote proves no such thing, because
# its term may never have had a primary.
_ENTRIES_PROVING_A_PRIMARY = ("serve", "follow", "promote", "opened", "rejoined", "passed-over")


class Who(Enum):
    """The kind of requester: an operator's command, an agent, or the node's main process."""

    OPERATOR = "operator"
    AGENT = "agent"
    NODE = "node"


@dataclass(frozen=True)
class By:
    """The requester of a journal entry.

    who: the kind of requester.
    operator: an operator's `user@host`.
    command: the operator's command, such as `failover`; "" if not recorded.
    """

    who: Who
    operator: str = ""
    command: str = ""

    @classmethod
    def of(cls, text: str) -> By:
        """Parse the `by` field of a journal line."""
        if text == "agent":
            return cls(Who.AGENT)
        if text == "main":
            return cls(Who.NODE)
        operator, _, command = text.partition(": ")
        return cls(Who.OPERATOR, operator, command) if operator else cls(Who.NODE)


@dataclass(frozen=True)
class Entry:
    """One journal line: a call of a verb, or an event that the agent logged.

    node: the node whose journal has the line.
    index: the line's position in that journal.
    at: the end time in UTC, by the node's own clock.
    by: the requester.
    verb: the verb's name; "" for an agent's event.
    event: the event's name; "" for a verb.
    ok: the verb succeeded.
    result: the verb's result or error message.
    seconds: the duration of the verb, or of the command that logged the event; 0 if unknown.
    known_term: the latest term whose primary the node knew of at this point. It orders entries
        independently of clocks.
    fields: the verb's arguments, or all fields of the event.
    """

    node: str
    index: int
    at: datetime
    by: By
    verb: str = ""
    event: str = ""
    ok: bool = True
    result: str = ""
    seconds: float = 0.0
    known_term: int = 0
    fields: Mapping[str, Any] = field(default_factory=dict)

    @property
    def began(self) -> datetime:
        return self.at - timedelta(seconds=self.seconds)

    @property
    def term(self) -> int | None:
        return _as_int(self.fields.get("term"))

    @property
    def rewound(self) -> bool:
        """True for a `rewind` that changed the data, as opposed to one that only checked."""
        return self.verb == "rewind" and self.result.startswith(_REWOUND_PREFIX)

    def text(self, key: str) -> str:
        """Return a string field, or "" if the entry has no such string."""
        value = self.fields.get(key)
        return value if isinstance(value, str) else ""

    def seconds_of(self, key: str) -> float | None:
        """Return a duration field in seconds, or None if it is missing or invalid."""
        value = self.fields.get(key)
        if isinstance(value, bool) or not isinstance(value, int | float):
            return None
        return float(value) if value >= 0 else None

    def lsn(self) -> int | None:
        """Return the `lsn` field, or None.

        Verbs write it in PostgreSQL's notation, and reports write it as a number.
        """
        value = self.fields.get("lsn")
        if isinstance(value, int) and not isinstance(value, bool):
            return value
        try:
            return parse_lsn(value) if isinstance(value, str) else None
        except ValueError:
            return None

    def names(self, key: str) -> tuple[str, ...]:
        """Return a field that lists nodes, either as a JSON array or separated by commas."""
        value = self.fields.get(key)
        if isinstance(value, str):
            value = value.split(",")
        return tuple(str(v) for v in value if v) if isinstance(value, list) else ()


def append_event_command(by: str, event: str, text: str, seconds: float = 0.0) -> Command:
    """Return the command that appends an operator's event to the journal in a node's container."""
    words = (*program("journal.py"), str(paths.JOURNAL), by, event, text, f"{seconds:.3f}")
    return Command(words, user="postgres")


def parse_journal(node: str, lines: tuple[str, ...]) -> tuple[tuple[Entry, ...], int]:
    """Parse a journal into its entries, and count the lines that are truncated or corrupt."""
    entries = tuple(_with_known_terms(_parse_lines(node, lines)))
    return entries, len(lines) - len(entries)


def _parse_lines(node: str, lines: tuple[str, ...]) -> Iterator[Entry]:
    for index, line in enumerate(lines):
        try:
            yield _parse_entry(node, index, json.loads(line))
        except ValueError, TypeError, KeyError, AttributeError, OverflowError:
            continue


def _parse_entry(node: str, index: int, document: Mapping[str, Any]) -> Entry:
    at = datetime.fromisoformat(document["at"])
    at = at.replace(tzinfo=UTC) if at.tzinfo is None else at.astimezone(UTC)
    by = By.of(str(document.get("by") or ""))
    if "event" in document:
        event = Entry(node, index, at, by, event=str(document["event"]), fields=document)
        return replace(event, seconds=event.seconds_of("seconds") or 0.0)
    result = str(document.get("result") or "")
    recorded_ok = document.get("ok")
    return Entry(
        node,
        index,
        at,
        by,
        verb=str(document["verb"]),
        ok=recorded_ok if isinstance(recorded_ok, bool) else _FAILURE.match(result) is None,
        result=result,
        seconds=float(document.get("seconds") or 0.0),
        fields=dict(document.get("args") or {}),
    )


def _with_known_terms(entries: Iterator[Entry]) -> Iterator[Entry]:
    """Yield each entry with `known_term` set to the latest term that had a primary by then."""
    term = 0
    for entry in entries:
        if entry.ok and (entry.event or entry.verb) in _ENTRIES_PROVING_A_PRIMARY:
            term = max(term, entry.term or 0)
        yield replace(entry, known_term=term)


def _as_int(value: object) -> int | None:
    """Return a value as an integer, or None.

    Verb arguments are strings, but event fields are numbers.
    """
    if isinstance(value, bool):
        return None
    if isinstance(value, int):
        return value
    return int(value) if isinstance(value, str) and value.isdecimal() else None
