"""Runs SQL on a temporary server, as a role with read-only access to the users' tables.

Planning a query may run a table owner's functions. Those must not get a superuser's rights, because
this container has the repository's key and the node's WAL archive.
"""

from __future__ import annotations

import json
import secrets
import subprocess
from pathlib import Path
from typing import Any

from pgha.commands import session
from pgha.messages.program_output import error_text
from pgha.node.errors import Failed
from pgha.node.postgres.private_server import PORT, PrivateServer

LOCK_TIMEOUT = "30s"
# Parallel workers exchange rows through /dev/shm, which Docker limits to 64 MB in this container.
_NO_PARALLEL_WORKERS: dict[str, Any] = {
    "max_parallel_workers_per_gather": "0",
    "max_parallel_maintenance_workers": "0",
}
_GRANT = """CREATE ROLE {role} LOGIN BYPASSRLS IN ROLE pg_read_all_data;
SELECT format('GRANT CONNECT ON DATABASE %I TO {role}', datname),
  format('ALTER DATABASE %I CONNECTION LIMIT -1', datname),
  format('ALTER DATABASE %I RESET ALL', datname)
FROM pg_database WHERE oid = {database} \\gexec
SELECT datname FROM pg_database WHERE oid = {database};"""
_ROLL_BACK = """SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts
WHERE database = current_database() \\gexec"""


def client_environment(
    server: PrivateServer, user: str, database: str, options: str
) -> dict[str, str]:
    """Return the environment variables with which a client program connects to `server`."""
    where = {"PGHOST": str(server.place), "PGPORT": PORT, "PGDATABASE": database}
    return session.environment({**where, "PGUSER": user, "PGOPTIONS": options})


def release_locks(server: PrivateServer, database: str) -> None:
    """Roll back the database's prepared transactions, which would hold their locks forever."""
    _run_psql(
        _ROLL_BACK,
        client_environment(server, server.user, database, session.options()),
        server.place,
    )


class Reader:
    """Runs psql scripts in one restored database, as an unprivileged role.

    database: the database's OID.
    place: the working directory, for the files that scripts read and write.
    schema: the role's own schema, for tables that last from one script to the next.

    Raises Failed.
    """

    def __init__(self, server: PrivateServer, database: int, place: Path) -> None:
        role, self.place = f"pgha_reader_{secrets.token_hex(4)}", place
        self._env = client_environment(server, server.user, "postgres", session.options())
        name = self.run(_GRANT.format(role=role, database=database)).removesuffix("\n")
        self.server, self.database = server, name
        release_locks(server, name)
        self.run_as_superuser(f"CREATE SCHEMA AUTHORIZATION {role};")
        self.schema = role
        limits = {"work_mem": "16MB", "lock_timeout": LOCK_TIMEOUT, **_NO_PARALLEL_WORKERS}
        path = f"{role}, pg_temp"
        options = session.options(
            superuser=False, dumps=False, search_path=path, lc_monetary="C", **limits
        )
        self._env = client_environment(server, role, name, options)

    def run(self, script: str) -> str:
        """Run a psql script, and return its output.

        Bytes that are not UTF-8 pass through as surrogates. Raises Failed.
        """
        return _run_psql(script, self._env, self.place)

    def query_json(self, query: str) -> Any:
        """Run a query that returns one JSON value, and parse that value."""
        return json.loads(self.run(f"{query};"))

    def run_as_superuser(self, script: str) -> str:
        """Run a psql script as the superuser.

        The script must not plan a query on a user table, since that may run the owner's functions.
        """
        options = session.options(**_NO_PARALLEL_WORKERS)
        env = client_environment(self.server, self.server.user, self.database, options)
        return _run_psql(script, env, self.place)


def _run_psql(script: str, env: dict[str, str], work_dir: Path) -> str:
    done = subprocess.run(
        ("psql", "-XAtq", "--set=ON_ERROR_STOP=1"),
        input=script.encode(errors="surrogateescape"),
        capture_output=True,
        cwd=work_dir,
        env=env,
    )
    if done.returncode:
        why = error_text(done.stderr.decode(errors="replace"))
        raise Failed("sql", f"Could not read the restored database: {why}")
    return done.stdout.decode(errors="surrogateescape")
