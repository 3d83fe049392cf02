"""The `db.*` commands on three nodes with PgBouncer and TLS=required. The tests run in order."""

from __future__ import annotations

import signal
import subprocess

import pytest

from pgha.commands.postgres import quote_identifier
from tests.extent import repetitions
from tests.integration.databases.urls import (
    create_database,
    database_names,
    password_in,
    psql,
    sql_as_superuser,
    url_of,
)
from tests.integration.logins import client_endpoints, endpoints_admitting
from tests.integration.shapes import POOLED

SPECIAL = "a \"b\" 'c' $d %s {é}=\\;"
BUSY, READER = f"busy {SPECIAL}", f"r{SPECIAL}"
PGPOOL, DIRECT, POOLER, READ = {}, {"direct": True}, {"pooler": True}, {"read": True}


@pytest.fixture(scope="module")
def db(shapes):
    with shapes.fresh(POOLED) as made:
        yield made


@pytest.fixture(scope="module")
def url(db):
    return create_database(db, BUSY, "--pooler")


@pytest.fixture(scope="module")
def other(db):
    """The password of the owner of the database `other`."""
    return password_in(create_database(db, "other"))


def test_new_database_url_works_on_every_endpoint_and_other_roles_are_rejected(db, url, other):
    assert psql(db, url, "CREATE TABLE own ()", "SELECT current_user") == BUSY
    for way in (PGPOOL, DIRECT, READ):
        assert psql(db, url_of(db, BUSY, BUSY, password_in(url), **way), "SELECT 1") == "1"
    for way in (PGPOOL, DIRECT, POOLER):
        assert "came in" not in psql(
            db, url_of(db, BUSY, "other", other, **way), "SELECT 'came in'"
        )
    again = db.inv("db.create", BUSY)
    assert (again.stdout, psql(db, url, "SELECT 1")) == ("", "1")
    advice = again.stderr.partition("URL: ")[2].splitlines()[0]
    renewed = db.typed(advice).stdout.strip().removeprefix("DATABASE_URL=")
    assert psql(db, renewed, "SELECT 1") == "1"
    assert psql(db, url, "SELECT 1") != "1"


def idle_sessions(db, urls):
    sessions = []
    for url in urls:
        words = db.client.docker.words("exec", "-i", db.client.name, "psql", "-XAtq", url)
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        sessions.append(subprocess.Popen(words, **pipes, stderr=subprocess.STDOUT, text=True))
        print("SELECT 1;", file=sessions[-1].stdin, flush=True)
        assert sessions[-1].stdout.readline() == "1\n"
    return sessions


@pytest.mark.usefixtures("url")
def test_db_load_and_delete_need_confirmation_and_end_sessions_on_every_endpoint(db):
    name = quote_identifier(BUSY)
    old = f"SET ROLE {name}; CREATE TABLE t AS SELECT 'old'"
    sql_as_superuser(db, BUSY, f"{old}; ALTER DATABASE {name} SET work_mem = '7MB'")
    db.inv("user.create", READER, "secret", "--reads", BUSY)
    urls = [url_of(db, BUSY, READER, **way) for way in (PGPOOL, POOLER, READ)]
    sessions, script = idle_sessions(db, urls), "CREATE TABLE t AS SELECT 'new';"
    db.inv("db.load", BUSY, stdin=script, check=3)
    notes = db.inv("db.load", BUSY, "--yes", stdin=script).stderr
    assert not any("old" in each.communicate("TABLE t;\n")[0] for each in sessions)
    assert [psql(db, url, "TABLE t", "SHOW work_mem") for url in urls] == ["new\n7MB"] * 3
    (aside,) = (name for name in database_names(db) if name.startswith(f"{BUSY}_before_"))
    assert sql_as_superuser(db, aside, "TABLE t") == "old"
    sessions = idle_sessions(db, urls)
    db.inv("db.delete", BUSY, check=3)
    said = db.inv("db.delete", BUSY, "--yes").stderr
    assert f"still owns {aside}" in said
    for each in sessions:
        each.communicate("")
    said = db.typed(notes.partition("delete it: ")[2].strip() + " --yes").stderr
    assert db.typed(said.partition("it too: ")[2].strip()).code == 0
    assert sql_as_superuser(db, "postgres", "SELECT 1 FROM pg_roles WHERE rolname ~ 'busy'") == ""
    assert db.status()["verdict"] == "healthy"


@pytest.mark.parametrize(
    "at", repetitions(("REVOKE", "door_user_set", "CREATE DATABASE", "users.txt"), 1)
)
def test_killed_db_create_is_completed_by_running_it_again(db, at):
    name = f"cut {at}"
    db.interrupt_with_signal("db.create", name, at=at, by=signal.SIGKILL)
    assert psql(db, create_database(db, name), "CREATE TABLE t ()", "SELECT 1") == "1"
    assert create_database(db, name) is None


def test_db_and_user_commands_work_after_a_failover_and_with_a_node_down(db, other, tmp_path):
    db.inv("user.create", "eve", "first")
    db.inv("failover")
    assert endpoints_admitting(db, "eve", "first") == client_endpoints(db)
    reads = url_of(db, "other", "other", other, **READ)
    assert [psql(db, reads, "SELECT pg_is_in_recovery()") for _ in range(4)] == ["t"] * 4
    db.kill("node-0")
    assert psql(db, reads, "SELECT pg_is_in_recovery()") == "f"
    psql(db, create_database(db, "away"), "CREATE TABLE t AS SELECT 1")
    db.inv("user.create", "late", "secret", "--reads", "other")
    db.inv("user.password", "eve", "second")
    db.inv("db.dump", "away", str(tmp_path / "dump"))
    db.inv("db.load", "other", str(tmp_path / "dump"))
    db.follow_advice()
    for way in (PGPOOL, POOLER, READ):
        assert psql(db, url_of(db, "other", "late", **way), "TABLE t") == "1"
    assert endpoints_admitting(db, "eve", "second") == client_endpoints(db)
