"""Finds in the journals who set the values that `apply` is about to change. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

from pgha.history.journal import Entry
from pgha.operations.change import Change
from pgha.operations.effects import Effect
from pgha.operations.plan import Plan

# Stands for an empty value, as in the table of `apply`. Up to 0.6.0, the journal has nothing there.
_EMPTY = "-"


def journal_text(plan: Plan) -> str:
    """Describe an applied plan for `history`, in the form that `with_authors` reads."""
    changes = ", ".join(
        f"{c.name} from {c.now or _EMPTY} to {c.will_be or _EMPTY}" for c in plan.changes or ()
    )
    return f"{plan.title}: {changes}" if changes else plan.title


def with_authors(plan: Plan, entries: Iterable[Entry], operator: str) -> Plan:
    """Name the author of each value that another operator set, or that the plan sets back.

    Setting another operator's value back is an effect, which is confirmed at a terminal.
    """
    applied = sorted((e for e in entries if e.event == "applied"), key=lambda e: e.at, reverse=True)
    changes, effects = list[Change](), list(plan.effects)
    for change in plan.changes or ():
        name, now = re.escape(change.name), re.escape(change.now) or f"{_EMPTY}?"
        entry = next((e for e in applied if re.search(f"[:,] {name} from ", e.text("text"))), None)
        found = entry and re.search(f"[:,] {name} from (.*?) to {now}(, |$)", entry.text("text"))
        note = ""
        if entry and found:
            when, author = f"{entry.at:%Y-%m-%d %H:%M} UTC", entry.by.operator
            origin = f"{author} set {change.name} to {change.now or _EMPTY} on {when}."
            # Secrets are shown alike, so any change of one may be a return to its old value.
            reverts = (found[1] or _EMPTY) == (change.will_be or _EMPTY)
            is_foreign = author != operator
            if reverts and is_foreign:
                message = f"{origin} Your files undo that. If they are stale, update them first."
                effects.append(Effect("reverted-setting", message, (change.name,), loses_data=True))
            elif reverts or is_foreign:
                note = origin
        changes.append(replace(change, warning=f"{change.warning} {note}".strip()))
    return replace(plan, changes=tuple(changes), effects=tuple(effects))
