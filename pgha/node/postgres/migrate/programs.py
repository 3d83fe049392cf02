"""Runs pg_dump, pg_restore and psql between the source server of `init --from` and this node.

Scripts are passed on byte for byte: a database may have any encoding, or none (SQL_ASCII).
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from pgha.commands import dump, session, source_inspection
from pgha.commands import postgres as commands
from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.commands.selection import MOVE, Selection
from pgha.commands.session import NO_LOGGING_SQL
from pgha.commands.source import Source
from pgha.commands.source_inspection import NEXT_XID
from pgha.node import free_space, process
from pgha.node.errors import Failed
from pgha.node.postgres import sql
from pgha.node.postgres.disk.data import bindir
from pgha.node.postgres.migrate import progress, source_server
from pgha.node.postgres.migrate.psql import run_once
from pgha.node.state import Node
from pgha.protocol import paths
from pgha.protocol.move import MARK

# One statement may read or index a whole table without any output. So this is close to the longest
# time that poll(2) can wait; TCP keepalives detect a lost server.
SILENT_S = 20 * 86_400.0
OPTIONS = session.options(dumps=True, lc_monetary="C")
JOBS = min(4, os.cpu_count() or 1)
_DUMP = ("--no-tablespaces", "--no-subscriptions")
# Used instead of the connection option `role`, which a pooler in front of the source server would
# refuse.
_NO_SET_ROLE = ("--role=none",)
_SCHEMA = ("--schema-only", "--create")
_PARTITIONED = """SELECT to_json(ARRAY(SELECT oid::regclass::text FROM pg_class
 WHERE relkind = 'p' AND NOT relispartition));
"""
_SIZE = "SELECT pg_database_size(current_database());\n"
# The roles that own something in the databases, have privileges there or may connect to them, and
# the roles that those are members of.
_NEEDED_ROLES = """WITH RECURSIVE chosen AS (SELECT oid FROM pg_database WHERE datname IN ({})),
needed (id) AS (SELECT r.oid FROM pg_roles r, chosen d
  WHERE has_database_privilege(r.oid, d.oid, 'CONNECT') OR EXISTS (SELECT FROM pg_shdepend
    WHERE refclassid = 'pg_authid'::regclass AND refobjid = r.oid AND d.oid IN (dbid, objid))
  UNION SELECT unnest(ARRAY[roleid, grantor]) FROM needed JOIN pg_auth_members ON member = id)
SELECT json_agg(rolname) FROM pg_roles WHERE oid IN (TABLE needed);
"""
_GLOBALS = """SELECT json_build_array((SELECT rolname FROM pg_roles WHERE oid = 10),
 ARRAY(SELECT unnest(setconfig) FROM pg_db_role_setting WHERE setdatabase = 0 AND setrole = 0));
