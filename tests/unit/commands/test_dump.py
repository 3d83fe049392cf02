"""Tests of parsing pg_dump and pg_dumpall scripts, and the errors of a restore."""

from __future__ import annotations

import pytest

from pgha.commands import dump

ROLES = """\\restrict abc
SET client_encoding = 'UTF8';
-- Roles; it's a comment
CREATE ROLE postgres;
ALTER ROLE postgres WITH NOSUPERUSER NOLOGIN;
ALTER ROLE postgres SET work_mem TO '1MB';
CREATE ROLE "Mc ""Coy;";
COMMENT ON ROLE "Mc ""Coy;" IS 'two lines;
CREATE ROLE postgres;';
CREATE ROLE web;
GRANT pg_monitor TO web WITH INHERIT TRUE GRANTED BY app;
"""


def split(script: str) -> list[str]:
    return list(dump.split_statements(script))


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT ';', 'it''s';",
        'CREATE TABLE "a;\'b" ();',
        "CREATE FUNCTION f() AS $_$ SELECT $$;$$; -- it's\n$_$;",
        "CREATE TABLE a$b$ ();",
        "\\connect -reuse-previous=on \"dbname='a;b'\"",
    ],
)
def test_quoted_semicolon_does_not_end_a_statement(statement):
    assert split(f"-- it's\n\n{statement}\nSELECT 1;\n-- end") == [statement, "SELECT 1;"]


def test_two_dumps_of_the_same_objects_have_the_same_fingerprint():
    first, second = (split(f"\\restrict {key}\nCREATE TABLE t ();") for key in "ab")
    assert dump.fingerprint(first) == dump.fingerprint(second) != dump.fingerprint(["SELECT 1;"])


def test_only_the_pg_attver_column_option_is_removed():
    column = "ALTER TABLE ONLY public.t ALTER COLUMN n SET"
    comment = "COMMENT ON TABLE t IS 'pg_attver=1';"
    found = [f"{column} (pg_attver=1);", f"{column} (pg_attver=2, n_distinct=5);", comment]
    assert list(dump.without_column_versions(found)) == [f"{column} (n_distinct=5);", comment]


def test_create_database_is_renamed_and_its_properties_are_extracted():
    properties = [
        'ALTER DATABASE "a b" OWNER TO web;',
        "ALTER ROLE web IN DATABASE \"a b\" SET work_mem TO '1MB';",
        'REVOKE CONNECT,TEMPORARY ON DATABASE "a b" FROM PUBLIC;',
    ]
    found = ['CREATE DATABASE "a b" WITH TEMPLATE = template0;', *properties, "CREATE TABLE t ();"]
    assert dump.create_database(found, "x") == 'CREATE DATABASE "x" WITH TEMPLATE = template0;'
    assert dump.database_properties(found) == properties


def test_the_clusters_own_roles_get_settings_but_keep_their_attributes():
    own = {"postgres"}
    assert dump.statements_for_roles(split(ROLES), new=own, here=own, own=own)[2:] == [
        "ALTER ROLE postgres SET work_mem TO '1MB';"
    ]


def test_existing_roles_are_left_unchanged():
    wanted = dump.statements_for_roles(
        split(ROLES), new={'Mc "Coy;'}, here={"postgres", "web"}, own=()
    )
    assert [each.split()[0] for each in wanted] == ["\\restrict", "SET", "CREATE", "COMMENT"]


def test_new_membership_changes_only_the_members_fingerprint():
    before = dump.role_fingerprints(split(ROLES))
    after = dump.role_fingerprints(split(ROLES + "GRANT postgres TO web;"))
    assert [name for name in after if after[name] != before[name]] == ["web"]


@pytest.mark.parametrize(("grantor", "rest"), [('"The App"', ""), ("web", " GRANTED BY web")])
def test_granted_by_is_removed_only_for_the_bootstrap_superuser(grantor, rest):
    granted = dump.without_grantor(f"GRANT a TO b GRANTED BY {grantor};", "The App")
    assert granted == f"GRANT a TO b{rest};"


@pytest.mark.parametrize(
    ("entry", "value"),
    [
        ("app.x=a=b's", "'a=b''s'"),
        ('search_path="$user", a', '"$user", a'),
        ('search_path=""', "''"),
    ],
)
def test_alter_role_all_statement_preserves_the_settings_value(entry, value):
    assert dump.setting_statement(entry).endswith(f" TO {value};")


def test_an_error_names_its_statement_and_no_password():
    sent = ["SELECT\n1;", "ALTER ROLE web WITH PASSWORD 'hidden';"]
    stderr = "psql:/tmp/script:1: NOTICE:  fine\npsql:/tmp/script:3: ERROR:  no such role\n"
    assert dump.parse_psql_errors(sent, stderr) == ["ALTER ROLE web WITH PASSWORD: no such role"]


def test_each_error_of_a_restore_is_one_line():
    stderr = """pg_restore: error: could not execute query: ERROR:  no such server
Command was: CREATE USER MAPPING FOR web SERVER s OPTIONS (
    password 'hidden'
);

pg_restore: error: COPY failed for table "t": ERROR:  violates a constraint
DETAIL:  Failing row contains (1).
pg_restore: warning: errors ignored on restore: 2
"""
    assert dump.parse_restore_errors(stderr) == [
        "CREATE USER MAPPING FOR web SERVER s OPTIONS: no such server",
        'COPY failed for table "t": violates a constraint DETAIL: Failing row contains (1).',
    ]


def test_an_error_keeps_its_detail_hint_and_context_but_not_its_statement():
    stderr = """psql:<stdin>:1: WARNING:  harmless
psql:<stdin>:2: ERROR:  bad:  value
LINE 1: ALTER ROLE web PASSWORD 'hidden' x
                                         ^
DETAIL:  It is bad.
HINT:  Correct it.
CONTEXT:  COPY log, line 1
"""
    text = "bad:  value DETAIL: It is bad. HINT: Correct it. CONTEXT: COPY log, line 1"
    assert dump.parse_psql_errors(["SELECT;", "COPY log;"], stderr) == [f"COPY log: {text}"]


def test_the_order_within_a_function_body_counts_and_keeps_its_released_fingerprint():
    body = "CREATE FUNCTION f() RETURNS void\nBEGIN ATOMIC\n SELECT 1;\n {};\n {};\nEND;"
    one, two = ([*dump.split_statements(body.format(*order))] for order in ("AB", "BA"))
    assert dump.differences(one, two)
    assert dump.fingerprint(one) == dump.fingerprint(
        [body.partition("\n {}")[0], "A;", "B;", "END;"]
    )
