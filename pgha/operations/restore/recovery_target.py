"""Parses the recovery target of `restore --to`."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from pgha.commands.lsn import format_lsn, parse_lsn
from pgha.messages.errors import Usage
from pgha.operations.restore.times import EXAMPLES, is_relative, parse_time
from pgha.protocol.recovery import (
    BACKUP_LABEL_PREFIX,
    BEFORE_XID_PREFIX,
    LATEST,
    RecoveryTarget,
    format_exact_time,
)
from pgha.protocol.undo import XID_MODULUS

Moment = RecoveryTarget  # The name of this type in earlier releases.
_LABEL = re.compile(r"\d{8}-\d{6}F(_\d{8}-\d{6}I)?")
_LSN = re.compile(r"[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}")


def target_as_text(to: str | datetime) -> str:
    """Return a target as the text for `--to`.

    Raises Usage for a datetime without a zone.
    """
    if isinstance(to, str):
        return to
    if to.utcoffset() is None:
        raise Usage(f"The datetime {to} has no time zone. Add one, such as tzinfo=UTC.")
    return format_exact_time(to)


def time_target(when: datetime) -> RecoveryTarget:
    return RecoveryTarget("time", when.astimezone(UTC).isoformat(sep=" "), when)


def parse_target(text: str, now: datetime | None = None) -> RecoveryTarget:
    """Parse the value of `--to`.

    now: the time from which `10 minutes ago` counts; None uses this machine's clock.

    Raises Usage for an invalid target, and for a time that has no zone or is ambiguous.
    """
    kind, colon, value = text.partition(":")
    if text == "latest":
        return LATEST
    if _LSN.fullmatch(text):
        return RecoveryTarget("lsn", format_lsn(parse_lsn(text)))
    if colon and kind in ("xid", "before"):
        if not (value.isascii() and value.isdecimal() and len(value) <= 20):
            raise Usage(f"Invalid transaction ID {value!r}. Use a number, such as {kind}:812.")
        # pg_current_xact_id() includes an epoch, which the WAL does not.
        return RecoveryTarget(
            "xid", BEFORE_XID_PREFIX * (kind == "before") + str(int(value) % XID_MODULUS)
        )
    if _LABEL.fullmatch(label := text.removeprefix("backup:")):
        return RecoveryTarget("name", BACKUP_LABEL_PREFIX + label)
    if colon and kind == "point":
        if not value or len(value.encode()) > 63 or not value.isprintable():
            raise Usage(f"Invalid restore point {value!r}. Use 1 to 63 bytes of printable text.")
        return RecoveryTarget("name", value)
    found = parse_time(text, now or datetime.now(UTC))
    if found is None:
        raise Usage(
            f"Invalid recovery target {text!r}. Use latest, an LSN, xid:NUMBER, before:NUMBER, "
            f"point:NAME, backup:LABEL, or a time such as {EXAMPLES}."
        )
    return time_target(found)


def interpretation_note(text: str, target: RecoveryTarget) -> str:
    """Return a note on how `text` was interpreted, or "" if it would only repeat the text."""
    typed = " ".join(text.split())
    if target.at is None or typed == format_exact_time(target.at):
        return ""
    clock = ", based on this machine's clock" if is_relative(text) else ""
    return f"'{typed}' is interpreted as {format_exact_time(target.at)}{clock}."
