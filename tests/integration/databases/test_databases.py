"""The `db.*` commands on one node."""

from __future__ import annotations

import gzip
import os
import signal
import stat
import subprocess
import sys

import pytest
from dotenv import dotenv_values

from pgha.waiting import wait_until
from tests.extent import repetitions, soak
from tests.integration.databases.urls import (
    create_database,
    database_names,
    password_in,
    psql,
    sql_as_superuser,
    url_of,
)
from tests.integration.real_cluster import INVOKE, ONE_NODE, ROOT, environment
from tests.integration.terminal import at_a_terminal, read_until


@pytest.fixture(scope="module")
def db(shapes):
    with shapes.fresh(ONE_NODE) as made:
        yield made


def command(db, *words):
    return (*INVOKE, *words, "-e", str(db.env))


def test_db_create_writes_the_url_to_a_file_and_checks_the_path_first(db, tmp_path):
    db.inv("db.create", "filed", "--write", str(tmp_path / "no" / ".env"), check=3)
    assert "filed" not in database_names(db)
    file = tmp_path / ".env"
    done = db.inv("db.create", "filed", "--write", str(file), environ={"DEBUG": "1"})
    url = dotenv_values(file)["DATABASE_URL"]
    assert password_in(url) not in done.stdout + done.stderr + db.said()
    assert (psql(db, url, "SELECT 1"), stat.S_IMODE(file.stat().st_mode)) == ("1", 0o600)
    db.inv("db.create", "filed", "--write", str(file))
    db.inv("db.create", "filed", "--write", str(tmp_path / "second"), check=3)
    assert create_database(db, "second", "--owner", "filed") is None
    assert psql(db, dotenv_values(file)["DATABASE_URL"], "SELECT 1") == "1"


def test_reader_and_writer_privileges_also_cover_objects_created_later(db):
    owner, _ = create_database(db, "rights"), create_database(db, "more")
    psql(db, owner, "CREATE TABLE early (id serial)")
    db.inv("user.create", "reader", "secret", "--reads", "rights,more")
    db.inv("user.create", "writer", "secret", "--writes", "rights")
    psql(db, owner, "CREATE SCHEMA s", "CREATE TABLE s.late (id serial)")
    reader, writer = url_of(db, "rights", "reader"), url_of(db, "rights", "writer")
    for table in ("early", "s.late"):
        insert = f"INSERT INTO {table} DEFAULT VALUES"
        assert psql(db, writer, insert, f"UPDATE {table} SET id = 5") == ""
        assert (
            psql(db, reader, f"TABLE {table}", f"SELECT last_value FROM {table}_id_seq") == "5\n1"
        )
        assert "permission denied" in psql(db, reader, insert)
        assert "must be owner" in psql(db, writer, f"DROP TABLE {table}")
    assert "permission denied" in psql(db, writer, "CREATE TABLE own ()")
    db.inv("user.create", "writer", "another", "--reads", "more", check=3)
    db.inv("user.create", "writer", "secret", "--reads", "more")
    listed = {each["name"]: each for each in db.inv("user.list", "--json").json["users"]}
    assert (listed["writer"]["reads"], listed["writer"]["writes"]) == (["more"], ["rights"])
    db.inv("user.delete", "rights", check=3)
    db.inv("user.delete", "reader")
    db.inv("user.create", "reader", "secret")
    assert "permission denied" in psql(db, reader, "SELECT 1")


FOREIGN = r"""
CREATE ROLE stranger; CREATE ROLE guest;
CREATE EXTENSION pg_trgm; CREATE EXTENSION file_fdw; CREATE SERVER files FOREIGN DATA WRAPPER file_fdw;
CREATE SCHEMA s AUTHORIZATION stranger; SET ROLE stranger;
CREATE TYPE s.mood AS ENUM ('ok');
CREATE TABLE s.t (id serial PRIMARY KEY, v text);
INSERT INTO s.t (v) SELECT E'GRANT ALL ON x TO y;\n\\.\né' || md5(g::text) FROM generate_series(1, 5000) g;
CREATE FUNCTION s.f() RETURNS text LANGUAGE sql AS $$ SELECT '
ALTER TABLE x OWNER TO y;
' $$;
CREATE FUNCTION s.g() RETURNS int BEGIN ATOMIC SELECT 1; SELECT 2; END;
CREATE MATERIALIZED VIEW s.m AS SELECT count(*) FROM s.t;
SELECT lo_from_bytea(4711, 'large');
GRANT SELECT ON s.t TO guest; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO guest;
"""  # noqa: E501
CONTENTS = (
    "SELECT md5(string_agg(v, '' ORDER BY id)), md5(s.f()), s.g(), (TABLE s.m), lo_get(4711)::text"
    " FROM s.t"
)


@pytest.fixture(scope="module")
def foreign(db):
    """Dumps of a database whose roles no longer exist, and the database's expected contents."""
    sql_as_superuser(db, "postgres", "CREATE DATABASE far")
    sql_as_superuser(db, "far", FOREIGN)
    words = ("exec", "-u", "postgres", db.container("node-0"), "pg_dump", "-p5433", "far")
    flags = {"custom": ["-Fc"], "plain": [], "create": ["-C", "--inserts", "-c", "--if-exists"]}
    dumps = {k: subprocess.check_output(("docker", *words, *more)) for k, more in flags.items()}
    contents = sql_as_superuser(db, "far", CONTENTS)
    sql_as_superuser(db, "postgres", "DROP DATABASE far WITH (FORCE)")
    sql_as_superuser(db, "postgres", "DROP ROLE stranger, guest")
    packed = {f"{kind}.gz": gzip.compress(dumps[kind]) for kind in ("plain", "custom")}
    return dumps | packed, contents


