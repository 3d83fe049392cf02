"""The roles and databases of another server become this primary's, one by one, by pg_dump.

While a database is copied it has a setting of its own, MARK: one that was left half-way is dropped
and copied anew. One with anything in it and no mark is whole, or somebody's own: it stays as it is.
"""

from __future__ import annotations

import json
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from pgha.commands import postgres as commands
from pgha.commands.source import Source, entries_of_database, roles_without
from pgha.node import paths, process
from pgha.node.errors import Failed
from pgha.node.lock import locked
from pgha.node.postgres.data import bindir
from pgha.node.postgres.other_server import ASK_S, ask, files, login
from pgha.node.state import Node

MARK = "pgha.copied_from_elsewhere"
# An index of a large table is built in one silent statement.
SILENT_S = 86_400.0
# A majority has all of it once the mark is gone: a commit of that waits for it.
_OPTIONS = "-c synchronous_commit=local -c maintenance_work_mem=256MB"

_SERVER = """SELECT json_build_object(
 'version', current_setting('server_version_num')::int / 10000,
 'superuser', (SELECT rolsuper FROM pg_roles WHERE rolname = current_user),
 'roles', (SELECT count(*) FROM pg_roles WHERE rolname !~ '^pg_'));
"""
_DATABASES = """SELECT json_build_object('name', datname, 'open', open,
 'bytes', CASE WHEN open THEN pg_database_size(oid) END, 'locales', ARRAY[datcollate, datctype])
FROM (SELECT *, has_database_privilege(oid, 'CONNECT') AND datallowconn AS open
      FROM pg_database WHERE NOT datistemplate) d ORDER BY datname;
"""
_OWN_TABLES = """FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind IN ('r', 'm') AND nspname !~ '^pg_' AND nspname <> 'information_schema'
 AND NOT EXISTS (SELECT FROM pg_depend WHERE objid = c.oid AND deptype = 'e')
"""
# What initdb makes has lower numbers (src/include/access/transam.h, FirstNormalObjectId). Schemas
# for temporary tables stay behind their sessions.
_INSIDE = """SELECT json_build_object('extensions', (SELECT json_agg(extname) FROM pg_extension),
 'used', EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relpersistence <> 't')
  OR EXISTS (SELECT FROM pg_proc WHERE oid >= 16384)
  OR EXISTS (SELECT FROM pg_type WHERE oid >= 16384 AND typrelid = 0 AND typelem = 0)
  OR EXISTS (SELECT FROM pg_extension WHERE oid >= 16384)
  OR EXISTS (SELECT FROM pg_largeobject_metadata)
  OR EXISTS (SELECT FROM pg_namespace WHERE oid >= 16384 AND nspname !~ '^pg_'));
"""
_COUNTS = f"""SELECT format('SELECT count(*) FROM ONLY %I.%I', nspname, relname) {_OWN_TABLES}
\\gexec
"""


def look(source: Source, *, follows: bool = False) -> dict[str, Any]:
    """What there is to copy, and what the image lacks for it. No server runs here. follows: its
    files are to be copied, not its rows."""
    (server,) = map(json.loads, ask(source, _SERVER))
    found = [json.loads(line) for line in ask(source, _DATABASES)]
    here = {file.stem for file in Path("/usr/share/postgresql").glob("*/extension/*.control")}
    known = {_plain(name) for name in process.run(("locale", "-a"), timeout_s=ASK_S).stdout.split()}
    extensions, locales = set[str](), set[str]()
    for database in found:
        locales |= {name for name in database.pop("locales") if _plain(name) not in known}
        if database["open"]:
            (inside,) = map(json.loads, ask(source, _INSIDE, database["name"]))
            extensions |= set(inside["extensions"] or ()) - here
            database["used"] = inside["used"]
    if follows and server["superuser"] and str(server["version"]) == Path(bindir()).parent.name:
        server["files"] = files(source, (each["name"] for each in found if each["open"]))
    wanting = {"extensions": sorted(extensions), "locales": sorted(locales)}
    return {**server, "databases": found, **wanting}


def _plain(locale: str) -> str:
    """As `locale -a` writes it."""
    return locale.lower().replace("utf-8", "utf8")


