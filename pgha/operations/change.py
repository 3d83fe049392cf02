"""Types for a difference between a cluster and its settings, and the cost of applying it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from pgha.settings.consequences import Cost as Cost


@dataclass(frozen=True)
class Change:
    """A setting, or a part of a node, that `apply` will change.

    name: the variable, setting or part.
    now: the current value, formatted for display; a secret shows as ***.
    will_be: the new value, formatted in the same way.
    cost: how much the change disturbs clients.
    nodes: the names of the nodes on which the value differs.
    price: a description of the disturbance if `cost` alone does not cover it; else "".
    warning: a consequence that the user must not overlook, or "".
    """

    name: str
    now: str
    will_be: str
    cost: Cost
    nodes: tuple[str, ...]
    price: str = ""
    warning: str = ""

    def as_dict(self) -> dict[str, object]:
        """Return the change as a JSON-compatible dict."""
        return {
            "name": self.name,
            "now": self.now,
            "will_be": self.will_be,
            "costs": self.cost.name.lower(),
            "nodes": list(self.nodes),
            "warning": self.warning or None,
        }


RESTART_DOWNTIME = "a few seconds of downtime; pooler clients wait, others are disconnected"
_ON_ONE_NODE = {
    Cost.PGPOOL: "a restart of Pgpool-II; its clients are disconnected",
    Cost.RESTART: f"a restart, with {RESTART_DOWNTIME}",
    Cost.POOLER: "a new pooler, with a few seconds of downtime for its clients",
}


def with_single_node_costs(changes: Iterable[Change]) -> Iterator[Change]:
    """Yield the changes with their costs reworded for a cluster of one node.

    No other node can serve the clients there, so each kind of downtime gets one warning.
    """
    not_yet_warned = dict(_ON_ONE_NODE)
    for change in changes:
        price, warning = change.price or change.cost.words, change.warning
        for cost, words in _ON_ONE_NODE.items():
            price = price.replace(cost.words, words)
            if words in price and not_yet_warned.pop(cost, ""):
                warning = f"{warning} This needs {words}.".strip()
        yield replace(change, price=price, warning=warning)


def merge_changes(found: Iterable[Change]) -> tuple[Change, ...]:
    """Merge changes of the same name into one change that lists all their nodes."""
    by_name = dict[str, Change]()
    for change in found:
        known = by_name.get(change.name, change)
        more = "" if change.warning in known.warning else change.warning
        by_name[change.name] = replace(
            known,
            nodes=tuple(dict.fromkeys(known.nodes + change.nodes)),
            cost=max(known.cost, change.cost),
            warning=f"{known.warning} {more}".strip(),
        )
    return tuple(by_name.values())


def port_change_warning(now: str, will_be: str) -> str:
    """Return a warning that lists the published ports which open and close.

    Each argument is a space-separated list of endpoints such as `10.0.0.1:5432`.
    """
    before, after = set(now.split()), set(will_be.split())
    moves = (("Opens", after - before), ("Closes", before - after))
    return " ".join(f"{verb} {', '.join(sorted(ports))}." for verb, ports in moves if ports)
