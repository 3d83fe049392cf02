"""Marked values that an application sends through PostgreSQL, Pgpool-II and PgBouncer."""

from tests.client.engine import docker

MARKS = r"zebra|987654\d{3}"
# In each statement, `@` is replaced with a unique number.
STATEMENTS = (
    "SELECT 'zebra@'::int",
    'SELECT "zebra@"',
    "SELECT zebra@",
    "VALUES ('O'Brien', 'zebra@')",
    "SELECT 'zebra@'::regclass",
    'SET ROLE "zebra@"',
    "SELECT chr(@)",
    "SELECT make_date(2020, @, 1)",
    "SELECT '{\"a\": zebra@}'::json",
    "SELECT 1/0 /* a\nzebra@ */",
    "SELECT pg_sleep(1.1) AS zebra@",
    "DO $$BEGIN ASSERT false, 'zebra@'; END$$",
    "DO $$BEGIN RAISE 'duration: @ ms' USING HINT = 'zebra@'; END$$",
    "DO $$BEGIN RAISE LOG E'a\\npgha-agent: zebra@'; END$$",
    "CREATE TEMP TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (@), (@)",
    "COPY (SELECT 'zebra@') TO PROGRAM 'cat >&2'",
    "COPY (SELECT 'pgha-backup: zebra@') TO PROGRAM 'cat >&2'",
)
LOGINS = ("user=zebra@ password=wrong", "dbname=zebra@", "options='-c zebra@=1'")
_SEND = 'while [ $# -gt 0 ]; do psql -Xw "$1" -c "$2"; shift 2; done; true'


def plant(cluster, node, client):
    """Send the statements and logins to each of a node's endpoints; return the marker numbers.

    client: the container in which psql runs.
    """
    pooler = f"{cluster.container(node)}-pooler"
    ways = (f"host={node} port=5433", f"host={node} port=5432", f"host={pooler} port=6432")
    cases = (*(("", each) for each in STATEMENTS), *((each, "") for each in LOGINS))
    sent = [(f"{w} user=postgres dbname=postgres {a}", b) for w in ways for a, b in cases]
    numbered = {str(number): pair for number, pair in enumerate(sent, start=987654000)}
    words = (each.replace("@", number) for number, pair in numbered.items() for each in pair)
    password = f"PGPASSWORD={cluster.settings.postgres_password.reveal()}"
    docker("exec", "-e", password, client, "sh", "-c", _SEND, "sh", *words, timeout_s=300.0)
    return list(numbered)
