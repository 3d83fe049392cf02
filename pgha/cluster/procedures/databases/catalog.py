"""`db.list` and `user.list`, and the helpers with which other commands query the primary."""

from __future__ import annotations

from pgha.cluster.context import Context
from pgha.limits import SQL_S
from pgha.messages.advice import inv
from pgha.messages.errors import Failed
from pgha.messages.program_output import error_lines
from pgha.operations.databases.catalog import Catalog, Database, User, parse, query
from pgha.operations.databases.psql import Psql
from pgha.operations.primary import require_primary
from pgha.status.state import ClusterState
from pgha.waiting import Deadline


def list_databases(context: Context) -> tuple[Database, ...]:
    """Return the databases. Raises Refused without a primary."""
    return read_catalog(context, psql_on_primary(context), sizes=True).listed_databases()


def list_users(context: Context) -> tuple[User, ...]:
    """Return the roles. Raises Refused without a primary."""
    return read_catalog(context, psql_on_primary(context)).listed_users()


def psql_on_primary(context: Context, state: ClusterState | None = None) -> Psql:
    """Return a psql command builder for the primary.

    Raises Refused without a primary.
    state: the cluster's state; None: observe the nodes now.
    """
    if state is None:
        context.access.ensure_docker_access()
        state = context.access.whole(patient=True)
    primary = require_primary(state)
    return Psql(context.settings, state.topology.node(primary.name))


def read_catalog(context: Context, psql: Psql, *, sizes: bool = False) -> Catalog:
    """Read the current databases and roles from the primary."""
    return parse(query_value(context, psql, query(sizes=sizes)))


def query_value(context: Context, psql: Psql, text: str, database: str = "postgres") -> str:
    """Run a query and return its single value, which is hidden from observers.

    Raises Failed.
    """
    host = context.access.reach.host(psql.node.name)
    command = psql.script(f"{text};", database=database)
    host.observer(host.name, command, None)
    result = host.answer(command, Deadline(SQL_S))
    if result.status:
        raise Failed(
            f"A query failed in database {database} on {psql.node.name}.",
            next=inv("status"),
            details=error_lines(result.stderr),
        )
    return result.stdout.strip()
