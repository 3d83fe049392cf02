"""Moves from the servers that people have: exact, or refused at the start."""

import random
import re
import subprocess
import threading

import pytest

from tests.client.engine import docker
from tests.completion import completes
from tests.extent import first_line, repetitions
from tests.integration.databases.contents import ROWS
from tests.integration.hosts.loopback import free_port
from tests.integration.image import IMAGE
from tests.integration.migration.moves import LEFT_ON_SOURCE, ORDERS, Move, source_server
from tests.integration.plain_server import NAME, PASSWORD
from tests.integration.real_cluster import ONE_NODE, RealCluster


@pytest.fixture
def cluster(tmp_path):
    made = RealCluster("sources", tmp_path, **ONE_NODE, LOCAL_PROXY="on")
    yield made
    made.tear_down()


@pytest.fixture
def server():
    with source_server() as made:
        yield made


@pytest.fixture
def node(shapes):
    with shapes.fresh(ONE_NODE) as made:
        yield made


def run(cluster, *words, check=0):
    done = cluster.inv(*words, stdin=PASSWORD, check=check)
    return done.stdout + done.stderr


def start(cluster, url, *flags, check=0):
    return run(cluster, "move.start", url, "--password-file", "-", *flags, check=check)


def as_client(cluster, url, sql, password=PASSWORD):
    words = ("run", "--rm", "--net", f"{cluster.name}-apps", "-e", f"PGPASSWORD={password}")
    psql = ("--entrypoint=psql", IMAGE, url, "-XAtqc", sql)
    done = subprocess.run(docker.words(*words, *psql), capture_output=True, text=True, timeout=120)
    return (done.stdout + done.stderr).strip()


# What the official image does with POSTGRES_PASSWORD.
STOCK = f"""[ -d /tmp/data ] || {{
initdb -N /tmp/data --locale en_US.utf8 -A trust --pwfile <(echo '{PASSWORD}')
echo 'host all all all scram-sha-256' >> /tmp/data/pg_hba.conf; }}
exec postgres -D /tmp/data -h '*' -c timezone=Asia/Tokyo"""


@first_line
@completes("move.start move.cancel move.finish")
def test_a_stock_container_whose_application_is_postgres_moves_by_the_output_alone(cluster):
    old, port = f"{cluster.name}-compose", free_port()

    def there(sql):
        script = 'until pg_isready -qh localhost; do sleep 0.2; done; psql -XAtqc "$0"'
        return docker("exec", old, "sh", "-c", script, sql)

    said = start(cluster, "postgresql://postgres@localhost/postgres", check=2)
    mapping, address = re.search(
        r"as (\S+), and use (\S+) ", said.replace("15432", str(port))
    ).groups()
    url, over = f"postgresql://postgres@{address}/postgres", threading.Event()
    docker("network", "create", old)
    try:
        options = ("--name", old, "--net", old, "-p", mapping, "-upostgres", "--entrypoint=bash")
        docker("run", "-d", *options, IMAGE, "-c", STOCK)
        there(ORDERS)
        said = start(cluster, url, check=3)
        cluster.change(POSTGRES_USER=re.search(r"POSTGRES_USER=(\w+)", said)[1])
        there(re.search("Run (.*) there, and restart", said)[1])
        docker("restart", "-t0", old)
        there("SELECT")
        start(cluster, url, "--yes")
        run(cluster, "move.cancel", "--yes")
        assert there(LEFT_ON_SOURCE) == ""
        assert "Expected downtime" in start(cluster, url, "--yes")
        early = as_client(cluster, "postgresql://postgres@db/postgres", "DELETE FROM orders")
        assert "closed until" in early

        def write():
            while not over.wait(3):
                there("INSERT INTO orders DEFAULT VALUES")

        (writer := threading.Thread(target=write)).start()
        assert "cannot close it" in run(cluster, "move.finish", "--yes", check=1)
        over.set()
        writer.join()
        said = run(cluster, "move.finish", "--yes")
        assert "anything that they write there later" in said
        new = cluster.typed(re.search("now: (inv dsn.*)", said)[1]).stdout.strip()
        query = "SELECT count(*), current_setting('TimeZone') FROM orders"
        assert as_client(cluster, new, query) == there(query).strip()
        assert "already taken over" in run(cluster, "move.cancel", check=3)
    finally:
        over.set()
        docker("rm", "-f", old)
        docker("network", "rm", old)


SUPABASE = f"""CREATE ROLE supabase_admin SUPERUSER;
CREATE ROLE postgres LOGIN REPLICATION BYPASSRLS PASSWORD '{PASSWORD}' IN ROLE pg_read_all_data;
CREATE ROLE authenticator LOGIN PASSWORD '{PASSWORD}'; ALTER DATABASE postgres OWNER TO postgres;
SET ROLE supabase_admin; CREATE SCHEMA extensions; CREATE SCHEMA realtime;
CREATE FUNCTION extensions.watch() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE EVENT TRIGGER watch ON sql_drop EXECUTE FUNCTION extensions.watch();
SET ROLE postgres; {ORDERS} INSERT INTO orders DEFAULT VALUES;
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM realtime.send(); END';
CREATE TRIGGER tell AFTER INSERT ON orders EXECUTE FUNCTION tell();
CREATE FUNCTION small(int) RETURNS bool IMMUTABLE RETURN $1 < 9;
CREATE FUNCTION fits(int) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT small($1)';
CREATE TABLE reviews (stars int NOT NULL UNIQUE CHECK (fits(stars)));"""


