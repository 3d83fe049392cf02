"""`db.delete`: drop a database."""

from __future__ import annotations

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import psql_on_primary, read_catalog
from pgha.operations import policies
from pgha.operations.databases.catalog import check_name
from pgha.operations.databases.delete import db_delete
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan
from pgha.status.state import ClusterState


def delete(context: Context, name: str, *, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """Drop the database, if `confirm` returns True."""
    check_name(name)

    def plan(state: ClusterState) -> Plan:
        psql = psql_on_primary(context, state)
        return db_delete(name, psql, read_catalog(context, psql))

    return context.changing.change(
        policies.DB_DELETE, plan, dry_run=dry_run, confirm=confirm, hold=False
    )
