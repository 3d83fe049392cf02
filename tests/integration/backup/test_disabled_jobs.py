"""Tests disabling subscriptions and jobs in a restored copy, with real servers and extensions."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator

import pytest

from pgha.commands import session
from pgha.commands.postgres import conninfo, quote_identifier
from pgha.node.backup.restored_copy import disable_background_activity, restore_warnings
from pgha.node.errors import Failed
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import in_soak
from tests.integration.image import IMAGE, PREFIX, VERSION

LIBRARIES = "pg_cron,timescaledb,pglogical,pg_partman_bgw"
AWKWARD_NAME = 'it\'s "odd"\n| a=b \\ é'
PUBLISHER = "host=/tmp port=5001 dbname=postgres"
SLOTS = "SELECT slot_name FROM pg_replication_slots ORDER BY 1"
WAITS_S = 60.0
EXTENSIONS = ("cron", "partman", "pglogical", "squeeze", "timescaledb")
# The node's image with Debian's extensions that run background jobs, and two empty servers.
DOCKERFILE = f"""\
FROM {IMAGE}
RUN apt-get update && apt-get install -y --no-install-recommends pgagent \\
    {" ".join(f"postgresql-{VERSION}-{name}" for name in EXTENSIONS)}
USER postgres
RUN for port in 5000 5001; do initdb -N -E UTF8 --locale C -D /tmp/data-$port || exit; done
"""


class Server:
    """A PostgreSQL server in the test's container, callable as the `Sql` that a restore passes."""

    def __init__(self, container: str, port: int) -> None:
        self.container, self.port, self.data = container, port, f"/tmp/data-{port}"

    def start(self, libraries: str = LIBRARIES, workers: int = 0) -> None:
        options = (
            f"-p {self.port} -k /tmp -c fsync=off -c wal_level=logical -c cron.database_name=jobs "
            f"-c max_prepared_transactions=9 -c max_worker_processes={workers} "
            f"-c shared_preload_libraries={libraries}"
        )
        self.program("pg_ctl", "start", "-l", f"{self.data}.log", "-o", options)

    def restart(self, libraries: str = LIBRARIES, workers: int = 0) -> None:
        self.program("pg_ctl", "stop")
        self.start(libraries, workers)

    def program(self, *words: str) -> None:
        docker("exec", self.container, *words, "-D", self.data)

    def __call__(self, text: str, database: str = "postgres") -> list[str]:
        return self._psql(text, database, session.options(dumps=True, search_path=None))

    def privileged(self, text: str, database: str) -> list[str]:
        return self._psql(text, database, session.options())

    def _psql(self, text: str, database: str, options: str) -> list[str]:
        where = conninfo({"host": "/tmp", "port": str(self.port), "dbname": database})
        psql = ("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", where)
        words = docker.words("exec", "-i", "-e", f"PGOPTIONS={options}", self.container, *psql)
        done = subprocess.run(words, input=text, capture_output=True, text=True, timeout=WAITS_S)
        if done.returncode != 0:
            raise Failed("sql", done.stderr)
        return [line for line in done.stdout.split("\n") if line]

    def wait_for_result(self, text: str, lines: list[str], database: str = "postgres") -> None:
        wait_until(lambda: self(text, database) == lines, timeout_s=WAITS_S, what=text)


@pytest.fixture(scope="module")
def image() -> str:
    name = f"pgha-test-schedulers:{VERSION}"
    docker("build", "-q", "-t", name, "-", stdin=DOCKERFILE, timeout_s=900.0)
    return name


@pytest.fixture
def copy(image: str) -> Iterator[Server]:
    """Yield a server set up as during a restore: libraries loaded, no background workers."""
    name = f"{PREFIX}-quiet"
    options = ("--name", name, "--network", "none", "-u", "postgres", "--entrypoint", "sleep")
    docker("run", "-d", "--init", *options, image, "infinity")
    try:
        server = Server(name, 5000)
        server.start()
        yield server
    finally:
        docker("rm", "-f", name)


@pytest.fixture
def publisher(copy: Server) -> Server:
    server = Server(copy.container, 5001)
    server.start("pglogical", workers=8)
    server("CREATE TABLE t (i int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t")
    return server


def subscribe(server: Server, database: str, name: str = "s") -> None:
    server(
        f"SET client_encoding = UTF8; CREATE TABLE t (i int PRIMARY KEY); CREATE SUBSCRIPTION "
        f"{quote_identifier(name)} CONNECTION '{PUBLISHER}' PUBLICATION p "
        f"WITH (slot_name = s, copy_data = false)",
        database,
    )


def advised_sql(sentence: str) -> str:
    """Return the SQL that a note advises running, which is the end of its text."""
    return "SET client_encoding = UTF8; " + re.split(r"(?:gone|run): ", sentence)[1]


def test_copy_without_jobs_subscriptions_or_lost_data_gets_no_notes(copy: Server) -> None:
    copy("CREATE SCHEMA timetable; CREATE TABLE timetable.chain (of_a_railway int)")
    assert (disable_background_activity(copy.privileged), restore_warnings(copy.privileged)) == (
        (),
        (),
    )