def test_an_imitation_of_supabase_moves_once_the_printed_remedies_are_applied(cluster, server):
    server.sql(SUPABASE)
    move, url = Move(cluster, server, "postgres"), server.uri("postgres")
    with move.connect("authenticator"):
        server.sql("ALTER ROLE authenticator SET session_preload_libraries = safeupdate")
        said = start(cluster, url, "--trust-owners", check=3)
        assert "postgres is no superuser on the source" in said
        assert "tell on public.orders" in said
        cluster.change(POSTGRES_USER="pgha_admin")
        server.sql(f"DROP TRIGGER tell ON orders; {re.search('ALTER FUNCTION.*', said)[0]}")
        said = start(cluster, url, "--trust-owners", "--dry-run")
        server.sql(re.search("ALTER TABLE .* USING INDEX .*", said)[0])
        assert "safeupdate" in start(cluster, url, "--trust-owners", "--yes")
        server.sql("INSERT INTO reviews VALUES (5)")
        run(cluster, "move.finish", "--yes")
    query = "SELECT stars, current_setting('is_superuser') FROM reviews"
    assert as_client(cluster, "postgresql://postgres@db/postgres", query) == "5|off"


# A move names these, which test_contents.py checks, or the plain server cannot hold them.
NOT_MOVED = re.compile("subscriptions|tablespaces|slots|prepared|cron")
STORY = """CREATE TABLE carts (id int PRIMARY KEY, state varchar(9) CHECK (state IN ('a', 'b')));
CREATE TABLE cart_tags (cart int REFERENCES carts ON DELETE CASCADE, tag json);
CREATE ROLE leaver LOGIN PASSWORD 'x' CONNECTION LIMIT 3 IN ROLE app;
CREATE ROLE intern; ALTER ROLE leaver SET work_mem = '9MB'; SELECT lo_create(77)"""
CHANGES = (
    "INSERT INTO carts VALUES ({n}, 'a'); INSERT INTO cart_tags VALUES ({n}, '{n}')",
    "INSERT INTO cart_tags VALUES (NULL, '[{n}]'); UPDATE copied SET n = {n}",
    "TRUNCATE carts CASCADE",
    "DELETE FROM carts WHERE id % 2 = 0; SELECT nextval('tickets'), lo_put(77, 0, '{n}')",
    "VACUUM FULL cart_tags, carts; UPDATE parts SET n = {n}",
    "ALTER ROLE leaver PASSWORD 'p{n}' CONNECTION LIMIT -1; ALTER ROLE leaver RESET ALL",
    "ALTER ROLE leaver NOLOGIN; REVOKE app FROM leaver; DROP ROLE IF EXISTS intern",
    "CREATE ROLE hire{n} LOGIN PASSWORD 'h' IN ROLE leaver VALID UNTIL '2040-01-01'",
)
DDL = "ALTER TABLE carts ADD c{n} int; CREATE TABLE late{n} (n int);"


def dumped(container, *login):
    """Return pg_dumpall's sorted lines, without the servers' own roles and databases."""
    words = ("exec", "-upostgres", container, "pg_dumpall", "--exclude-database=postgres", *login)
    own = re.compile(r"--|\\|.*(ROLE|TO) (postgres|replication)\b")
    lines = (re.sub(r" GRANTED BY \w+", "", line) for line in docker(*words).splitlines())
    # A restore changes how this constraint is printed.
    return sorted(e for e in lines if e and not own.match(e) and "carts_state_check" not in e)


# With an odd seed, the table that takes the writes is not replicated.
@pytest.mark.parametrize("seed", repetitions(range(1, 21), 1))
def test_after_random_changes_pg_dumpall_shows_the_same_server(node, server, seed):
    draw, move = random.Random(seed), Move(node, server, "shop")
    server.sql("CREATE DATABASE shop")
    rows = [row for row in ROWS if not NOT_MOVED.search(row.code)]
    server.sql(";\n".join((*(row.create for row in rows), STORY)), "shop")
    keyless = "ALTER TABLE orders REPLICA IDENTITY NOTHING;" * (seed % 2)
    server.sql(f"ALTER TABLE orders ADD n int; GRANT ALL ON orders TO app; {keyless}", "shop")
    server.sql("ALTER ROLE app SUPERUSER")
    with move.writing() as acknowledged:
        start(node, server.uri() + "shop", "--yes")
        for n, change in enumerate(draw.sample((*CHANGES, *CHANGES, DDL), 2 * len(CHANGES) + 1)):
            if change == DDL:
                move.here(f"SET ROLE boss; {change.format(n=n)}")
                change += "INSERT INTO late{n} VALUES (1)"
            server.sql(change.format(n=n), "shop")
        # Of the matrix's roles, this one has no password.
        assert re.search(r"Warning: These roles .*: ann\.\n", run(node, "move.finish", "--yes"))
    move.assert_has(acknowledged)
    server.sql("ALTER DATABASE shop ALLOW_CONNECTIONS true")
    theirs = dumped(NAME, "-h/tmp", f"-p{server.port}", "-Uboss")
    ours = dumped(node.container("node-0"), "-p5433")
    # `move.start` names the server's locale settings, which become the database's.
    assert [each for each in ours if " SET lc_" not in each] == theirs
