"""People change a node by hand, behind pgha's back."""

from __future__ import annotations

import subprocess
import time

from pgha.protocol import paths
from tests.chaos import net
from tests.chaos.watch import until
from tests.client.client import docker
from tests.integration.image import IMAGE

REPAIRED_S = 30.0
AUTO_CONF = f"{paths.DATA}/postgresql.auto.conf"


def shell(cluster, node, script):
    return docker("exec", "-u", "postgres", cluster.container(node), "sh", "-c", script)


def leave_a_recovery_signal_and_restart(s):
    """Assert that neither that file nor `stop` and `start` begin a new timeline."""
    cluster, timeline = s.cluster, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"
    before = cluster.client.psql(timeline)
    shell(cluster, s.primary, f"touch {paths.DATA}/recovery.signal")
    cluster.inv("stop", "--yes")
    s.watch.nothing_is_acknowledged(for_s=5.0)
    cluster.inv("start")
    assert cluster.client.psql(timeline) == before


def turn_synchronous_replication_off(s):
    """Assert that the node turns it on again."""
    shell(s.cluster, s.primary, f"echo \"synchronous_standby_names = ''\" >> {AUTO_CONF}")
    s.cluster.client.psql("SELECT pg_reload_conf(), pg_sleep(0.5)")
    until(
        lambda: s.cluster.client.psql("SHOW synchronous_standby_names"),
        timeout_s=REPAIRED_S,
        what="commits wait for the quorum again",
    )


def test_failover_rewind_and_copy_survive_a_recovery_signal_and_a_changed_auto_conf(cluster):
    with cluster.scenario() as s:
        s.expect_failover()
        leave_a_recovery_signal_and_restart(s)
        turn_synchronous_replication_off(s)
        for name in (s.primary, s.standby):
            shell(cluster, name, f"chmod 400 {AUTO_CONF}")
        since = str(time.time())
        with net.cut_from_nodes(cluster, s.primary):
            s.writes_go_on(on=s.standby)
    logs = ("docker", "logs", "--since", since, cluster.container(s.primary))
    assert b"rewound to" in subprocess.check_output(logs, stderr=subprocess.STDOUT)
    cluster.inv("recovery", "--node", s.primary, "--force", "--yes")


def test_verify_of_the_witness_says_that_it_has_no_database(cluster):
    refused = cluster.inv("verify", "--node", cluster.put_right().witness, check=3)
    assert "is the witness" in refused.stderr


def test_an_access_rule_that_would_prevent_the_next_start_is_removed(cluster):
    node, file = cluster.put_right().primary, f"{paths.CONFIG}/pg_hba.conf"
    before = shell(cluster, node, f"cat {file}; echo local all trust >> {file}")
    until(
        lambda: shell(cluster, node, f"cat {file}") == before,
        timeout_s=REPAIRED_S,
        what="the file is restored",
    )


def test_the_standby_replaces_a_primary_whose_wal_was_reset(cluster):
    with cluster.scenario() as s:
        s.expect_failover()
        docker("kill", *map(cluster.container, cluster.names))
        reset = f"rm {paths.POSTMASTER_PID}; pg_resetwal -f {paths.DATA}"
        volumes = ("--volumes-from", cluster.container(s.primary))
        docker("run", "--rm", *volumes, "-upostgres", "--entrypoint=sh", IMAGE, "-c", reset)
        cluster.start_all_containers()
        s.writes_go_on(on=s.standby)
        assert "pg_resetwal" in str(cluster.status()["problems"])
        cluster.follow_advice()
