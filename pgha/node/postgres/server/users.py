"""Creates, changes and drops users' SQL roles on the primary.

No password reaches a log: PostgreSQL gets only a SCRAM verifier, in a session that neither logs nor
displays its statements.
"""

from __future__ import annotations

from collections.abc import Mapping

from pgha.commands.postgres import quote_identifier, quote_literal, valid_name
from pgha.commands.session import NO_LOGGING_SQL
from pgha.node.errors import Failed, Refused
from pgha.node.postgres import sql
from pgha.node.postgres.sql import SqlFailed
from pgha.node.state import Node
from pgha.time_scale import scaled

MAX_OBJECTS = 20
SQL_S = scaled(30.0)


# PostgreSQL 17, "PostgreSQL Error Codes".
DUPLICATE_OBJECT, UNDEFINED_OBJECT, DEPENDENT_OBJECTS = "42710", "42704", "2BP01"
RESERVED_NAME = "42939"


def create(node: Node, name: str, password: str) -> str:
    """Create a login role.

    Raises Refused: "exists", "name", "password".
    """
    quoted, verifier = _quoted_role_name(node, name), verifier_of(password)
    statement = f"CREATE ROLE {quoted} LOGIN PASSWORD {quote_literal(verifier)};"
    _change_role(node, name, statement, _has_verifier_sql(name, verifier))
    return f"created the role {name}"


def set_password(node: Node, name: str, password: str) -> str:
    """Change a role's password.

    Raises Refused: "missing", "name", "password".
    """
    from pgha.commands import scram

    quoted, verifier = _quoted_role_name(node, name), verifier_of(password)
    # With a new salt, `doctor` would take the same password for a new one.
    query = f"SELECT rolpassword FROM pg_authid WHERE rolname = {quote_literal(name)};"
    for stored in sql.sql(node, query):
        is_usual = stored.startswith(f"SCRAM-SHA-256${scram.ITERATIONS}:")
        if is_usual and scram.matches_verifier(stored, password):
            verifier = stored
    statement = f"ALTER ROLE {quoted} PASSWORD {quote_literal(verifier)};"
    _change_role(node, name, statement, _has_verifier_sql(name, verifier))
    return f"changed the password of {name}"


def set_passwords(node: Node, wanted: Mapping[str, str]) -> str:
    """Set the passwords of many roles in one transaction.

    A role that already has the wanted password is not changed, so restored roles keep their
    verifiers.

    Raises Refused: "missing" (with the names), "name", "password".
    """
    from pgha.commands import scram

    quoted = {name: _quoted_role_name(node, name) for name in wanted}
    # Role names are hex-encoded, because they may contain newlines.
    lines = sql.sql(
        node,
        f"{NO_LOGGING_SQL}SELECT encode(convert_to(rolname, 'UTF8'), 'hex'), rolpassword "
        "FROM pg_authid;\n",
    )
    stored = {
        bytes.fromhex(name).decode(): has for name, _, has in (x.partition("|") for x in lines)
    }
    missing = [name for name in wanted if name not in stored]
    if missing:
        shown = ", ".join(missing[:MAX_OBJECTS])
        more = f" and {len(missing) - MAX_OBJECTS} more" if len(missing) > MAX_OBJECTS else ""
        raise Refused("missing", f"Database roles not found: {shown}{more}.")
    new = {
        name: verifier_of(password)
        for name, password in wanted.items()
        if not scram.matches_verifier(stored[name], password)
    }
    if new:
        changes = (
            f"ALTER ROLE {quoted[name]} PASSWORD {quote_literal(it)};\n" for name, it in new.items()
        )
        pairs = ", ".join(f"({quote_literal(n)}, {quote_literal(it)})" for n, it in new.items())
        check = (
            f"SELECT count(*) = {len(new)} FROM pg_authid JOIN (VALUES {pairs}) w(name, it)"
            " ON rolname = name AND rolpassword = it;"
        )
        _execute_and_verify(node, f"BEGIN;\n{''.join(changes)}COMMIT;", check)
    return f"changed the passwords of {len(new)} roles; {len(wanted) - len(new)} were unchanged"


def delete(node: Node, name: str) -> str:
    """Drop a role that owns nothing.

    Raises Refused: "reserved", "missing", "owns" (which names up to 20 of the objects, from all
    databases).
    """
    _require_not_cluster_role(node, name)
    quoted = _quoted_role_name(node, name)
    gone = f"SELECT NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {quote_literal(name)});"
    _change_role(node, name, f"DROP ROLE {quoted};", gone)
    return f"deleted the role {name}"


