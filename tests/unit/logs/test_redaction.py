"""Planted secrets and data are not in what a report gets."""

from urllib.parse import quote

import pytest

from pgha.logs.redaction import Redactor, without_literals
from tests.unit.logs.test_messages import PG, POOL, of

PASSWORD = '-it\'s $5 100% "zebra" ü:\\'
REDACTOR = Redactor([PASSWORD, "", "https://me:zebra%21@hooks.example/api/Tzebra123?k=zebra456"])


@pytest.mark.parametrize(
    "text",
    [
        PASSWORD,
        quote(PASSWORD, safe=""),
        PASSWORD.replace("'", "''"),
        repr(PASSWORD),
        "404 for Tzebra123, zebra456 and zebra!",
        "SCRAM-SHA-256$4096:zebra==$zebra=:zebra=",
        "-----BEGIN OPENSSH PRIVATE KEY-----\nzebra\n-----END OPENSSH PRIVATE KEY-----",
        "postgresql://app:ze@zebra@db/shop",
        "host=db password='a \\' zebra' user=app",
        "primary_conninfo = 'password=''a zebra'' user=app'",
        "app.jwt_secret = 'a zebra'",
        "repo1-s3-key-secret=zebra",
        "ALTER ROLE a PASSWORD E'zebra'",
    ],
)
def test_a_secret_is_out(text):
    assert "zebra" not in str(REDACTOR.document({"a": [text]}))


@pytest.mark.parametrize(
    "lines",
    [
        (f'{PG}[7] a@b ERROR:  invalid input syntax for type integer: "a" zebra"',),
        (f"{PG}[7] a@b ERROR:  syntax error at or near \"'zebra'\" at character 8",),
        (f"{PG}[7] a@b DETAIL:  Failing row contains (1,", "\tzebra)."),
        (f"{PG}[7] a@b STATEMENT:  SELECT 'a", "\tzebra', $x$ ' $$ zebra$x$ -- zebra"),
        (f"{PG}[7] a@b STATEMENT:  SELECT E'\\' zebra', 'zebra",),
        (f"{PG}[7] a@b STATEMENT:  SELECT /* /* */ zebra */",),
        (f"{PG}[7] a@b LOG:  duration: 1001.1 ms  execute S_1: SELECT 'zebra'",),
        (f"{PG}[7] a@b LOG:  duration: 1001.1 ms  statement: SELECT 'it''s zebra'",),
        (f'{PG}[7] a@b CONTEXT:  COPY t, line 1, column a: "zebra"',),
        (f"{PG}[7] a@b ERROR:  zebra is broke", f"{PG}[7] a@b CONTEXT:  f() line 1 at RAISE"),
        (f"{PG}[7] DETAIL:  Failed process was running: SELECT 'zebra'",),
        (f"{POOL}[7] LOG:  Error message from backend: pid: 3 statement: \"SELECT 'zebra'\"",),
        ("\tzebra', 'the rest of a statement')",),
        ("my prefix STATEMENT:  SELECT 'zebra'",),
    ],
)
def test_customers_data_are_out(lines):
    assert "zebra" not in str([REDACTOR.message(each) for each in of(*lines)])


@pytest.mark.parametrize(
    "text",
    [
        '[7] a@b FATAL:  password authentication failed for user "app"',
        '[7] LOG:  parameter "work_mem" changed to "8MB"',
        '[7] a@b ERROR:  duplicate key value violates unique constraint "t_pkey"',
    ],
)
def test_what_explains_a_fault_stays(text):
    assert [REDACTOR.message(each).text for each in of(PG + text)] == [text]


def test_a_password_with_quotes_leaves_no_beginning():
    (message,) = of(f"{PG}[7] a@b LOG:  it is {PASSWORD}")
    assert REDACTOR.message(message).text == "[7] a@b LOG:  it is ***"


def test_a_statement_keeps_its_shape():
    sql = "UPDATE \"T 1\" SET a2 = 'x', b = 4.5 WHERE c = $1"
    assert without_literals(sql) == 'UPDATE "T 1" SET a2 = ?, b = ? WHERE c = $1'
