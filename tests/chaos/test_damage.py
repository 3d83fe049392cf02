"""Deletes, truncates or zeroes one file at a time.

Set PGHA_SEED to draw other cases.
"""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.chaos.chaos_cluster import WRITES_RESUME_S, docker_in_parallel
from tests.chaos.damage import DAMAGES, ROWS, Case, DamagedCluster
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.extent import repetitions, soak
from tests.integration.follower import advice_of
from tests.integration.real_cluster import ONE_NODE

SEED = int(os.environ.get("PGHA_SEED", "1"))
DATA = "postgresql/data/pgdata"
FOLLOWERS_WAL = {"standby": f"{DATA}/pg_wal/N", "witness": "postgresql/archive/N.partial"}


def cluster_with_sample_data(name, factory, **settings):
    cluster = DamagedCluster(name, factory.mktemp(name), **settings)
    try:
        cluster.set_up()
        yield cluster
    finally:
        cluster.tear_down()


@pytest.fixture(scope="class")
def three(tmp_path_factory):
    yield from cluster_with_sample_data("damage", tmp_path_factory)


@pytest.fixture(scope="class")
def one(tmp_path_factory):
    yield from cluster_with_sample_data("damage-one", tmp_path_factory, **ONE_NODE)


def damage_results(cluster, cases):
    for case in cases:
        print(f"seed {SEED}: {case}")
        if result := cluster.run_case(case):
            yield case, result


class TestThreeNodes:
    def test_a_primary_whose_newest_wal_is_lost_rejoins_without_a_command(self, three):
        assert three.run_case(Case("primary", f"{DATA}/pg_wal/N", "zeros"), waits=True).typed == ()

    @pytest.mark.parametrize(("name", "damage"), [("state.json", "zeros"), ("node.pem", "emptied")])
    def test_suggested_remedies_repair_a_standbys_state_and_key(self, three, name, damage):
        (kind,) = (k for k in three.files(three.places()["standby"]) if k.endswith(f"/pgha/{name}"))
        assert not three.run_case(Case("standby", kind, damage)).manual_step

    @soak
    def test_suggested_remedies_repair_each_damaged_file(self, three):
        results = damage_results(three, three.cases(SEED))
        assert [case for case, result in results if result.manual_step] == []

    @pytest.mark.parametrize("damage", repetitions(("emptied", "deleted", "zeros"), 1))
    @pytest.mark.parametrize("place", FOLLOWERS_WAL)
    def test_follower_whose_newest_wal_is_damaged_rejoins_without_a_command(
        self, three, place, damage
    ):
        assert three.run_case(Case(place, FOLLOWERS_WAL[place], damage), waits=True).typed == ()

    def test_a_standby_that_lost_its_commit_log_is_copied_again(self, three):
        result = three.run_case(Case("standby", f"{DATA}/pg_xact/N", "zeros"))
        assert "--force" in result.typed[-1]

    def test_a_standby_that_could_not_be_promoted_is_copied_again_before_a_switchover(self, three):
        result = three.run_case(Case("standby", f"{DATA}/pg_multixact/offsets/N", "emptied"))
        assert ["--force" in line for line in result.typed] == [True]

    @pytest.mark.parametrize(
        "commands",
        repetitions(([("chown", "1234"), ("chmod", "777")], [("chown", "root:root")]), 1),
        ids=["another user and mode", "root"],
    )
    def test_a_recursive_chown_or_chmod_is_undone(self, three, commands):
        rows = three.client.psql(ROWS)
        for words in commands:
            # Files may vanish during the walk.
            subprocess.run((*words, "-fR", three.directory / "volumes"), check=False)
        docker_in_parallel([("restart", three.container(name)) for name in three.names])
        three.wait_for_verdict("healthy")
        assert three.client.psql(ROWS) == rows

    def test_backup_that_a_switchover_interrupts_says_so_and_can_be_repeated(self, three):
        def signal(name, pattern, *nodes):
            for container in map(three.container, nodes):
                docker("exec", container, "pkill", f"-{name}", "-f", pattern, check=False)

        primary = three.places()["primary"]
        starting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'CheckpointStart'"
        # The backup waits for its checkpoint, and can then be paused at a known point.
        signal("STOP", "^postgres: .*checkpointer", primary)
        with ThreadPoolExecutor() as pool:
            backup = pool.submit(three.typed, f"inv backup --full -e {three.env}")
            until(lambda: three.client.psql(starting), timeout_s=WRITES_RESUME_S, what="it starts")
            signal("STOP", "^[a-z/]*pgbackrest .*backup", *three.names)
            signal("CONT", "^postgres: .*checkpointer", primary)
            three.inv("failover")
            signal("CONT", "^[a-z/]*pgbackrest .*backup", *three.names)
        assert f"{primary} stopped being the primary" in backup.result().stderr
        assert three.typed(advice_of(backup.result())).code == 0

    def test_a_stopped_primary_that_cannot_start_is_replaced_by_its_standby(self, three):
        node, rows = three.places()["primary"], three.client.psql(ROWS)
        wal = three.files(node)[f"{DATA}/pg_wal/N"].parent
        three.inv("stop", "--yes")
        for file in wal.glob("0000*"):
            file.unlink()
        typed = three.follow_advice(three.inv("start", check=1))
        assert typed[0].startswith("inv failover --to")
        assert three.client.psql(ROWS) == rows