@pytest.mark.parametrize(
    "kind", repetitions(("custom", "create", "plain.gz", "plain", "custom.gz"), 3)
)
def test_another_servers_dump_is_loaded_whole_or_not_at_all(db, foreign, kind, tmp_path):
    (dumps, contents), name, file = foreign, f"from {kind}", tmp_path / "dump"
    url, before = create_database(db, name), database_names(db)
    end = dumps[kind].rfind(b"ALTER TABLE ONLY") if kind in ("plain", "create") else -3
    for size in (len(dumps[kind]) // 2, end):
        file.write_bytes(dumps[kind][:size])
        assert "is unchanged" in db.inv("db.load", name, str(file), check=1).stderr
    assert (psql(db, url, "SELECT to_regnamespace('s')"), database_names(db)) == ("", before)
    file.write_bytes(dumps[kind])
    db.inv("db.load", name, str(file))
    assert (psql(db, url, CONTENTS), database_names(db)) == (contents, before)
    assert psql(db, url, "DROP SCHEMA s CASCADE", "DROP EXTENSION pg_trgm").count("ERROR") == 0


def test_db_dump_writes_a_private_file_or_a_pipe_and_keeps_an_existing_file(db, tmp_path):
    psql(db, create_database(db, "source"), "CREATE TABLE t AS SELECT generate_series(1, 1000)")
    file, target = tmp_path / "a $b.dump", create_database(db, "target")
    db.inv("db.dump", "source", str(file))
    whole = file.read_bytes()
    db.inv("db.dump", "source", str(file), check=3)
    db.inv("db.dump", "nothing", str(file), "--force", check=3)
    db.inv("db.dump", "source", "/dev/full", check=1)
    db.interrupt_with_signal(
        "db.dump", "source", str(file), "--force", at="pg_dump", by=signal.SIGINT
    )
    assert (os.listdir(tmp_path), file.read_bytes()) == ([file.name], whole)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    with at_a_terminal(command(db, "db.dump", "source"), ROOT, environment()) as (terminal, _):
        assert b"PGDMP" not in read_until(terminal, b"binary")
    how = {"cwd": ROOT, "env": environment()}
    with subprocess.Popen(command(db, "db.dump", "source"), stdout=subprocess.PIPE, **how) as dump:
        subprocess.run(command(db, "db.load", "target"), stdin=dump.stdout, check=True, **how)
    assert psql(db, target, "SELECT count(*) FROM t") == "1000"


@pytest.mark.parametrize("by", repetitions((signal.SIGKILL, signal.SIGINT), 1))
def test_interrupted_db_load_changes_nothing_and_can_be_run_again(db, by):
    name = f"halted {by}"
    url, script = create_database(db, name), "CREATE TABLE t (); COMMIT; SELECT pg_sleep(600);\n"
    how = {"cwd": ROOT, "env": environment(), "stdin": subprocess.PIPE, "text": True}
    with subprocess.Popen(command(db, "db.load", name), **how) as process:
        process.stdin.write(script)
        process.stdin.close()
        sleeps = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        wait_until(
            lambda: sql_as_superuser(db, "postgres", sleeps), timeout_s=60, what="the load runs"
        )
        process.send_signal(by)
    assert psql(db, url, "SELECT to_regclass('t')") == ""
    db.inv("db.load", name, stdin="BEGIN; CREATE TABLE t ();", check=1)
    db.inv("db.load", name, stdin="CREATE TABLE t AS SELECT 1;")
    assert psql(db, url, "TABLE t") == "1"
    assert not any(each.startswith("pgha_load") for each in database_names(db))


# Runs the real command, and prints its peak memory in kB.
MEASURED = """
import sys
from invoke.main import program
try:
    program.run(["inv", *sys.argv[1:]])
finally:
    print(*(x.split()[1] for x in open("/proc/self/status") if "VmHWM" in x), flush=True)
"""
# Random bytes, so that the compressed dump is as large as the rows.
KILOBYTES = """CREATE EXTENSION pgcrypto; CREATE UNLOGGED TABLE big AS
SELECT encode(gen_random_bytes(1024), 'base64') AS v FROM generate_series(1, {})"""


# The commands need 50 MB anyway, so the smaller dump would not fit either.
@pytest.mark.parametrize("rows", [80_000, pytest.param(1_050_000, marks=soak, id="gigabyte")])
def test_a_large_database_is_dumped_and_loaded_in_less_than_100_mb(db, tmp_path, rows):
    source, target = f"big{rows}", f"bigger{rows}"
    create_database(db, source)
    url, file = create_database(db, target), tmp_path / "dump"
    sql_as_superuser(db, source, KILOBYTES.format(rows))
    try:
        for words in (("db.dump", source), ("db.load", target)):
            argv = (sys.executable, "-c", MEASURED, *words, str(file), "-e", str(db.env))
            peak_kb = int(subprocess.check_output(argv, cwd=ROOT, env=environment()))
            print(words[0], f"{file.stat().st_size} bytes, peak RSS {peak_kb} kB")
            assert file.stat().st_size > rows * 1024
            assert peak_kb * 1024 < 100e6
    finally:
        file.unlink(missing_ok=True)
    assert psql(db, url, "SELECT count(*) FROM big") == str(rows)
