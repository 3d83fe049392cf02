"""`init --from`: the roles and databases of another server come into this cluster. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from pgha.commands.base import Secret
from pgha.errors import Refused
from pgha.limits import COPY_S, SQL_S
from pgha.operations.conditions import serves
from pgha.operations.plan import Plan, Step, Verb, stages, verb
from pgha.shown import size_shown
from pgha.status.state import ClusterState


@dataclass(frozen=True)
class Elsewhere:
    """What another server has. superuser: it shows us its roles' passwords. databases: those to
    copy, with their bytes. closed: those that we may not connect to."""

    superuser: bool
    databases: Mapping[str, int]
    closed: tuple[str, ...]


def understood(document: Mapping[str, Any], version: int) -> Elsewhere:
    """The answer of the verb `look_at`. version: of the cluster's PostgreSQL.

    Raises Refused with all that keeps the server from being copied.
    """
    theirs = document["version"]
    if theirs > version:
        raise Refused(
            f"The other server is PostgreSQL {theirs}, and this cluster {version}: set"
            f" POSTGRES_VERSION={theirs}, if pgha has that, or take an older server."
        )
    lacking = [
        *(f"the extension {name}: EXTRA_PACKAGES" for name in document["extensions"]),
        *(f"the locale {name}: LOCALES" for name in document["locales"]),
    ]
    if lacking:
        raise Refused(
            "The image lacks what the other server's databases need. Nothing was copied.",
            next="inv build, when the variables name the packages and locales",
            details=tuple(lacking),
        )
    found = document["databases"]
    return Elsewhere(
        document["superuser"],
        {
            each["name"]: each["bytes"]
            for each in found
            # Every server has this one, mostly empty.
            if each["open"] and (each["used"] or each["name"] != "postgres")
        },
        tuple(each["name"] for each in found if not each["open"]),
    )


def taking(found: Elsewhere, server: Secret) -> Callable[[ClusterState], Plan]:
    """Copy all of it, one database after the other. What a run that was cut off has copied whole
    stays as it is."""

    def plan(state: ClusterState) -> Plan:
        # A dry run plans it before there is a cluster.
        name = state.primary.name if state.primary else state.topology.home
        passwords = "true" if found.superuser else None

        def step(title: str, action: Verb) -> Step:
            return Step(title, name, serves(name), action, serves(name))

        secrets = {"server": server}
        return Plan(
            "Copy the other server",
            stages(
                step(
                    "Copy the roles",
                    verb("take_roles", passwords=passwords, timeout_s=SQL_S, secrets=secrets),
                ),
                *(
                    step(
                        f"Copy the database {database}, {size_shown(size)}",
                        verb("take_database", name=database, timeout_s=COPY_S, secrets=secrets),
                    )
                    for database, size in found.databases.items()
                ),
            ),
            notes=_left_out(found),
        )

    return plan


def _left_out(found: Elsewhere) -> tuple[str, ...]:
    """What was not taken over."""
    lines = ["Not copied: settings of the server itself, tablespaces, subscriptions."]
    if found.closed:
        lines.append(f"Not copied, since we may not connect to them: {', '.join(found.closed)}.")
    if found.superuser:
        lines.append("For clients that connect to Pgpool-II without TLS: inv user.passwords")
    else:
        lines.append("Only a superuser sees the roles' passwords; set them: inv user.passwords")
    return tuple(lines)


def compared(text: str) -> tuple[str, ...]:
    """The answer of the verb `rows`, as sentences."""
    rows: dict[str, tuple[int, int]] = json.loads(text)
    here, there = (sum(counts[i] for counts in rows.values()) for i in (0, 1))
    differ = [
        f"{name} has {ours:,} rows here and {theirs:,} there: it was written to meanwhile."
        for name, (ours, theirs) in rows.items()
        if ours != theirs
    ]
    if differ:
        return tuple(differ)
    return (f"All {here:,} rows of {len(rows)} databases are here." if there else "It is empty.",)
