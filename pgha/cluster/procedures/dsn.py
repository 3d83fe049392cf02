"""`dsn`: the addresses at which applications reach the cluster."""

from __future__ import annotations

from collections.abc import Mapping

from pgha.checks.publishing import without_address
from pgha.cluster.context import Context
from pgha.cluster.procedures.certificates import local_authority
from pgha.errors import Refused, Usage
from pgha.settings.dsn import Door, forms
from pgha.settings.topology import Topology


def published(context: Context) -> Topology:
    """Return the nodes with their addresses outside Docker. Raises Refused."""
    topology = context.located().topology
    if lacking := without_address(topology.nodes):
        raise Refused(" ".join(lacking), next="inv doctor")
    return topology


def all_forms(
    context: Context,
    user: str | None,
    database: str,
    *,
    direct: bool,
    pooler: bool,
    inside: bool,
    read: bool = False,
) -> Mapping[str, str]:
    """Return the connection string for each driver. Raises Usage, Refused."""
    settings = context.settings
    if pooler and read:
        raise Usage("--pooler: the pooler leads to the primary, and --read to a standby.")
    if pooler and (direct or not settings.pooler_port):
        why = "--direct is another way" if direct else "POOLER_PORT=0: there is no pooler"
        raise Usage(f"--pooler: {why}.")
    outside = bool(settings.publish) and not inside
    authority = str(local_authority(context)) if outside else ""
    topology = published(context) if outside else context.access.topology
    role = user or settings.postgres_user
    return forms(Door(topology, settings, role, database, direct or read, authority, pooler, read))


def one_form(found: Mapping[str, str], form: str) -> str:
    """Pick one of `all_forms`. Raises Usage."""
    if form not in found:
        raise Usage(f"--for takes one of {', '.join(found)}; {form!r} is none of them.")
    return found[form]