class Taking:
    """What is copied into this node's server, which is the primary."""

    def __init__(self, node: Node, source: Source) -> None:
        self._node, self._source = node, source

    def roles(self, *, passwords: bool) -> str:
        """Those that are not here yet, all or none. passwords: the other server shows us them."""
        hidden = () if passwords else ("--no-role-passwords",)
        words = (f"{bindir()}/pg_dumpall", "--roles-only", *hidden, "--dbname", self._source.uri)
        script = self._run("Its roles cannot be read", words, env=login(self._source))
        here = frozenset(json.loads(self._sql("SELECT json_agg(rolname) FROM pg_roles;\n")))
        self._run(
            "A role cannot be made",
            (*self._psql("template1"), "--single-transaction"),
            stdin=roles_without(script, here),
        )
        return "made the roles that were not here"

    def database(self, name: str) -> str:
        """One of them, with its owner, rights and settings. Raises Failed, Refused("busy")."""
        with locked("take", 1.0, paths.RUN / "take.lock"):
            there, marked, used = self._state_of(name)
            if used and not marked:
                return f"{name} is there already, and stays as it is"
            quoted = commands.quote_identifier(name)
            if marked:
                self._sql(f"DROP DATABASE {quoted} WITH (FORCE);\n")
            if marked or not there:
                self._make(name)
            self._sql(f"ALTER DATABASE {quoted} SET {MARK} = 'on';\n")
            self._pour(name)
            self._sql("ANALYZE;\n", name)
            self._sql(f"ALTER DATABASE {quoted} RESET {MARK};\n")
            return f"copied {name}"

    def rows(self, name: str) -> tuple[int, int]:
        """How many a database has here, and there."""
        here = self._sql(_COUNTS, name).split()
        there = ask(self._source, _COUNTS, name, silent_s=SILENT_S)
        return sum(map(int, here)), sum(map(int, there))

    def _state_of(self, name: str) -> tuple[bool, bool, bool]:
        """Whether a database is here, is marked, and has anything in it."""
        text = f"""SELECT json_build_array(count(*) > 0, coalesce(bool_or(EXISTS (
 SELECT FROM pg_db_role_setting
 WHERE setdatabase = d.oid AND '{MARK}=on' = ANY (setconfig))), false))
FROM pg_database d WHERE datname = {commands.quote_literal(name)};
"""
        there, marked = json.loads(self._sql(text))
        return there, marked, there and json.loads(self._sql(_INSIDE, name))["used"]

    def _make(self, name: str) -> None:
        """The empty database, as pg_dump describes it."""
        with tempfile.TemporaryDirectory() as place:
            file, entries = f"{place}/schema", Path(place, "entries")
            dump = (f"{bindir()}/pg_dump", "--schema-only", "--create", "--format=custom")
            more = ("--no-tablespaces", "--file", file, "--dbname", self._source.database(name))
            self._run("It cannot be read", (*dump, *more), env=login(self._source))
            read = (f"{bindir()}/pg_restore", "--no-tablespaces")
            listing = self._run("It cannot be read", (*read, "--list", file))
            entries.write_text(entries_of_database(listing))
            only = ("--create", "--use-list", str(entries), "--file=-", file)
            script = self._run("It cannot be read", (*read, *only))
        self._sql(script)

    def _pour(self, name: str) -> None:
        """Everything in it. Both programs die with this one."""
        tied = ("/usr/bin/setpriv", "--pdeathsig", "KILL", "--")
        dump = (f"{bindir()}/pg_dump", "--format=custom", "--compress=0", "--no-subscriptions")
        read = (f"{bindir()}/pg_restore", "--exit-on-error", "--no-tablespaces", "--dbname")
        with (
            tempfile.TemporaryFile() as theirs,
            tempfile.TemporaryFile() as ours,
            subprocess.Popen(
                (*tied, *dump, "--no-tablespaces", "--dbname", self._source.database(name)),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=theirs,
                env=process.environment(login(self._source)),
            ) as reads,
            subprocess.Popen(
                (*tied, *read, self._at(name)),
                stdin=reads.stdout,
                stdout=subprocess.DEVNULL,
                stderr=ours,
                env=process.environment({"PGOPTIONS": _OPTIONS}),
            ) as writes,
        ):
            assert reads.stdout is not None
            reads.stdout.close()  # so that it ends when the other one does
            wrote, read_all = writes.wait(), reads.wait()
            if wrote or read_all:
                # Who reads is killed by the end of who writes, and not the other way round.
                said = theirs if read_all > 0 else ours
                said.seek(0)
                why = process.Done(1, "", said.read().decode(errors="replace")).reason
                raise Failed("copy", f"{name} cannot be copied: {why}.")

    def _at(self, name: str) -> str:
        where = {"host": str(paths.SOCKETS), "port": str(self._node.pgport)}
        return commands.conninfo({**where, "user": self._node.postgres_user, "dbname": name})

    def _psql(self, name: str) -> tuple[str, ...]:
        return (*commands.psql(bindir(), self._at(name)), "-v", "VERBOSITY=terse")

    def _sql(self, text: str, name: str = "template1") -> str:
        return self._run("PostgreSQL said no", self._psql(name), stdin=text)

    def _run(
        self,
        what: str,
        words: tuple[str, ...],
        stdin: str = "",
        env: Mapping[str, str] | None = None,
    ) -> str:
        done = process.run(words, timeout_s=SILENT_S, stdin=stdin, env=env)
        if done.status != 0:
            raise Failed("copy", f"{what}: {done.reason}.")
        return done.stdout