class TestOneNode:
    @soak
    def test_only_damage_to_postgresqls_own_files_needs_a_manual_step(self, one):
        stuck = [
            case for case, result in damage_results(one, one.cases(SEED)) if result.manual_step
        ]
        own = ("table", "index", "catalog", DATA)
        assert [case for case in stuck if not case.kind.startswith(own)] == []

    def test_a_lost_index_is_rebuilt(self, one):
        result = one.run_case(Case("primary", "index", "deleted"))
        assert not result.manual_step
        assert "REINDEX INDEX public.settled_pkey" in result.typed[0]

    def test_restore_keeps_the_last_commits_of_a_primary_that_crashes_at_every_login(self, one):
        one.client.psql("CHECKPOINT; INSERT INTO recent SELECT")
        rows, catalog = one.client.psql(ROWS), one.files("node-0")["catalog"]
        container = one.container("node-0")
        docker("kill", container)
        DAMAGES["emptied"](catalog)
        docker("start", container)
        until(
            lambda: "crash-loop" in [problem["code"] for problem in one.look()["problems"]],
            timeout_s=WRITES_RESUME_S,
            what="status reports the crashes",
            pause_s=0.5,
        )
        # PostgreSQL is down between two crashes, so a single upload could succeed by chance.
        for _ in range(5):
            docker("exec", "-u", "postgres", container, "pgha-node", "ship_last")
        one.inv("restore", "--to", "latest", "--in-place", "--yes")
        one.wait_for_verdict("healthy")
        assert one.client.psql(ROWS) == rows

    def test_backups_continue_without_the_history_file_in_pg_wal(self, one):
        def history_files():
            return list((one.directory / "volumes").glob(f"*/{DATA}/pg_wal/*.history"))

        if not history_files():
            # A restore starts a new timeline.
            one.inv("restore", "--to", "latest", "--in-place", "--yes")
        one.inv("backup")
        for file in history_files():
            file.unlink()
        one.inv("restart", "--yes")
        one.inv("backup")

    def test_a_read_only_default_in_the_auto_conf_is_reported(self, one):
        file = one.files("node-0")[f"{DATA}/postgresql.auto.conf"]
        file.write_text("default_transaction_read_only = 'on'\n")
        codes = [problem["code"] for problem in one.status()["problems"]]
        file.write_text("")
        assert "database-read-only" in codes

    def test_the_manual_step_names_the_file(self, one):
        """This leaves the node broken."""
        result = one.run_case(Case("primary", f"{DATA}/global/pg_control", "zeros"), repairs=False)
        assert "global/pg_control is missing or damaged" in result.manual_step
        assert not any("init" in line.split() for line in result.typed)
