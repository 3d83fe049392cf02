"""`init --from`, `upgrade` and failovers run no code of a database's owner as the superuser."""

from __future__ import annotations

import json

import pytest

from pgha.commands.owner_code import OWNER_CODE
from tests.client.engine import docker
from tests.integration.image import IMAGE
from tests.integration.maintenance.upgrades import (
    WITHOUT_COLUMN_VERSIONS,
    assert_failover_works,
    before_upgrade,
)
from tests.integration.plain_server import NAME, OTHER_VERSIONS, PASSWORD, plain_server
from tests.integration.real_cluster import ONE_NODE, RealCluster
from tests.integration.security.tripwire_checks import (
    DATABASES,
    fired_tripwires,
    plant_tripwires,
    run_without_tripwires,
    sql,
)
from tests.integration.security.tripwires import EXPRESSIONS, FIRED, RECORD, tripwires_sql

UNWIRE = "DROP TABLE public.wired; DROP TYPE public.word, public.mood CASCADE;"
FUNCTION = """CREATE ROLE app; GRANT ALL ON SCHEMA public TO app; SET ROLE app;
CREATE FUNCTION f(int, int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1';
CREATE OPERATOR ### (PROCEDURE = f, LEFTARG = int, RIGHTARG = int);
CREATE TABLE t (n int DEFAULT f(1, 1) CHECK (n > 0), at timestamptz CHECK (at < now()), v text);
CREATE INDEX ON t (lower(v)); CREATE MATERIALIZED VIEW m AS SELECT f(1, 1);
"""
# Each kind of owner-defined code, with the first major version that supports it.
KINDS = {
    "ALTER TABLE t ADD CHECK (n ### 1 > 0)": 9,
    "ALTER TABLE t ADD CHECK (query_to_xml(v, true, true, '') IS NULL)": 9,
    "CREATE DOMAIN d AS text CHECK (table_to_xml('t', true, true, '') IS NULL)": 9,
    "CREATE INDEX ON t (n) WHERE n > f(1, 1)": 9,
    "CREATE TABLE p (n int) PARTITION BY LIST (f(n, 1))": 10,
    "ALTER TABLE t ADD g int GENERATED ALWAYS AS (f(n, 1)) STORED": 12,
    "CREATE STATISTICS s ON (f(n, 1)) FROM t": 14,
}


@pytest.mark.parametrize("version", [pytest.param(IMAGE, id="own"), *OTHER_VERSIONS])
def test_owner_code_that_a_restore_would_run_is_detected_without_false_positives(version):
    with plain_server(version) as server:
        major = int(server.sql("SHOW server_version_num")) // 10000

        def found(text):
            return json.loads(server.sql(f"BEGIN; {FUNCTION}{text}; SELECT to_json({OWNER_CODE});"))

        assert found("") == []
        assert [text for text, since in KINDS.items() if since <= major and not found(text)] == []


def test_init_from_runs_no_owner_code_on_either_server_without_trust_owners(tmp_path):
    cluster = RealCluster("wired-copy", tmp_path, **ONE_NODE)
    try:
        with plain_server() as server:
            server.sql("CREATE ROLE shop LOGIN; CREATE DATABASE shop OWNER shop")
            as_owner = (
                "\\connect shop shop\nSET search_path = pg_catalog; BEGIN READ WRITE;{}COMMIT"
            )
            server.sql(as_owner.format(tripwires_sql("shop", EXPRESSIONS)))
            words = ("init", "--from", server.uri(), "--password-file", "-")
            said = cluster.inv(*words, stdin=PASSWORD, check=3).stderr
            assert "wired_name_check" in said
            assert "--trust-owners" in said.splitlines()[-1]
            server.sql(as_owner.format(UNWIRE))
            cluster.inv(*words, stdin=PASSWORD)
            assert fired_tripwires(cluster) == ""
            docker("exec", NAME, "test", "!", "-e", RECORD)

            server.sql("CREATE DATABASE trusted OWNER shop")
            server.sql(f"\\connect trusted shop\n{tripwires_sql('trusted', EXPRESSIONS)}")
            cluster.inv(*words, "--trust-owners", stdin=PASSWORD, check=1)
            assert "generated column\tpostgres" in fired_tripwires(cluster)
    finally:
        cluster.tear_down()


@pytest.fixture(scope="module")
def wired(tmp_path_factory):
    """Two data nodes and a witness with tripwires, whose env file names the next version."""
    directory = tmp_path_factory.mktemp("wired-upgrade")
    with before_upgrade("wired-upgrade", directory, MONITOR_PORT="8008") as made:
        plant_tripwires(made, EXPRESSIONS)
        yield made


def test_a_standby_a_failover_a_rewind_and_a_switchover_run_no_owner_code(wired):
    run_without_tripwires(wired, "top --node node-1")
    assert_failover_works(wired)
    run_without_tripwires(wired, "failback")
    wired.wait_for_verdict("healthy")


def test_upgrade_runs_no_owner_code_without_trust_owners(wired):
    assert "wired_name_check" in wired.inv("upgrade", "--yes", check=3).stderr
    rehearse = ("upgrade", "--rehearse", "--by-dump")
    assert FIRED in wired.inv(*rehearse, "--trust-owners", check=3).stderr
    for name in DATABASES:
        sql(wired, UNWIRE + WITHOUT_COLUMN_VERSIONS, name)
    assert "Expected downtime:" in wired.inv(*rehearse).stderr
    assert fired_tripwires(wired) == ""
    run_without_tripwires(wired, "upgrade --yes", "doctor")