"""


def _bulk_options(jobs: int = 1) -> str:
    """Return PGOPTIONS for a restore.

    Its commits need not wait for the quorum: the commit that removes MARK does, so a majority then
    has the whole copy.
    """
    memory = f"{max(64, 512 // max(2, jobs))}MB"
    return session.options(
        dumps=True, lc_monetary="C", synchronous_commit="local", maintenance_work_mem=memory
    )


def _has_library(name: str) -> bool:
    file = f"{name.removeprefix('$libdir/').removesuffix('.so')}.so"
    return (Path(bindir()).parent / "lib" / file).exists()


class LocalServer:
    """The local PostgreSQL server, which is the primary and the target of the copy."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def sql(self, text: str, database: str) -> str:
        """Run SQL, and return its output.

        Raises Failed.
        """
        env, script = {"PGOPTIONS": OPTIONS}, session.statements() + text
        where = f"the database {database} on the primary"
        return "\n".join(run_once(where, self.at(database), env, script, SILENT_S))

    def query_json(self, text: str, database: str = "") -> Any:
        """Run SQL that yields one JSON value, by default in any database.

        Raises Failed.
        """
        return json.loads(self.sql(text, database or self.any_database()))

    def any_database(self) -> str:
        """Return `postgres`, or `template1` if a run was interrupted while replacing `postgres`."""
        return sql.sql(self._node, "SELECT current_database();", timeout_s=source_server.ASK_S)[0]

    def execute_each(self, statements: Sequence[str], database: str) -> list[str]:
        """Run all statements even if some fail, and return the errors.

        Raises Failed if the session ends.
        """
        # A missing library would make every login fail.
        skipped = [s for s in statements if not all(map(_has_library, dump.preloaded_libraries(s)))]
        sent = [*NO_LOGGING_SQL.splitlines(), *(each for each in statements if each not in skipped)]
        with tempfile.TemporaryDirectory() as place:
            file = Path(place, "script")
            file.write_bytes("\n".join(sent).encode(errors="surrogateescape"))
            goes_on = ("-X", "-q", "-w", "-v", "VERBOSITY=default", "-f", str(file))
            words = (f"{bindir()}/psql", *goes_on, "-d", self.at(database))
            done = _run("The query failed", words, {"PGOPTIONS": _bulk_options()})
        notes = (f"{each[:-1]} {dump.MISSING_LIBRARY}" for each in skipped)
        return [*dump.parse_psql_errors(sent, done.stderr), *notes]

    def schema(self, name: str) -> list[str]:
        """Return the statements that define a database."""
        words = (f"{bindir()}/pg_dump", *_DUMP, *_SCHEMA, "-N", MOVE, "--dbname", self.at(name))
        return _run_dump_and_split_script(f"Could not read {name}", words, {"PGOPTIONS": OPTIONS})[
            0
        ]

    def roles(self, *, passwords: bool) -> list[str]:
        """Return the statements that define the roles, in the same form as `source_roles`."""
        words = (*_dump_roles_command(self.any_database(), passwords), "--dbname", self.at(""))
        found, _ = _run_dump_and_split_script(
            "Could not read the roles", words, {"PGOPTIONS": OPTIONS}
        )
        return _make_portable(found, *self.query_json(_GLOBALS))

    def analyze(self, name: str, jobs: int) -> list[str]:
        """Collect planner statistics for a database, and return the errors."""
        words = (f"{bindir()}/vacuumdb", "--analyze-only", f"--jobs={jobs}", self.at(name))
        done = process.run(words, timeout_s=SILENT_S, env={"PGOPTIONS": _bulk_options(jobs)})
        # vacuumdb skips partitioned tables. After an error, ANALYZE reports it like a restore.
        parents = (f"ANALYZE {table};" for table in self.query_json(_PARTITIONED, name))
        return self.execute_each(["ANALYZE;"] if done.status else list(parents), name)

    def at(self, database: str) -> str:
        """Return the connection string for a database."""
        where = {"host": str(paths.SOCKETS), "port": str(self._node.pgport)}
        return commands.conninfo({**where, "user": self._node.postgres_user, "dbname": database})


