"""Failovers after users have changed roles, databases or tablespaces, on real containers."""

from __future__ import annotations

import pytest

from tests.extent import in_soak
from tests.integration.containers import Nodes, eventually
from tests.integration.verbs.verb_nodes import supersede_a

# Simulates restoring a pg_dumpall of an older cluster whose roles have the same names.
RESTORED = (
    "ALTER ROLE replication NOSUPERUSER INHERIT NOCREATEDB LOGIN REPLICATION PASSWORD 'older';"
)
EXPIRED = "ALTER ROLE replication VALID UNTIL '2001-01-01' CONNECTION LIMIT 1;"
HARDENED = "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; REVOKE pg_monitor FROM replication;"
DROPPED = "DROP DATABASE postgres WITH (FORCE);"
READ_ONLY = "ALTER ROLE ALL SET default_transaction_read_only = on;"
SERIAL = "ALTER ROLE ALL SET default_transaction_isolation = 'serializable';"
HURRIED = "ALTER ROLE ALL SET search_path = ''; ALTER ROLE ALL SET statement_timeout = 1;"


def run_as_superuser(nodes: Nodes, text: str) -> None:
    """Run SQL on `a` as the superuser, connected to template1, which no test drops."""
    psql = f'psql -XAtq -v ON_ERROR_STOP=1 -h /var/run/postgresql -p 5433 -d template1 -c "{text}"'
    nodes.sh("a", psql)


def faults(nodes: Nodes, name: str) -> list[str]:
    found = nodes.verb(name, "probe").report["postgres"]["faults"]
    assert isinstance(found, list)
    return found


def switch_over_to_b(nodes: Nodes) -> None:
    """Switch over to `b`, and make the other two nodes follow it."""
    nodes.done("a", "fence", reason="hand-over", to="b")
    nodes.done("b", "promote", term=2)
    for name in ("w", "a"):
        nodes.done(name, "follow", upstream="b", term=2)
    nodes.done("b", "confirm", term=2, wait_s=30)


@pytest.mark.parametrize(
    "text", [f"{RESTORED} {DROPPED}", HARDENED + READ_ONLY, *in_soak(EXPIRED, SERIAL, HURRIED)]
)
def test_switchover_works_despite_user_changes_to_roles_and_databases(
    cluster: Nodes, text: str
) -> None:
    for statement in text.split(";")[:-1]:
        run_as_superuser(cluster, statement)
    switch_over_to_b(cluster)
    assert faults(cluster, "b") == []


# A login trigger that records each login, like the example in PostgreSQL's manual.
LOGINS = """CREATE TABLE logins (who name, server timestamptz DEFAULT pg_postmaster_start_time());
CREATE FUNCTION note() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
  IF NOT pg_is_in_recovery() THEN INSERT INTO public.logins VALUES (session_user); END IF;
END $$;
CREATE EVENT TRIGGER note ON login EXECUTE FUNCTION note();
"""


def test_login_trigger_that_writes_does_not_block_a_switchover(cluster: Nodes) -> None:
    # Reset the role to its state in a cluster that an earlier pgha version created.
    cluster.sql("a", f"ALTER ROLE replication RESET ALL; {LOGINS}")
    before = faults(cluster, "a")
    switch_over_to_b(cluster)
    assert before == [
        "A login trigger could block the role 'replication', because event_triggers is not "
        "turned off for that role."
    ]
    assert faults(cluster, "b") == []
    # The trigger still fires for other roles: here, for the test's own session. The old primary
    # may have recorded the replication role, which only the promotion repairs.
    here = "SELECT string_agg(who, ' ') FROM logins WHERE server = pg_postmaster_start_time();"
    assert cluster.sql("b", here) == "postgres"


def test_role_and_database_faults_are_reported_and_repaired_without_a_quorum(
    cluster: Nodes,
) -> None:
    assert faults(cluster, "a") == []
    for statement in (RESTORED, HARDENED.partition(";")[0], DROPPED):
        run_as_superuser(cluster, statement)
    eventually(lambda: len(faults(cluster, "a")) == 2)
    for name in ("b", "w"):
        cluster.done(name, "halt", services="all")
    cluster.done("a", "put_right")
    assert faults(cluster, "a") == []
    for name in ("b", "w"):
        cluster.done(name, "follow", upstream="a", term=1)


def test_probe_reports_a_superuser_that_may_not_log_in(cluster: Nodes) -> None:
    run_as_superuser(cluster, "ALTER ROLE postgres NOLOGIN")
    report = cluster.verb("a", "probe").report["postgres"]
    assert (report["running"], report["locked_out"]) == (True, "postgres")


# --- tablespaces ---------------------------------------------------------------------------------

INSIDE, OUTSIDE = "/var/lib/pgha/volume/fast", "/var/lib/postgresql/fast"


def make_tablespace(nodes: Nodes, place: str) -> None:
    for name in ("a", "b"):
        nodes.sh(name, f"mkdir {place}")
    nodes.sql("a", f"CREATE TABLESPACE fast LOCATION '{place}';")
    nodes.sql("a", "CREATE TABLE f TABLESPACE fast AS SELECT generate_series(1, 1000) i;")


def tablespaces_outside_volume(nodes: Nodes, name: str) -> list[str]:
    found = nodes.verb(name, "probe").report["tablespaces_outside"]
    assert isinstance(found, list)
    return found


def test_a_tablespace_in_the_volume_is_copied_and_rewound(cluster: Nodes) -> None:
    make_tablespace(cluster, INSIDE)
    assert tablespaces_outside_volume(cluster, "a") == []
    cluster.done("b", "copy", upstream="a")
    cluster.done("b", "follow", upstream="a", term=1)
    assert cluster.sql("b", "SELECT count(*) FROM f;") == "1000"
    supersede_a(cluster, 100)
    cluster.done("a", "rewind", upstream="b")
    cluster.done("a", "follow", upstream="b", term=2)
    assert cluster.sql("a", "SELECT count(*) FROM f;") == "1000"


def test_tablespace_outside_the_volume_is_reported_and_its_loss_requires_a_copy(
    cluster: Nodes,
) -> None:
    make_tablespace(cluster, OUTSIDE)
    assert tablespaces_outside_volume(cluster, "a") == [OUTSIDE]
    cluster.done("b", "halt", services="all")
    cluster.docker("rm", "b", "-f")
    cluster.start("b")
    answer = cluster.verb("b", "follow", upstream="a", term=1)
    assert (answer.exit, answer.code) == (3, "no-data")
    assert OUTSIDE in str(answer.document["error"])
    cluster.done("b", "copy", upstream="a")
    cluster.done("b", "follow", upstream="a", term=1)
    assert cluster.sql("b", "SELECT count(*) FROM f;") == "1000"
