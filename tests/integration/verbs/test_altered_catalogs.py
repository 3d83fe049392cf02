"""Switchovers after users have changed roles or databases, on real containers."""

from __future__ import annotations

import pytest

from tests.extent import soak
from tests.integration.containers import Nodes, eventually
from tests.integration.verbs.verb_nodes import (
    switch_over,
)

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
# A login trigger that records each login, like the example in PostgreSQL's manual.
LOGINS = """CREATE TABLE logins (who name, server timestamptz DEFAULT pg_postmaster_start_time());
CREATE FUNCTION note() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
  IF NOT pg_is_in_recovery() THEN INSERT INTO public.logins VALUES (session_user); END IF;
END $$;
CREATE EVENT TRIGGER note ON login EXECUTE FUNCTION note();
"""


def run_as_superuser(nodes: Nodes, name: str, text: str) -> None:
    """Run each statement as the superuser, connected to template1, which no test drops."""
    psql = "psql -XAtq -v ON_ERROR_STOP=1 -h /var/run/postgresql -p 5433 -d template1"
    for statement in text.split(";")[:-1]:
        nodes.sh(name, f'{psql} -c "{statement}"')


def faults(nodes: Nodes, name: str) -> list[str]:
    found = nodes.verb(name, "probe").report["postgres"]["faults"]
    assert isinstance(found, list)
    return found


class TestAlteredCatalogs:
    """Each test begins with the primary and the term that the one before it left."""

    def test_role_and_database_faults_are_reported_and_repaired_without_a_quorum(
        self, cluster: Nodes
    ) -> None:
        assert faults(cluster, "a") == []
        run_as_superuser(cluster, "a", f"{RESTORED} {HARDENED.partition(';')[0]}; {DROPPED}")
        eventually(lambda: len(faults(cluster, "a")) == 2)
        for name in ("b", "w"):
            cluster.done(name, "halt", services="all")
        cluster.done("a", "put_right")
        assert faults(cluster, "a") == []
        for name in ("b", "w"):
            cluster.done(name, "follow", upstream="a", term=1)

    def test_switchover_works_with_restored_roles_and_a_dropped_database(
        self, cluster: Nodes
    ) -> None:
        run_as_superuser(cluster, "a", RESTORED + DROPPED)
        switch_over(cluster, "a", "b", 2)
        assert faults(cluster, "b") == []

    def test_login_trigger_that_writes_does_not_block_a_switchover(self, cluster: Nodes) -> None:
        # Reset the role to its state in a cluster that an earlier pgha version created.
        cluster.sql("b", f"ALTER ROLE replication RESET ALL; {LOGINS}")
        before = faults(cluster, "b")
        switch_over(cluster, "b", "a", 3)
        assert before == [
            "A login trigger could block the role 'replication', because event_triggers is not "
            "turned off for that role."
        ]
        assert faults(cluster, "a") == []
        # The trigger still fires for other roles: here, for the test's own session. The old primary
        # may have recorded the replication role, which only the promotion repairs.
        here = "SELECT string_agg(who, ' ') FROM logins WHERE server = pg_postmaster_start_time();"
        assert cluster.sql("a", here) == "postgres"
        cluster.sql("a", "DROP EVENT TRIGGER note;")

    def test_switchover_works_with_revoked_privileges_and_read_only_roles(
        self, cluster: Nodes
    ) -> None:
        run_as_superuser(cluster, "a", HARDENED + READ_ONLY)
        switch_over(cluster, "a", "b", 4)
        assert faults(cluster, "b") == []

    def test_probe_reports_a_superuser_that_may_not_log_in(self, cluster: Nodes) -> None:
        cluster.sql("b", "BEGIN READ WRITE; ALTER ROLE postgres NOLOGIN; COMMIT;")
        report = cluster.verb("b", "probe").report["postgres"]
        assert (report["running"], report["locked_out"]) == (True, "postgres")


@soak
@pytest.mark.parametrize("text", [EXPIRED, SERIAL, HURRIED])
def test_switchover_works_despite_other_changes_to_roles(cluster: Nodes, text: str) -> None:
    run_as_superuser(cluster, "a", text)
    switch_over(cluster, "a", "b", 2)
    assert faults(cluster, "b") == []