class SourceDatabase:
    """The selected part of a database on the source server.

    Raises Failed if it cannot be read.

    publisher: the database will be followed by logical replication.
    facts: the result of `source_inspection.inspect_database`.
    """

    def __init__(
        self, source: Source, name: str, selection: Selection, *, publisher: bool = False
    ) -> None:
        ask = source_server.runner(source)
        self.facts = found = source_inspection.inspect_database(
            ask, name, source_inspection.provider_of(ask), selection, publisher=publisher
        )
        self._source, self._name = source, name
        self.used: bool = found["used"]
        self._dump: tuple[str, ...] = (
            *(f"{bindir()}/pg_dump", *_DUMP, f"--encoding={found['encoding']}"),
            *(_NO_SET_ROLE if found["superuser"] else ()),
            *(f"--exclude-schema={quote_identifier(n)}" for n in found["excluded_schemas"]),
            *(f"--exclude-extension={quote_identifier(n)}" for n in found["excluded_extensions"]),
            *("--dbname", source.database(name)),
        )
        if "pg_cron" in found["extensions"] and publisher:
            # The jobs would run on both servers, so they are copied at the take-over.
            self._dump += ("--exclude-table-data=cron.*",)
        elif "pg_cron" in found["extensions"] and not found["row_security"]:
            # The tables of pg_cron show a role only its own jobs.
            self._dump += ("--enable-row-security",)
        # Both servers must format `money` values alike. Set the option only if needed, because
        # poolers refuse options.
        money = {"PGOPTIONS": "-c lc_monetary=C"} if found["money"] else {}
        self._env = {**source_server.client_environment(source), **money}

    def use_snapshot(self, snapshot: str) -> None:
        """Read the database as of an exported snapshot from now on."""
        self._dump += (f"--snapshot={snapshot}",)

    def schema(self, *, yields: bool = False) -> list[str]:
        """Return the statements that define this database.

        yields: fail soon if a table is locked, because pg_dump's other locks could delay the
            migration that has locked it.
        """
        return self._script((*self._dump, *_SCHEMA, *["--lock-wait-timeout=2s"] * yields))

    def copy_into(self, local: LocalServer, schema: Sequence[str], jobs: int) -> list[str]:
        """Copy this database into the local one of the same name; return the errors."""
        errors, sections = list[str](), tuple[str, ...]()
        if list(dump.without_column_versions(schema)) != list(schema):
            # pg_restore runs a table's statements as one, so the edited pre-data statements have to
            # go through psql.
            first = dump.without_column_versions(self._script((*self._dump, "--section=pre-data")))
            errors = local.execute_each(list(first), self._name)
            sections = ("--section=data", "--section=post-data")
        size = source_server.ask_json(self._source, _SIZE, self._name)
        with scratch_directory() as place:
            # A directory needs disk space, and a connection for each job. A pipe needs neither.
            disk = free_space.measure(place)
            fits = jobs > 1 and disk.free_bytes > 2 * size and not disk.inodes.shortage()
            progress.report(f"{self._name}: dump", directory=place)
            how = ("--format=directory", "--compress=lz4", "--no-sync", f"--jobs={jobs}")
            read = fits and self._run((*self._dump, *how, *sections, f"--file={place}"), self._env)
            progress.report(f"{self._name}: restore", database=self._name, total_bytes=size)
            if read and read.status == 0:
                restore = (*self._restore_command(local), f"--jobs={jobs}", str(place))
                # In one run, a parent's NOT VALID check could be added before its child's rows.
                for part in (("--section=pre-data", "--section=data"), ("--section=post-data",)):
                    wrote = self._run((*restore, *part), {"PGOPTIONS": _bulk_options(jobs)})
                    errors += [e for e in self._errors(read, wrote) if e not in errors]
            else:
                errors += self._errors(*self._pipe(local, sections))
        for name in self.facts["excluded_triggers"]:
            local.sql(f"DROP EVENT TRIGGER IF EXISTS {quote_identifier(name)};\n", self._name)
        return [each for each in errors if not self._expected(each)]

    def _script(self, words: Sequence[str]) -> list[str]:
        return _run_dump_and_split_script(f"Could not read {self._name}", words, self._env)[0]

    def _run(self, words: Sequence[str], env: Mapping[str, str]) -> process.ProcessResult:
        return process.run(words, timeout_s=SILENT_S, env=env, dies_with_us=True)

    def _restore_command(self, local: LocalServer) -> tuple[str, ...]:
        return (f"{bindir()}/pg_restore", "--no-tablespaces", "--dbname", local.at(self._name))

    def _expected(self, error: str) -> bool:
        """Tell whether an error is about an event trigger that is not copied."""
        found = re.match(r'[A-Z ]+ EVENT TRIGGER "?([^" :]+)', error)
        return found is not None and found[1] in self.facts["excluded_triggers"]

    def _errors(self, read: process.ProcessResult, wrote: process.ProcessResult) -> list[str]:
        came_to_the_end = wrote.status == 0 or "errors ignored on restore" in wrote.stderr
        if read.status or not came_to_the_end:
            # If pg_restore exits, pg_dump is killed by a signal, but not vice versa. So report
            # pg_dump's error only if it exited by itself.
            why = (read if read.status > 0 else wrote).reason
            raise Failed("copy", f"Could not copy {self._name}: {why}.")
        return [*dump.parse_dump_warnings(read.stderr), *dump.parse_restore_errors(wrote.stderr)]

    def _pipe(
        self, local: LocalServer, sections: Sequence[str]
    ) -> tuple[process.ProcessResult, process.ProcessResult]:
        """Pipe pg_dump into pg_restore, and return their results. Both die with this process."""
        tied = ("/usr/bin/setpriv", "--pdeathsig", "KILL", "--")
        restore = self._restore_command(local)
        with (
            tempfile.TemporaryFile() as theirs,
            tempfile.TemporaryFile() as ours,
            subprocess.Popen(
                (*tied, *self._dump, "--format=custom", "--compress=0", *sections),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=theirs,
                env=process.environment(self._env),
            ) as reads,
            subprocess.Popen(
                (*tied, *restore),
                stdin=reads.stdout,
                stdout=subprocess.DEVNULL,
                stderr=ours,
                env=process.environment({"PGOPTIONS": _bulk_options()}),
            ) as writes,
        ):
            assert reads.stdout is not None
            reads.stdout.close()  # So that pg_dump gets SIGPIPE if pg_restore exits.
            wrote = _wait_for_exit(writes, ours)
            return _wait_for_exit(reads, theirs), wrote


