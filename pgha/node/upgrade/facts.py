"""What the running primary has that matters to an upgrade, before it and afterwards."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from pgha.node.backup.databases import Database, databases, identifier
from pgha.node.postgres import sql
from pgha.node.state import Node
from pgha.node.upgrade import programs
from pgha.protocol.upgrade import Facts

ASK_S = 600.0


def _ask(node: Node, text: str, database: str) -> list[str]:
    return sql.sql(node, text, timeout_s=ASK_S, database=database)


def _column(database: Database, what: str, rest: str = "") -> tuple[str, ...]:
    return tuple(value for (value,) in database.select((what,), rest))


def read(node: Node) -> Facts:
    """Ask the primary. Raises Failed."""
    home, found = databases(partial(_ask, node))
    usable = [each for each in found if each.takes_connections and each.valid]
    unlogged = """FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
 WHERE relpersistence = 'u' AND relkind IN ('r', 'S') ORDER BY nspname, relname"""
    versions = "FROM pg_attribute WHERE attoptions::text LIKE '%pg_attver=%' LIMIT 1"
    idle = "FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT active ORDER BY slot_name"
    of_all = "FROM pg_db_role_setting, unnest(setconfig) entry WHERE setdatabase = 0"
    extensions = {name for each in usable for name in _column(each, "extname", "FROM pg_extension")}
    named = "concat_ws('.', current_database(), nspname, relname)"
    return Facts(
        superuser=_column(home, "rolname", "FROM pg_roles WHERE oid = 10")[0],
        size_bytes=int(_column(home, "sum(pg_tablespace_size(oid))", "FROM pg_tablespace")[0]),
        databases=tuple(each.name for each in usable),
        closed=tuple(each.name for each in found if each not in usable),
        extensions=tuple(sorted(extensions)),
        unlogged=tuple(name for each in usable for name in _column(each, named, unlogged)),
        idle_slots=_column(home, "slot_name", idle),
        subscriptions=_column(home, "subname", "FROM pg_subscription ORDER BY subname"),
        prepared=_column(home, "gid", "FROM pg_prepared_xacts ORDER BY gid"),
        of_all_roles=_column(home, "entry", f"{of_all} AND setrole = 0"),
        column_versions=any(_column(each, "attname", versions) for each in usable),
    )


def extensions_to_update(node: Node) -> Iterator[str]:
    """Yield a sentence for each database whose extensions have newer versions. Raises Failed."""
    older = "FROM pg_available_extensions WHERE installed_version <> default_version ORDER BY name"
    for database in databases(partial(_ask, node))[1]:
        names = _column(database, "name", older) if database.takes_connections else ()
        if names:
            updates = " ".join(f"ALTER EXTENSION {identifier(name)} UPDATE;" for name in names)
            yield f"Extensions have newer versions. In the database {database}, run: {updates}"


def analyze(node: Node, major: int) -> str:
    """Gather statistics, first those that an upgrade does not keep. Raises Failed."""
    login = (f"--port={node.pgport}", f"--username={node.postgres_user}", "--all")
    for how in (("--analyze-in-stages", "--missing-stats-only"), ("--analyze-only",)):
        programs.of_image(major).run("vacuumdb", *login, *how)
    return "analyzed all tables"
