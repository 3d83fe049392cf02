"""Tests that every module that connects to PostgreSQL uses the shared session settings."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from pgha.commands import session

PACKAGE = Path(session.__file__).parents[1]
PROGRAMS = (
    "psql|pg_dump|pg_dumpall|pg_restore|pg_upgrade|vacuumdb|reindexdb|clusterdb|createdb|dropdb"
    "|pg_amcheck|pg_rewind|pg_basebackup|pg_receivewal|pg_recvlogical|pg_isready|pgbench"
)
CONNECTS = re.compile(
    rf"""['"/](?:{PROGRAMS})\\?['"]|\b(?:{PROGRAMS}) +[-"$]|\b(?:pg8000|psycopg2?) import"""
    r"|import (?:pg8000|psycopg)|\b(?:commands|postgres)\.(?:psql|rewind|basebackup|backup)\("
    r"|\bsocket_client\.(?:startup_message|query_once)\("
    r"|socket_client import .*\b(?:Server|startup_message)\b|remote_access\.allowed_command\("
    r"|\bPSQL\b|migrate\.psql import .*\b(?:Psql|run_once)\b"
    r"|program\('(?:clients|node_files|logins|collations|case_folding|check_settings)\."
)
USES = re.compile(r"\bsession\.(?:options|privileged|statements)\(|session import options")
OWN_SETTINGS = re.compile(
    r"PGOPTIONS\W+-c|search_path|event_triggers\W*(?:=|:) ?'?off|role ?= ?none"
    r"|SET (?:ROLE|SESSION AUTH)"
)
# Modules that mention a client program without using the shared session settings, and why that is
# safe.
EXEMPT = {
    "tasks/console.py": "only names the command psql",
    "cluster/procedures/databases/dump.py": "through Psql.program",
    "cluster/procedures/databases/dump_file.py": "only names a command",
    "cluster/procedures/access/psql.py": "the user's own SQL",
    "cluster/procedures/migration/source_preview.py": "pins the search path; reads only catalogs",
    "commands/postgres.py": "builds command lines, whose callers are checked",
    "operations/apply/server_tradeoffs.py": "only names a program",
    "status/move.py": "only names a command",
    "checks/indexes.py": "only names a command",
    "cluster/procedures/diagnostics/top.py": "only names a command",
    "node/agent/reader_check.py": "ends before the password, and runs no query",
    "protocol/move.py": "only names a program",
    "node/pooler/main.py": "PgBouncer's console",
    "node/pooler/pooler.py": "PgBouncer's console",
    "node/postgres/disk/checksums.py": "physical replication, without a database",
    "node/postgres/migrate/follow_server.py": "physical replication, without a database",
    "node/postgres/migrate/psql.py": "its callers are checked",
    "node/postgres/move/logins.py": "logs in as the application would, and runs no query",
    "node/postgres/roles/rebuild.py": "through sql.connection_to",
    "node/postgres/roles/rewind.py": "through sql.connection_to",
    "node/postgres/roles/witness.py": "physical replication, without a database",
    "node/postgres/server/activity.py": "only names a program",
    "node/postgres/transfer/upstream.py": "through sql.connection_to",
    "node/upgrade/dump.py": "through Programs.run",
    "node/upgrade/facts.py": "through Programs.run",
    "node/upgrade/links.py": "with programs.SESSION",
    "node/upgrade/server.py": "through Programs.run_words",
    "operations/upgrade/rehearsal.py": "only names a command",
    "tasks/program.py": "only names a command",
    "programs/contents.py": "inherits the environment from read_inventory",
    "programs/clients.py": "its callers are checked",
    "programs/drill_sessions.py": "its callers are checked",
    "node/backup/restore_checks.py": "the user's SQL, as an unprivileged role",
    "programs/logins.py": "its callers are checked",
    "programs/node_files.py": "its callers are checked",
    "provision/shared.py": "only reads files",
    "tasks/commands/undo.py": "only names a command",
    "tasks/commands/upgrade.py": "only names a command",
    "programs/load/roles.py": "only names a command",
    "programs/load/sources.py": "inherits the environment from Psql.program",
    "status/contents.py": "only names a command",
    "status/database.py": "only names a command",
    "status/health.py": "only names a command",
    "tasks/commands/connect.py": "only names a command",
}
# Modules that mention one of these settings for a purpose other than a privileged session.
OTHER_SETTINGS = {
    "cluster/procedures/undo/undo.py": "undo.sql pins the path itself, and logs in as the owner",
    "cluster/procedures/undo/selection.py": "checks a user's condition, without running it",
    **{f"node/undo/{name}.py": "the unprivileged reader" for name in ("reader", "restored")},
    **{
        f"node/undo/{name}.py": "the undo file, run as the owner" for name in ("columns", "objects")
    },
    "node/undo/workspace.py": "turns event triggers off for the unprivileged reader too",
    "node/backup/restore_checks.py": "the user's SQL, as an unprivileged role",
    "commands/dump.py": "parses settings",
    "commands/second_login.py": "copies an application's settings to its second login",
    "cluster/procedures/diagnostics/top.py": "only advises a setting",
    "messages/causes.py": "only advises a setting",
    "commands/source_inspection.py": "reads the settings of functions",
    "operations/create/obstacles.py": "only advises a setting",
    "node/postgres/move/logins.py": "gives its function the path of a pinned session",
    "node/postgres/migrate/programs.py": "pg_dump of a server that may refuse options",
    "node/postgres/server/prerequisites.py": "exempts the replication role from event triggers",
    "operations/databases/extensions.py": "chooses the schema and owner of an extension",
    "operations/databases/load.py": "the unprivileged session of db.load",
    **{f"programs/load/{name}.py": "the same" for name in ("loader", "sessions")},
}


def strip_comments(source):
    """Return Python source without its comments and docstrings."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            node.value.value = ""
    return ast.unparse(tree)


@pytest.fixture(scope="module")
def modules():
    files = (each for each in PACKAGE.rglob("*.py") if each != Path(session.__file__))
    return {str(each.relative_to(PACKAGE)): strip_comments(each.read_text()) for each in files}


def test_every_module_that_connects_uses_the_shared_session_settings(modules):
    found = {name for name, code in modules.items() if CONNECTS.search(code)}
    assert {name for name in found if not USES.search(modules[name])} == {*EXEMPT}


def test_no_module_defines_its_own_privileged_session_settings(modules):
    assert {name for name, code in modules.items() if OWN_SETTINGS.search(code)} == {
        *OTHER_SETTINGS
    }


@pytest.mark.parametrize(
    "source",
    [
        'run(["psql", "-c", text])',
        'run((f"{bindir}/vacuumdb", "--all"))',
        "SCRIPT = 'ask() { psql -XAtq; }'",
        "socket_client.query_once(server, text, 1)",
        "from pg8000 import native",
    ],
)
def test_connection_pattern_detects_each_way_to_connect(source):
    assert CONNECTS.search(strip_comments(source))


@pytest.mark.parametrize("dumps", [False, True])
def test_superuser_session_pins_search_path_and_role_and_disables_event_triggers(dumps):
    words = set(re.split(r"(?<!\\) ", session.options(dumps=dumps)))
    assert words > {r"-csearch_path=pg_catalog,\ pg_temp", "-crole=none", "-cevent_triggers=off"}


def test_a_change_replaces_or_omits_a_setting():
    options = session.options(superuser=False, lock_timeout="5 s", jit=None)
    assert r"-clock_timeout=5\ s " in options
    assert not re.search("lock_timeout=0|jit|event_triggers", options)