@pytest.mark.parametrize("encoding", ["LATIN1", *in_soak("UTF8")])
def test_subscription_is_disabled_in_a_closed_read_only_database_with_an_odd_name(
    copy: Server, publisher: Server, encoding: str
) -> None:
    database = quote_identifier(AWKWARD_NAME)
    copy(f"CREATE DATABASE {database} ENCODING {encoding} TEMPLATE template0")
    subscribe(copy, AWKWARD_NAME, name=AWKWARD_NAME)
    copy(f"ALTER DATABASE {database} SET default_transaction_read_only = on")
    copy(f"ALTER DATABASE {database} ALLOW_CONNECTIONS false")
    (said,) = disable_background_activity(copy.privileged)
    assert said.isprintable()
    assert copy("SELECT subenabled, subslotname IS NULL FROM pg_subscription") == ["f|t"]
    assert copy("SELECT count(*) FROM pg_database WHERE NOT datallowconn") == ["2"]

    publisher("INSERT INTO t VALUES (1)")
    copy(f"ALTER DATABASE {database} RESET ALL; ALTER DATABASE {database} ALLOW_CONNECTIONS true")
    copy.restart("pglogical", workers=8)
    copy(advised_sql(said), AWKWARD_NAME)
    copy.wait_for_result("TABLE t", ["1"], AWKWARD_NAME)


def test_dropping_the_copys_subscription_drops_no_slot_of_the_original(
    copy: Server, publisher: Server
) -> None:
    # No worker runs, so the table stays in its initial sync state, as if the original were still
    # copying it.
    copy(f"CREATE TABLE t (i int); CREATE SUBSCRIPTION s CONNECTION '{PUBLISHER}' PUBLICATION p")
    (syncing,) = copy(
        "SELECT format('pg_%s_sync_%s_%s', srsubid, srrelid, system_identifier) "
        "FROM pg_subscription_rel, pg_control_system()"
    )
    publisher(f"SELECT pg_create_logical_replication_slot('{syncing}', 'pgoutput')")
    disable_background_activity(copy.privileged)
    copy("DROP SUBSCRIPTION s")
    assert publisher(SLOTS) == [syncing, "s"]


def test_advised_sql_completes_an_unfinished_initial_table_sync(
    copy: Server, publisher: Server
) -> None:
    publisher("INSERT INTO t VALUES (1)")
    copy(f"CREATE TABLE t (i int); CREATE SUBSCRIPTION s CONNECTION '{PUBLISHER}' PUBLICATION p")
    off, unfinished = disable_background_activity(copy.privileged)
    assert '"public"."t"' in unfinished
    copy.restart("pglogical", workers=8)
    copy(advised_sql(off) + advised_sql(unfinished))
    copy.wait_for_result("TABLE t", ["1"])


def test_disabled_subscription_is_detached_from_its_slot_and_stays_disabled(
    copy: Server, publisher: Server
) -> None:
    subscribe(copy, "postgres")
    copy("ALTER SUBSCRIPTION s DISABLE")
    (said,) = disable_background_activity(copy.privileged)
    assert disable_background_activity(copy.privileged) == ()
    copy(advised_sql(said))
    assert copy("SELECT subenabled, subslotname FROM pg_subscription") == ["f|s"]


def test_pglogical_subscription_is_disabled_and_cannot_drop_the_original_slot(
    copy: Server, publisher: Server
) -> None:
    node = "CREATE EXTENSION pglogical; SELECT pglogical.create_node('{}', '{}');"
    # Newer minor versions allow logical decoding only with the plugins in this setting.
    if publisher("SELECT 1 FROM pg_settings WHERE name = 'output_plugin_libraries'"):
        publisher("ALTER SYSTEM SET output_plugin_libraries = pglogical_output")
        publisher.restart("pglogical", workers=8)
    publisher(node.format("there", PUBLISHER))
    copy.restart("pglogical", workers=8)
    copy(node.format("here", "host=/tmp port=5000 dbname=postgres"))
    copy(f"SELECT pglogical.create_subscription('s', '{PUBLISHER}')")
    status = "SELECT status FROM pglogical.show_subscription_status()"
    copy.wait_for_result(status, ["replicating"])
    slots = publisher(SLOTS)
    copy.restart()
    (said,) = disable_background_activity(copy.privileged)
    copy.restart("pglogical", workers=8)
    assert copy(status) == ["disabled"]
    copy(advised_sql(said))
    copy.wait_for_result(status, ["replicating"])

    copy.restart()
    disable_background_activity(copy.privileged)
    copy("SELECT pglogical.drop_subscription('s')")
    assert publisher(SLOTS) == slots != []


