"""Plans `db.delete`: drop a database and its group roles, but keep its owner.

Does no I/O.
"""

from __future__ import annotations

import shlex

from pgha.commands.postgres import quote_identifier
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.databases.catalog import IS_GROUP, Catalog, DatabaseEntry
from pgha.operations.databases.load import drop_staging, staging_name
from pgha.operations.databases.psql import Psql, do_block
from pgha.operations.plan import Plan, stages

# A group role outlives its database as long as it has privileges in an old copy that `db.load` has
# renamed.
_DROP_GROUPS = f"""DECLARE name text; BEGIN
FOR name IN SELECT rolname FROM pg_roles r WHERE {IS_GROUP}
  AND NOT EXISTS (SELECT FROM pg_shdepend WHERE refobjid = r.oid) LOOP
  EXECUTE format('DROP ROLE %I', name);
END LOOP; END"""


def db_delete(name: str, psql: Psql, catalog: Catalog) -> Plan:
    """Plan the deletion of a database.

    Raises Refused if it does not exist.
    """
    groups = psql.step("Drop unused group roles", psql.script(do_block(_DROP_GROUPS)))
    found = catalog.databases.get(name)
    if found is None:
        if any(role.group and role.unused for role in catalog.roles.values()):
            return Plan(
                f"Database {name} does not exist; drop the roles left by deleted databases",
                stages(groups),
            )
        raise Refused(f"There is no database {name}.", next=inv("db.list"), unchanged=True)
    # FORCE terminates the sessions, including those of Pgpool-II and PgBouncer; new sessions wait.
    drop = psql.run(f"DROP DATABASE {quote_identifier(name)} WITH (FORCE)")
    left_over = staging_name(name) in catalog.databases
    return Plan(
        f"Delete the database {name}",
        stages(
            psql.step("Clean up a failed db.load", drop_staging(name, psql)) if left_over else None,
            psql.step(f"Terminate sessions and drop {name}", drop),
            groups if any(role.group for role in catalog.roles.values()) else None,
        ),
        loses=f"All data in the database {name} will be deleted, and its sessions terminated.",
        notes=(_owner_note(found, catalog),),
    )


def _owner_note(found: DatabaseEntry, catalog: Catalog) -> str:
    owner = found.owner
    others = sorted(n for n, d in catalog.databases.items() if d.owner == owner)
    others = [each for each in others if each not in (found.name, staging_name(found.name))]
    if others:
        return f"The owner role {owner} remains, and still owns {', '.join(others)}."
    return f"The owner role {owner} remains. To delete it too: inv user.delete {shlex.quote(owner)}"
