"""Plans `user.create --reads` and `--writes`.

Does no I/O.

A database gets one group role for each right when that is first needed. The group has the
privileges. A user's role has only the membership, which PostgreSQL drops with the role.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import replace

from pgha.commands.base import Secret
from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations import users
from pgha.operations.databases.catalog import Catalog, Right, unused_name
from pgha.operations.databases.psql import Psql, do_block
from pgha.operations.plan import Plan, Step, stages
from pgha.status.state import ClusterState

# The privileges on tables, sequences and large objects. Only the owner may TRUNCATE or call setval.
_PRIVILEGES = {
    Right.READS: ("SELECT", "SELECT", "SELECT"),
    Right.WRITES: ("SELECT, INSERT, UPDATE, DELETE", "SELECT, USAGE", "SELECT, UPDATE"),
}


def grant_sql(right: Right, group: str, owner: str) -> str:
    """Return the SQL that grants a group its right in the session's database.

    It covers all existing objects, and those that the owner creates there later.
    """
    (tables, sequences, large), to = _PRIVILEGES[right], quote_identifier(group)
    later = f"ALTER DEFAULT PRIVILEGES FOR ROLE {quote_identifier(owner)} GRANT"
    now = f"""DECLARE name text; BEGIN
FOR name IN SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)' LOOP
  EXECUTE format('GRANT USAGE ON SCHEMA %1$I TO %2$I;'
    'GRANT {tables} ON ALL TABLES IN SCHEMA %1$I TO %2$I;'
    'GRANT {sequences} ON ALL SEQUENCES IN SCHEMA %1$I TO %2$I', name, {quote_literal(group)});
END LOOP;
FOR name IN SELECT oid FROM pg_largeobject_metadata LOOP
  EXECUTE format('GRANT {large} ON LARGE OBJECT %s TO %I', name, {quote_literal(group)});
END LOOP;
IF current_setting('server_version_num')::int >= 180000 THEN
  EXECUTE {quote_literal(f"{later} {large} ON LARGE OBJECTS TO {to}")};
END IF; END"""
    return (
        f"{later} USAGE ON SCHEMAS TO {to};\n"
        f"{later} {tables} ON TABLES TO {to};\n{later} {sequences} ON SEQUENCES TO {to};\n"
        f"{do_block(now)}\n"
    )


def user_with_rights(
    name: str,
    password: Secret,
    rights: Mapping[str, Right],
    psql: Psql,
    catalog: Catalog,
    state: ClusterState,
    *,
    login: str | None,
) -> Plan:
    """Plan a role that has the given right in each of the databases in `rights`.

    login: the role's login that already has this password, if any. The role then only gets the
        rights. This is how an interrupted run resumes.

    Raises Refused.
    """
    role = catalog.roles.get(name)
    if role is not None and login is None:
        raise Refused(
            f"The role {name} already exists with a different password.",
            details=("Retry with the role's current password, or reset the password first.",),
            next=inv("user.password", shlex.quote(name)),
            unchanged=True,
        )
    taken: dict[str, object] = dict(catalog.roles)
    steps, groups = list[Step](), list[str]()
    for database, right in rights.items():
        found = catalog.database(database)
        group = found.groups.get(right) or unused_name(right.prefix + database, "", taken)
        taken[group], quoted = None, quote_identifier(group)
        groups.append(quoted)
        if right in found.groups:
            continue  # Granting again would undo what the owner has revoked since.
        text = (
            f"CREATE ROLE {quoted};\n"
            f"GRANT CONNECT ON DATABASE {quote_identifier(database)} TO {quoted};\n"
            + grant_sql(right, group, found.owner)
        )
        title = f"Grant privileges in {database} to the group {group}"
        steps.append(psql.step(title, psql.script(text, database=database)))
    words = ", ".join(f"{right} {database}" for database, right in rights.items())
    join = psql.run(f"GRANT {', '.join(groups)} TO {quote_identifier(name)}")
    plan = users.user_create(psql.settings, name, password)(state)
    if login is not None:
        known = stages(users.set_pgpool_password_steps(state, login, password))
        plan = replace(plan, title=f"Grant privileges to the role {name}", stages=known)
    joined = psql.step(f"Grant access: {name} {words}", join)
    return replace(plan, stages=(*stages(*steps), *plan.stages, *stages(joined)))
