"""What `db.load` makes of an SQL dump."""

from __future__ import annotations

import pytest

from pgha.commands.load_filter import BadDump, rewritten

HEAD = b"--\n-- PostgreSQL database dump\n--\n"


def body(dump: bytes) -> bytes:
    _, *parts, _ = rewritten(dump.splitlines(keepends=True), b'"shop"', b"key")
    return b"".join(parts)


@pytest.mark.parametrize(
    "text",
    [
        b"SELECT 'a;\nGRANT x TO y;\n\\connect z\n';\n",
        b"SELECT E'it\\'s'';\nGRANT x TO y;\n', '\\';\n",
        b"CREATE FUNCTION f() AS $_$ $$;\nALTER TABLE t OWNER TO x;\n$_$;\n",
        b'CREATE TABLE "a;\nGRANT " (a$b$ int); -- it\'s\n',
        b"/* a /* b */ ;\nGRANT ' */ SELECT 1; SELECT 2;",
        b"CREATE RULE r AS ON INSERT TO t DO (SELECT 1;\nSELECT 2);\n",
        b"ALTER PUBLICATION p ADD TABLE ONLY t WHERE ((n > 1));\n",
        b"REVOKE ALL ON FUNCTION f() FROM PUBLIC;\n",
        b"ALTER TABLE t ALTER c SET DEFAULT ' OWNER TO x';\n",
        b"ALTER TABLE t RENAME COLUMN owner TO holder;\n",
        b"SELECT '\xff';\r\n",
    ],
)
def test_texts_and_other_statements_stay_as_they_are(text):
    assert body(text) == text


@pytest.mark.parametrize(
    "text",
    [
        b'ALTER TABLE public.t\n OWNER TO "a ""b"";";\n',
        b"grant select on t to guest;\n",
        b"SET SESSION AUTHORIZATION 'x';\n",
        b"CREATE DATABASE far;\n\\connect far\nALTER DATABASE far SET a = 1;\n\\connect far\n",
        b"\\restrict abc\n",
    ],
)
def test_what_names_the_other_server_is_left_out_and_lines_keep_their_numbers(text):
    assert body(text + b"SELECT 1;") == b"\n" * text.count(b"\n") + b"SELECT 1;"


def test_rows_are_not_read_as_sql():
    rows = b"COPY t (v) FROM stdin;\nGRANT ' x;\n\\N\n\\.\n"
    assert b"RESET ROLE; " + rows + b'SET ROLE "shop"; ' in body(rows)
    assert body(rows).count(b"\n") == rows.count(b"\n")


def test_a_dump_of_pg_dump_is_refused_wherever_it_is_cut():
    whole = HEAD + b"SELECT 1;\nCOPY t FROM stdin;\n1\n\\.\n-- PostgreSQL database dump complete"
    assert body(whole)
    for size in range(len(whole)):
        with pytest.raises(BadDump, match="cut off"):
            body(whole[:size])


@pytest.mark.parametrize("text", [b"\\c a\nSELECT 1;\n\\c b\n", b"\\i other.sql\n", b"SELECT 1"])
def test_several_databases_commands_of_psql_and_half_a_statement_are_refused(text):
    with pytest.raises(BadDump):
        body(text)