def advance_transaction_ids_sql(theirs: int) -> str:
    """Return SQL that uses up transaction IDs until this server's counter exceeds the source's.

    A running server has no other way to advance the counter, so a gap above MAX_CATCH_UP_XIDS is
    left open, and the command warns about it.
    """
    loop = f"WHILE txid_current() <= {theirs} LOOP ROLLBACK; END LOOP"
    is_near = f"{theirs} - {NEXT_XID} BETWEEN 0 AND {dump.MAX_CATCH_UP_XIDS}"
    return f"DO $$ BEGIN IF {is_near} THEN {loop}; END IF; END $$;\n"


@contextlib.contextmanager
def scratch_directory() -> Iterator[Path]:
    """Provide an empty directory on the data disk. The caller must hold COPY_LOCK."""
    shutil.rmtree(paths.COPY_SCRATCH, ignore_errors=True)
    paths.COPY_SCRATCH.mkdir(mode=0o700)
    try:
        yield paths.COPY_SCRATCH
    finally:
        shutil.rmtree(paths.COPY_SCRATCH, ignore_errors=True)
        paths.COPY_PROGRESS.unlink(missing_ok=True)


def source_roles(
    source: Source, selection: Selection, *, passwords: bool
) -> tuple[list[str], list[str]]:
    """Return the statements that recreate the source server's roles, and pg_dumpall's warnings.

    selection: if it names databases, only the roles that they need.
    passwords: whether the source server lets this user read password hashes.
    """
    words = (*_dump_roles_command(source.first_database, passwords), "--dbname", source.uri)
    found, warnings = _run_dump_and_split_script(
        "Could not read its roles", words, source_server.client_environment(source)
    )
    chosen = ", ".join(map(quote_literal, selection.databases))
    needed = source_server.ask_json(source, _NEEDED_ROLES.format(chosen)) if chosen else None
    provider = source_inspection.provider_of(source_server.runner(source))
    found = list(dump.for_roles(found, needed, provider))
    return _make_portable(found, *source_server.ask_json(source, _GLOBALS)), warnings


def _dump_roles_command(database: str, passwords: bool) -> tuple[str, ...]:
    how = _NO_SET_ROLE if passwords else ("--no-role-passwords",)
    return (f"{bindir()}/pg_dumpall", "--roles-only", *how, "--database", database)


def _make_portable(
    statements: Sequence[str], first_superuser: str, all_roles_settings: Sequence[str]
) -> list[str]:
    """Adapt pg_dumpall's statements so that they run on any server.

    all_roles_settings: the settings of ALTER ROLE ALL.
    """
    # pgha appends statements of its own, so keep psql restricted until the end.
    kept = (each for each in statements if not each.startswith("\\unrestrict"))
    granted = (dump.without_grantor(each, first_superuser) for each in kept)
    return [*granted, *map(dump.setting_statement, all_roles_settings)]


def fingerprint(schema: Sequence[str]) -> str:
    """Return a hash of a database's definitions, ignoring pgha's own."""
    return dump.fingerprint(e for e in without_own(schema) if not dump.is_session_setup(e))


def without_own(schema: Iterable[str]) -> Iterator[str]:
    """Yield the statements that are not about pgha's own settings and objects."""
    own = (MARK, f"PUBLICATION {MOVE}_", f"EVENT TRIGGER {MOVE} ")
    return (each for each in schema if not any(word in each for word in own))


def _wait_for_exit(program: subprocess.Popen[bytes], stderr: IO[bytes]) -> process.ProcessResult:
    status = program.wait()
    stderr.seek(0)
    return process.ProcessResult(status, "", stderr.read().decode(errors="replace"))


def _run_dump_and_split_script(
    error_prefix: str, command: Sequence[str], env: Mapping[str, str]
) -> tuple[list[str], list[str]]:
    """Run a dump program, and return the statements that it writes and its warnings."""
    with tempfile.TemporaryDirectory() as place:
        file = Path(place, "script")
        done = _run(error_prefix, (*command, "--no-sync", "--file", str(file)), env)
        text = file.read_bytes().decode(errors="surrogateescape")
    return list(dump.split_statements(text)), dump.parse_dump_warnings(done.stderr)


def _run(
    what: str, words: Sequence[str], env: Mapping[str, str], stdin: str = ""
) -> process.ProcessResult:
    done = process.run(words, timeout_s=SILENT_S, stdin=stdin, env=env)
    if done.status != 0:
        raise Failed("copy", f"{what}: {done.reason}.")
    return done