def check(node: Node, name: str, expect: str) -> str:
    """Check that a role could be created (`absent`) or dropped (`free`), changing nothing.

    Raises Refused: "exists" for the former; "reserved", "missing", "owns" for the latter.
    """
    _quoted_role_name(node, name)
    literal = quote_literal(name)
    there = sql.sql(node, f"SELECT 1 FROM pg_roles WHERE rolname = {literal};") == ["1"]
    if expect == "absent":
        if there:
            raise Refused("exists", f"The role {name} already exists.")
        return f"there is no role {name} yet"
    _require_not_cluster_role(node, name)
    if not there:
        raise Refused("missing", f"The role {name} does not exist.")
    depends = (
        "SELECT EXISTS (SELECT FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass"
        f" AND refobjid = (SELECT oid FROM pg_roles WHERE rolname = {literal}));"
    )
    if sql.sql(node, depends) == ["t"]:
        raise Refused("owns", _describe_dependencies(node, name))
    return f"{name} owns nothing"


def _require_not_cluster_role(node: Node, name: str) -> None:
    if name in (node.postgres_user, node.replication_user):
        raise Refused("reserved", f"The cluster needs the role {name}, so it cannot be deleted.")


def _has_verifier_sql(name: str, verifier: str) -> str:
    """Return SQL that checks whether a role has this verifier."""
    return (
        f"SELECT rolpassword = {quote_literal(verifier)} FROM pg_authid"
        f" WHERE rolname = {quote_literal(name)};"
    )


def _execute_and_verify(node: Node, statement: str, check: str) -> None:
    """Run `statement`, then the catalog query `check`.

    Raises Failed unless that returns true.
    """
    if sql.sql(node, f"{NO_LOGGING_SQL}{statement}\n{check}\n", timeout_s=SQL_S) != ["t"]:
        raise Failed("not-done", "PostgreSQL accepted the role change, but it did not take effect.")


def _quoted_role_name(node: Node, name: str) -> str:
    """Return a role's quoted name.

    Raises Refused("not-primary"), Refused("name").
    """
    if not sql.runs_as_primary(node):
        raise Refused("not-primary", "Cannot change roles: this node is not the primary.")
    try:
        return quote_identifier(valid_name(name))
    except ValueError as error:
        raise Refused("name", str(error)) from error


def verifier_of(password: str) -> str:
    """Return a password's SCRAM verifier; a value that already is one is returned unchanged."""
    if password.startswith("SCRAM-SHA-256$"):
        return password
    import secrets

    from pgha.commands import scram  # Imported late: it takes 10 ms.

    try:
        return scram.verifier(password, secrets.token_bytes(16))
    except ValueError as error:
        raise Refused("password", str(error)) from error


def _change_role(node: Node, name: str, statement: str, check: str) -> None:
    """Run a statement about one role. Raises Refused for the errors that a user can correct."""
    try:
        _execute_and_verify(node, statement, check)
    except SqlFailed as error:
        if error.sqlstate == DUPLICATE_OBJECT:
            raise Refused("exists", f"The role {name} already exists.") from error
        if error.sqlstate == UNDEFINED_OBJECT:
            raise Refused("missing", f"The role {name} does not exist.") from error
        if error.sqlstate == DEPENDENT_OBJECTS:
            raise Refused("owns", _describe_dependencies(node, name)) from error
        if error.sqlstate == RESERVED_NAME:
            raise Refused("reserved", f"PostgreSQL reserves the name {name}.") from error
        raise


def _describe_dependencies(node: Node, name: str) -> str:
    """Return a sentence that lists the objects that a role owns or has privileges on."""
    literal = quote_literal(name)
    mine = f"refobjid = (SELECT oid FROM pg_roles WHERE rolname = {literal})"
    try:
        # In pg_shdepend, dbid 0 marks objects that all databases share.
        databases = sql.sql(
            node,
            "SELECT DISTINCT coalesce(d.datname, 'postgres') FROM pg_shdepend s"
            " LEFT JOIN pg_database d ON d.oid = s.dbid"
            f" WHERE s.refclassid = 'pg_authid'::regclass AND s.{mine} ORDER BY 1;\n",
        )
        found: list[str] = []
        for database in databases:
            found += sql.sql(
                node,
                "SELECT pg_describe_object(classid, objid, objsubid) || CASE WHEN dbid = 0 THEN ''"
                " ELSE ' in database ' || current_database() END FROM pg_shdepend"
                " WHERE refclassid = 'pg_authid'::regclass AND dbid IN (0, (SELECT oid FROM"
                f" pg_database WHERE datname = current_database())) AND {mine}"
                f" ORDER BY 1 LIMIT {MAX_OBJECTS + 1};\n",
                database=database,
            )
    except SqlFailed:
        return f"Objects still depend on the role {name}, but the query to list them failed."
    unique = list(dict.fromkeys(found))
    shown, more = unique[:MAX_OBJECTS], len(unique) > MAX_OBJECTS
    return f"{name} owns or has privileges on: {', '.join(shown)}{' and more' if more else ''}."