TIMETABLE = """CREATE SCHEMA timetable;
CREATE TABLE timetable.chain (chain_id bigserial, chain_name text, live bool);
INSERT INTO timetable.chain (chain_name, live) VALUES ('a', true), ('b', false);"""
# For each scheduler: SQL that creates one enabled and one disabled job, and SQL that shows which
# are enabled.
JOBS = {
    "pg_cron": (
        """CREATE EXTENSION pg_cron; SELECT cron.schedule('* * * * *', 'SELECT 1');
        SELECT cron.alter_job(cron.schedule('b', '* * * * *', 'SELECT 1'), active := false)""",
        "SELECT active FROM cron.job ORDER BY jobid",
    ),
    "pgAgent": (
        """CREATE EXTENSION pgagent; INSERT INTO pgagent.pga_job (jobjclid, jobname, jobenabled)
        VALUES (1, E'a\\n|', true), (1, 'b', false)""",
        "SELECT jobenabled FROM pgagent.pga_job ORDER BY jobid",
    ),
    # Debian's build of TimescaleDB has the jobs table but no `add_job`.
    "TimescaleDB": (
        """CREATE EXTENSION timescaledb; INSERT INTO _timescaledb_config.bgw_job (application_name,
        schedule_interval, max_runtime, max_retries, retry_period, proc_schema, proc_name,
        scheduled) SELECT 'a', '1h', '1h', 1, '1h', 'public', 'p', n = 1
        FROM generate_series(1, 2) n""",
        "SELECT scheduled FROM timescaledb_information.jobs WHERE job_id >= 1000 ORDER BY job_id",
    ),
    "pg_partman": (
        """CREATE SCHEMA parts; CREATE EXTENSION pg_partman SCHEMA parts;
        CREATE TABLE a (i int NOT NULL) PARTITION BY RANGE (i);
        CREATE TABLE b (LIKE a) PARTITION BY RANGE (i);
        SELECT parts.create_parent('public.a', 'i', '10');
        SELECT parts.create_parent('public.b', 'i', '10', p_automatic_maintenance := 'off')""",
        "SELECT automatic_maintenance = 'on' FROM parts.part_config ORDER BY parent_table",
    ),
    "pg_timetable": (TIMETABLE, "SELECT live FROM timetable.chain ORDER BY chain_id"),
}


def test_jobs_are_disabled_and_the_advised_sql_restores_the_enabled_ones(copy: Server) -> None:
    copy("CREATE DATABASE jobs")
    for make, _ in JOBS.values():
        copy(make, "jobs")
    notes = disable_background_activity(copy.privileged)
    assert len(notes) == len(JOBS), notes
    for product, (_, look) in JOBS.items():
        (said,) = (
            n for n in notes if n.startswith(f'Database "jobs": 1 {product} job is disabled: ')
        )
        assert copy(look, "jobs") == ["f", "f"], product
        copy(advised_sql(said), "jobs")
        assert copy(look, "jobs") == ["t", "f"], product


def test_jobs_and_workers_that_cannot_be_disabled_are_reported(copy: Server) -> None:
    copy(f"CREATE ROLE app; GRANT CREATE ON DATABASE postgres TO app; SET ROLE app; {TIMETABLE}")
    copy.restart("pg_squeeze")
    jobs, worker = disable_background_activity(copy.privileged)
    assert "pg_timetable are still enabled" in jobs
    assert worker.startswith("pg_squeeze is still enabled")
    copy(f"SET ROLE app; {advised_sql(jobs)}")
    assert copy("SELECT bool_or(live) FROM timetable.chain") == ["f"]


def test_job_table_locked_by_a_prepared_transaction_fails_naming_the_database(copy: Server) -> None:
    copy("CREATE DATABASE jobs")
    copy(f"{TIMETABLE} BEGIN; LOCK timetable.chain; PREPARE TRANSACTION 'x'", "jobs")
    copy("ALTER DATABASE jobs ALLOW_CONNECTIONS false")
    with pytest.raises(Failed, match=r'In the restored database "jobs": .*lock timeout'):
        disable_background_activity(copy.privileged)
    assert copy("SELECT datallowconn FROM pg_database WHERE datname = 'jobs'") == ["f"]


def test_unrestorable_objects_are_reported_even_without_the_postgres_database(
    copy: Server,
) -> None:
    copy("CREATE DATABASE shop; CREATE DATABASE dropped")
    tables = "".join(f"CREATE UNLOGGED TABLE u{n} (i int PRIMARY KEY);" for n in range(7))
    copy(f"{tables} CREATE UNLOGGED SEQUENCE s; BEGIN; PREPARE TRANSACTION 'it''s'", "shop")
    copy(
        "DROP DATABASE postgres; ALTER DATABASE shop ALLOW_CONNECTIONS false;"
        "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'dropped'",
        "template1",
    )
    invalid, unlogged, sequence, prepared = restore_warnings(copy.privileged)
    assert invalid.startswith('Database "dropped" is invalid')
    assert unlogged.startswith('Database "shop": 7 unlogged tables are empty after the restore')
    assert unlogged.endswith('"public"."u3", "public"."u4" and 2 more.')
    assert "1 unlogged sequence is reset" in sequence
    assert "1 prepared transaction is left open: 'it''s'." in prepared
    assert disable_background_activity(copy.privileged) == ()
