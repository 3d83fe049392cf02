"""Lists what the changes of an `apply` give up, and the way back. Does no I/O.

A variable declares its tradeoff in `settings/variables.py`, and `server_tradeoffs.py` has those of
PostgreSQL's settings. This module decides which of them a change incurs.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import assert_never

from pgha.operations.apply.differences import node_values, server_values
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.server_tradeoffs import SERVER_SETTINGS
from pgha.operations.change import Change
from pgha.operations.effects import Effect
from pgha.protocol import paths
from pgha.protocol.server_guards import is_off
from pgha.settings.allow import read_allow, widening_entries
from pgha.settings.consequences import QUORUM_LOSSES, Tradeoff, When
from pgha.settings.repositories import repository_of
from pgha.settings.variables import BY_NAME
from pgha.status.backups import format_utc_time, repository_status, repository_views
from pgha.status.state import ClusterState

# The names of all nodes are judged as one setting, whichever variables list them.
NODES = "nodes"
_MEMBERSHIP = Tradeoff(
    {
        When.REDUCED: "{gone} will leave the cluster, and no longer vote or receive its commits.",
        When.ONE_NODE_REMAINS: "{new} will have the only current copy, and there will be no "
        "failover.",
        When.TWO_NODES_REMAIN: "If the primary's host is lost, there is no automatic failover.",
        **QUORUM_LOSSES,
    },
    way_back="restore the lines for {gone} in the env file and run inv apply",
    needs_yes=When.ONE_NODE_REMAINS,
)


@dataclass(frozen=True)
class _Outcome:
    """What one `apply` makes of a cluster.

    old: the previous value of each setting that changes.
    new: the value of every setting afterwards.
    had_quorum_commit: before, a commit waited for a majority on at least one node.
    has_quorum_commit: it does so afterwards.
    """

    old: Mapping[str, str]
    new: Mapping[str, str]
    had_quorum_commit: bool
    has_quorum_commit: bool

    def before(self, name: str) -> str:
        return self.old.get(name, self.after(name))

    def after(self, name: str) -> str:
        return self.new.get(name, "")


def tradeoffs(
    state: ClusterState, pairs: Collection[NodeDiff], changes: Collection[Change]
) -> Iterator[tuple[Effect, bool]]:
    """Yield what each change gives up, and whether that needs --yes without a terminal."""
    wanted = next(iter(pairs)).wanted.files
    outcome = _Outcome(
        old=_old_values(pairs, changes),
        new={**_values(wanted), NODES: " ".join(pair.now.name for pair in pairs)},
        had_quorum_commit=any(_has_quorum_commit(pair.now.files) for pair in pairs),
        has_quorum_commit=_has_quorum_commit(wanted),
    )
    for name in outcome.old:
        tradeoff = _tradeoff_of(name)
        if tradeoff is None or not _has_effect(name, outcome):
            continue
        losses = [text for when, text in tradeoff.losses.items() if _is_change(when, name, outcome)]
        if losses:
            template = f"{name}: {' '.join(losses)} To go back, {tradeoff.way_back}."
            text = template.format_map(_placeholders(name, outcome, state))
            loses_data, needs_yes = (
                when is not None and _is_change(when, name, outcome)
                for when in (tradeoff.loses_data, tradeoff.needs_yes)
            )
            yield Effect("given-up", text, (name,), loses_data), needs_yes


def _tradeoff_of(name: str) -> Tradeoff | None:
    if name in BY_NAME:
        return BY_NAME[name].tradeoff
    if name in SERVER_SETTINGS:
        return SERVER_SETTINGS[name].tradeoff
    return _MEMBERSHIP if name == NODES else None


def _has_effect(name: str, outcome: _Outcome) -> bool:
    """Tell whether the variable that this one needs is turned on, both before and afterwards."""
    needed = BY_NAME[name].needs if name in BY_NAME else ""
    return not needed or all(map(_entries, (outcome.before(needed), outcome.after(needed))))


def _is_change(when: When, name: str, outcome: _Outcome) -> bool:
    """Tell whether a setting changes in the way that `when` describes."""
    old, new = outcome.before(name), outcome.after(name)
    match when:
        case When.TURNED_OFF:
            return bool(_entries(old)) and not _entries(new)
        case When.FIRST_SET:
            return not old
        case When.REPLACED:
            return bool(_entries(old))
        case When.MOVED:
            return bool(old and new)
        case When.EXTENDED:
            return bool(_entries(new) - _entries(old))
        case When.REDUCED:
            # This address includes all others.
            return bool(_entries(old) - _entries(new)) and new != "0.0.0.0"
        case When.LOWERED:
            return int(new) < int(old)
        case When.TIGHTENED:
            return int(new) != 0 and (int(old) == 0 or int(new) < int(old))
        case When.NO_LONGER_AUTO:
            return old == "auto"
        case When.MADE_REQUIRED:
            return new == "required"
        case When.MADE_OPTIONAL:
            return (old, new) == ("required", "on")
        case When.ADMITS_FEWER:
            superuser = outcome.after("POSTGRES_USER")
            return bool(widening_entries(read_allow(new), read_allow(old), superuser))
        case When.REPOSITORY_LEFT:
            return old not in ("", outcome.after("BACKUP_REPO"), outcome.after("BACKUP_2_REPO"))
        case When.ONE_NODE_REMAINS:
            return len(new.split()) == 1
        case When.TWO_NODES_REMAIN:
            return len(new.split()) == 2 and len(old.split()) > 2
        case When.QUORUM_COMMIT_ENDS:
            return outcome.had_quorum_commit and not outcome.has_quorum_commit
        case When.QUORUM_NEEDS_BOTH_NODES:
            was_a_pair = name == NODES and len(old.split()) == 2
            is_a_pair = len(outcome.after(NODES).split()) == 2
            return outcome.has_quorum_commit and is_a_pair and not was_a_pair
        case _:
            assert_never(when)


def _placeholders(name: str, outcome: _Outcome, state: ClusterState) -> dict[str, str]:
    """Return the values that the texts of a `Tradeoff` may name."""
    old = outcome.before(name).replace("${VOLUME_ROOT}", outcome.before("VOLUME_ROOT"))
    new = outcome.after(name)
    return {
        "old": old,
        "new": new,
        "gone": " and ".join(sorted(_entries(old) - _entries(new))),
        "line": _old_line(name, old),
        "since": _earliest_restore(state, repository_of(name)),
    }


def _old_line(name: str, old: str) -> str:
    if name not in BY_NAME:
        return f"{name} = '{old}'"
    if BY_NAME[name].masked:
        return f"the previous {name}"
    return f"{name}={shlex.quote(old) if old else ''}"


def _earliest_restore(state: ClusterState, number: int) -> str:
    """Return a clause with the earliest time that a repository can restore; "" if unknown."""
    status = repository_status(repository_views(state).get(number, state))
    if status is None or status.repository != number or not status.restores_from:
        return ""
    return f", which reaches back to {format_utc_time(status.restores_from)}"


def _entries(value: str) -> set[str]:
    """Return the words of a value; none if it turns its feature off."""
    words = value.replace(",", " ").split()
    return {word for word in words if not is_off(word) and word not in ("none", "replica")}


def _has_quorum_commit(files: Mapping[str, str]) -> bool:
    return node_values(files).get("quorum_commit") is True


def _values(files: Mapping[str, str]) -> dict[str, str]:
    """Return the variables and PostgreSQL's settings that a node's files record."""
    found = dict[str, str]()
    if copy := files.get(str(paths.VARIABLES)):
        found = {name: each.default for name, each in BY_NAME.items()}
        found |= json.loads(copy)["variables"]
    found |= {name: each.default for name, each in SERVER_SETTINGS.items() if each.default}
    return found | server_values(files)


def _old_values(pairs: Collection[NodeDiff], changes: Collection[Change]) -> dict[str, str]:
    """Return the old value of each setting that changes on any node."""
    # The nodes' copy of the variables has no secrets, and early releases wrote none.
    has_copy = any(str(paths.VARIABLES) in pair.now.files for pair in pairs)
    of_variables = (c for c in changes if c.name in BY_NAME and c.name != "PUBLISH")
    found = {c.name: c.now for c in of_variables if BY_NAME[c.name].masked or not has_copy}
    for pair in (each for each in pairs if node_values(each.now.files)):
        now, after = _values(pair.now.files), _values(pair.wanted.files)
        found |= {name: old for name, old in now.items() if old != after.get(name)}
    if joining_or_leaving := {c.name for c in changes if c.nodes == (c.name,)}:
        found[NODES] = " ".join(joining_or_leaving ^ {pair.now.name for pair in pairs})
    return {name: "" if old in ("-", "none") else old for name, old in found.items()}
