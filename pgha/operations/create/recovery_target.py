"""Which moment of a cluster's past `restore --to` names."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime

from pgha.commands.lsn import parse_lsn, show_lsn
from pgha.errors import Usage
from pgha.operations.create.times import EXAMPLES, is_relative, time_of

_LSN = re.compile(r"[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}")


@dataclass(frozen=True)
class Moment:
    """kind: how it is named, as in PostgreSQL's `recovery_target_…`: `time`, `lsn`, `xid`, `name`;
    "": the end of the WAL. value: what PostgreSQL is told. at: a time's own."""

    kind: str = ""
    value: str = ""
    at: datetime | None = None

    def __str__(self) -> str:
        """For a sentence: «as it was at …»."""
        if self.at is not None:
            return exact(self.at)
        names = {"lsn": "LSN", "xid": "transaction", "name": "the restore point"}
        return f"{names[self.kind]} {self.value}" if self.kind else "its last commit"

    @property
    def typed(self) -> str:
        """As `--to` takes it."""
        prefix = {"name": "point:", "xid": "xid:"}.get(self.kind, "")
        return exact(self.at) if self.at else prefix + self.value or "latest"

    @property
    def lsn(self) -> int | None:
        return parse_lsn(self.value) if self.kind == "lsn" else None

    @property
    def is_searched(self) -> bool:
        """Whether only a replay finds out where it is, if anywhere."""
        return self.kind in ("xid", "name")


LATEST = Moment()


def exact(moment: datetime) -> str:
    """A time with all that was said of it."""
    text = moment.astimezone(UTC).replace(tzinfo=None).isoformat(sep=" ")
    return f"{text}Z"


def as_text(to: str | datetime) -> str:
    """Return what `--to` would be given. Raises Usage for a datetime without a zone."""
    if isinstance(to, str):
        return to
    if to.utcoffset() is None:
        raise Usage(f"The datetime {to} has no time zone. Add one, such as tzinfo=UTC.")
    return exact(to)


def at_time(when: datetime) -> Moment:
    return Moment("time", when.astimezone(UTC).isoformat(sep=" "), when)


def moment_of(text: str, now: datetime | None = None) -> Moment:
    """Read `--to`. now: what `10 minutes ago` counts from; None: this machine's clock.

    Raises Usage for what is no moment, and for a time without a zone or with two meanings.
    """
    kind, colon, value = text.partition(":")
    if text == "latest":
        return LATEST
    if _LSN.fullmatch(text):
        return Moment("lsn", show_lsn(parse_lsn(text)))
    if colon and kind == "xid":
        if not (value.isascii() and value.isdecimal()):
            raise Usage(f"Invalid transaction ID {value!r}. Use a number, such as xid:812.")
        return Moment("xid", value)
    if colon and kind == "point":
        if not value or len(value.encode()) > 63 or not value.isprintable():
            raise Usage(f"Invalid restore point {value!r}. Use 1 to 63 bytes of printable text.")
        return Moment("name", value)
    found = time_of(text, now or datetime.now(UTC))
    if found is None:
        raise Usage(
            f"Invalid recovery target {text!r}. Use latest, an LSN, xid:NUMBER, point:NAME, or a "
            f"time such as {EXAMPLES}."
        )
    return at_time(found)


def read_as(text: str, moment: Moment) -> str:
    """Return the sentence that says how `text` was read; "" if it would only repeat the text."""
    typed = " ".join(text.split())
    if moment.at is None or typed == exact(moment.at):
        return ""
    clock = ", based on this machine's clock" if is_relative(text) else ""
    return f"'{typed}' is interpreted as {exact(moment.at)}{clock}."
