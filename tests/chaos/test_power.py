"""Tests power cuts of all nodes and the repository: under writes, and during and after commands.

On ext4 and XFS, a sync of any file can also save earlier removals and renames on that file system,
and a running node syncs all the time. So a cut after a command reveals unsynced contents of files,
but seldom an unsynced directory.
"""

import inspect
import time
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from pgha.protocol import paths
from pgha.protocol.durability import sync_directory
from pgha.tasks import namespace
from tests.chaos.chaos_cluster import WRITES_RESUME_S
from tests.chaos.cut_times import INIT_S, random_cut_delay
from tests.chaos.power import PoweredCluster
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.extent import first_line, in_soak, soak
from tests.integration.image import IMAGE
from tests.integration.maintenance.upgrades import (
    before_upgrade,
    major,
    prepare_for_link_upgrade,
    sql,
)
from tests.integration.migration.moves import new_database
from tests.integration.plain_server import PASSWORD, plain_server
from tests.integration.queries import psql
from tests.integration.real_cluster import ONE_NODE

COMPLETE_INIT = "cd /usr/lib/pgha; python3 -c 'import pgha.node.verbs.prepare as p; p.complete()'"
DUMP = "CREATE TABLE loaded (id int);\n--\n-- PostgreSQL database dump complete\n--\n"


class Case(NamedTuple):
    """A command to test with power cuts.

    command: the command line.
    before: the commands that must run first.
    after: the commands that undo its effect.
    verdict: the cluster's expected verdict after it; "": not checked.
    shows: another command, and text that it prints only after the tested one has run.
    stdin: the command's input.
    once: text in its refusal if the interrupted run had already taken effect.
    """

    command: str
    before: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    verdict: str = "healthy"
    shows: tuple[str, str] = ("", "")
    stdin: str = "a long password of run RUN"
    once: str = ""


CASES = (
    Case("db.create shop_RUN", shows=("db.list", "shop_RUN")),
    Case("db.load load_RUN --yes", ("db.create load_RUN",), stdin=DUMP),
    Case("db.delete old_RUN --yes", ("db.create old_RUN",), once="There is no database"),
    Case("user.create new_RUN --password-file -", shows=("user.list", "new_RUN"), once="exists"),
    Case("user.password one_RUN --password-file -", ("user.create one_RUN first-password",)),
    Case(
        "user.passwords --file -",
        ("user.create many_RUN first-password",),
        stdin="many_RUN a-long-password",
    ),
    Case("user.delete gone_RUN --yes", ("user.create gone_RUN first-password",)),
    Case("failover"),
    Case("failback", ("failback", "failover")),
    # Without a proxy, the drill's client would rightly fail on an unreachable primary.
    Case("drill --only switchover,kill,restore --yes", ("backup",)),
    Case("restart"),
    Case("stop", after=("start",), verdict="down"),
    Case("start", ("stop",)),
    Case("pause --reason run-RUN", after=("resume",), verdict="", shows=("status", "run-RUN")),
    Case("resume", ("pause",)),
    Case(
        "drain node-2 --reason run-RUN",
        after=("drain node-2 --end",),
        verdict="",
        shows=("status", "run-RUN"),
    ),
    Case("recovery --node STANDBY --force --yes"),
    Case("prune --older-than 0d --yes", ("recovery --node STANDBY --force --yes",)),
    Case("backup --full"),
    Case("restore --to latest --in-place --yes", ("backup",)),
)
COMMANDS = {case.command.split()[0]: case for case in CASES}
# These have their own tests: below, in test_power_upkeep.py and in tests/lab/test_power.py.
TESTED_SEPARATELY = {"init", "apply", "passwords", "upgrade", "rotate", "user.rotate", "update"}
TESTED_SEPARATELY |= {"move.start", "move.finish", "move.cancel"}
TESTED_SEPARATELY |= {"setup", "build", "units", "grow", "replace", "destroy"}
# These commands write only on the operator's machine, or change a host's disk only through `start`.
NO_CLUSTER_FILES = {"new", "import-env", "monitoring", "proxy", "notify"}
NO_CLUSTER_FILES |= {"cancel", "verify", "reboot", "recover-env"}
# The storage service copies the files.
NO_CLUSTER_FILES |= {"recover-repo"}


def initialized(name, directory, *, interrupted=False, **settings):
    """Yield a cluster whose power was cut right after `init`.

    interrupted: it was also cut during a first `init`.
    """
    cluster = PoweredCluster(name, directory, **settings)
    try:
        if interrupted:
            cluster.cut_power_during(["init"], 0.0, at="pgha-node copy")
            cluster.follow_advice(cluster.inv("init", check=None))
        else:
            cluster.inv("init")
        cluster.cut_power()
        cluster.wait_for_verdict("healthy")
        cluster.client.start()
        yield cluster
    finally:
        cluster.tear_down()


@pytest.fixture(scope="class")
def three(tmp_path_factory):
    yield from initialized("power", tmp_path_factory.mktemp("power"), interrupted=True)


@pytest.fixture(scope="class")
def one(tmp_path_factory):
    yield from initialized("power-one", tmp_path_factory.mktemp("power-one"), **ONE_NODE)


def rows_lost_in_power_cuts(cluster, cuts=1):
    """Cut the power under writes, and return the acknowledged rows that are missing afterwards.

    A second cut hits the crash recovery.
    """
    with cluster.client.writing(door=False) as writing:
        for _ in range(cuts):
            cluster.cut_power()
            time.sleep(1.5)
        writing.acknowledged_after(time.time(), timeout_s=WRITES_RESUME_S)
    cluster.wait_for_verdict("healthy")
    return cluster.client.lost(writing.written, door=False)


def timed(cluster, words, stdin=""):
    begun = time.monotonic()
    cluster.inv(*words, stdin=stdin)
    return time.monotonic() - begun


def cut_after_and_during(cluster, case):
    """Cut the power right after a command's first run, and during its second.

    A third run must then finish the work.
    """

    def filled(text):
        # A power cut can change the roles.
        text = text.replace("STANDBY", standby_of(cluster)) if "STANDBY" in text else text
        return text.replace("RUN", str(run))

    cluster.client.psql("CREATE TABLE IF NOT EXISTS kept (); INSERT INTO kept SELECT")
    rows = cluster.client.psql("SELECT count(*) FROM kept")
    for run in (1, 2):
        cluster.wait_for_verdict("healthy")
        words, stdin = filled(case.command).split(), filled(case.stdin)
        for line in case.before:
            cluster.inv(*filled(line).split())
        if run == 1:
            took_s = timed(cluster, words, stdin)
            cluster.cut_power()
        else:
            cluster.cut_power_during(words, random_cut_delay(case.command, took_s), stdin)
            cluster.follow_advice()
            words = filled(case.command).split()
            done = cluster.inv(*words, stdin=stdin, check=None if case.once else 0)
            assert done.code == 0 or (done.code == 3 and case.once in done.stderr), done
        if case.verdict:
            cluster.wait_for_verdict(case.verdict)
        if case.shows[0]:
            until(
                partial(shows, cluster, *map(filled, case.shows)),
                timeout_s=WRITES_RESUME_S,
                what=words,
            )
        for line in case.after:
            cluster.inv(*line.split())
    cluster.wait_for_verdict("healthy")
    assert cluster.client.psql("SELECT count(*) FROM kept", door=False) == rows


def standby_of(cluster):
    nodes = cluster.wait_for_verdict("healthy")["nodes"]
    return next(node["name"] for node in nodes if node["role"] == "standby")


def shows(cluster, command, text):
    return text in cluster.inv(command, check=None).stdout


@first_line
def test_every_command_that_changes_a_cluster_has_a_power_cut_test():
    bodies = {name: namespace[name].body for name in namespace.task_names}
    changing = {n for n, body in bodies.items() if "dry_run" in inspect.signature(body).parameters}
    assert changing - NO_CLUSTER_FILES == {*COMMANDS, *TESTED_SEPARATELY}


class TestOneNode:
    @first_line
    def test_power_cut_loses_no_acknowledged_row(self, one):
        assert rows_lost_in_power_cuts(one) == []

    def test_a_move_survives_a_power_cut_after_each_of_its_commands(self, one):
        with plain_server() as server:
            server.sql(f"CREATE ROLE app LOGIN REPLICATION PASSWORD '{PASSWORD}'")
            move = new_database(one, server, "moving")
            start = ("move.start", server.uri("app") + move.name, "--password-file", "-")
            with move.writing() as acknowledged:
                for words in (*in_soak(start, ("move.cancel",)), start, ("move.finish",)):
                    one.inv(*words, "--yes", stdin=PASSWORD)
                    one.cut_power()
                    one.wait_for_verdict("healthy")
            move.assert_has(acknowledged)

    @first_line
    def test_simulated_power_cut_drops_unsynced_writes_in_volumes_and_repository(self, one):
        places = (*one.topology.nodes[0].volumes.all(), one.repository)
        files = [Path(place, "control") for place in places]
        running = one.kill_all()  # A running node's syncs would commit the file system's journal.
        for file in files:
            file.write_text("never synced")
        one.lose_power()
        assert [file for file in files if file.exists() and file.read_text()] == []
        docker("start", *running)
        one.wait_for_verdict("healthy")

    def test_the_marker_of_an_unfinished_init_does_not_return(self, one):
        """The node is down, so that no other sync can save the marker's removal."""
        node = one.topology.nodes[0]
        marker = Path(node.volumes.etc_pgpool, "pgha", paths.INITIALISING.name)
        run = ("run", "--rm", "--network=none", "--volumes-from", node.container, "--entrypoint=sh")
        running = one.kill_all()
        marker.touch()
        sync_directory(marker.parent)
        for removal, returns in ((f"rm {paths.INITIALISING}", True), (COMPLETE_INIT, False)):
            docker(*run, IMAGE, "-c", removal)
            assert not marker.exists()
            one.lose_power()
            assert marker.exists() is returns, removal
        docker("start", *running)
        one.wait_for_verdict("healthy")

    def test_node_starts_even_if_its_optional_settings_files_were_zeroed(self, one):
        def files(name):
            return list((one.directory / "volumes").rglob(name))

        names = ("kept.conf", "postgresql.auto.conf")
        until(lambda: all(map(files, names)), timeout_s=WRITES_RESUME_S, what=f"{names} exist")
        with one.without_power():
            for file in (file for name in names for file in files(name)):
                file.write_bytes(bytes(40))
        one.wait_for_verdict("healthy")

    def test_a_backup_survives_a_power_cut_and_its_restore_one_during_it_and_after_it(self, one):
        one.client.psql("CREATE TABLE backed_up AS SELECT generate_series(1, 1000)")
        one.inv("db.create", "shop")
        one.inv("backup", "--full")
        one.cut_power()
        one.wait_for_verdict("healthy")

        restore = COMMANDS["restore"].command.split()
        one.cut_power_during(restore, 0.0, at="pgha-node swap")
        one.follow_advice()
        one.inv(*restore)
        one.cut_power()
        one.wait_for_verdict("healthy")
        assert one.client.psql("SELECT count(*) FROM backed_up", door=False) == "1000"
        assert shows(one, "db.list", "shop")

    @soak
    @pytest.mark.parametrize("name", ["db.create", "restart", "backup", "restore"])
    def test_command_survives_a_power_cut_right_after_it_and_during_it(self, one, name):
        cut_after_and_during(one, COMMANDS[name])


class TestThreeNodes:
    def test_second_power_cut_during_crash_recovery_loses_no_acknowledged_row(self, three):
        assert rows_lost_in_power_cuts(three, cuts=2) == []

    def test_a_user_a_switchover_a_drain_and_a_pause_survive_a_power_cut(self, three):
        three.inv("user.create", "durable", "--password-file", "-", stdin="a long password")
        three.inv("failover")
        three.inv("drain", "node-2", "--reason", "new-disk")
        three.inv("pause", "--reason", "new-switch")
        three.cut_power()

        def has_both():
            status = three.inv("status", check=None).stdout
            return "new-disk" in status and "new-switch" in status

        until(has_both, timeout_s=WRITES_RESUME_S, what="status has both reasons", pause_s=0.5)
        three.inv("resume")
        three.inv("drain", "node-2", "--end")
        three.wait_for_verdict("healthy")
        login = {"user": "durable", "password": "a long password"}
        assert three.client.psql("SELECT 1", **login) == "1"

    def test_a_copy_survives_a_power_cut_during_it_and_right_after_it(self, three):
        three.client.psql("CREATE TABLE copied AS SELECT generate_series(1, 1000)", door=False)
        words = ("recovery", "--node", standby_of(three), "--force", "--yes")
        three.cut_power_during(words, 1.0, at="pgha-node copy")
        three.follow_advice()
        standby = standby_of(three)  # A power cut can change the roles.
        three.inv("recovery", "--node", standby, "--force", "--yes")
        three.cut_power()
        three.wait_for_verdict("healthy")
        assert psql(three.container(standby), "SELECT count(*) FROM copied", "postgres") == "1000"

    @soak
    @pytest.mark.parametrize("case", CASES, ids=COMMANDS)
    def test_command_survives_a_power_cut_right_after_it_and_during_it(self, three, case):
        cut_after_and_during(three, case)

    @soak
    def test_changed_cluster_passwords_survive_a_power_cut(self, three):
        three.change(POSTGRES_PASSWORD="a-new-one", REPLICATION_PASSWORD="another-new-one")
        took_s = timed(three, ["passwords", "--yes"])
        three.cut_power()
        three.wait_until_healthy()
        three.client.remove()
        three.client.start()  # The new client has the new password.
        assert three.client.psql("SELECT 1") == "1"

        three.change(POSTGRES_PASSWORD="a-later-one", REPLICATION_PASSWORD="another-later-one")
        three.cut_power_during(["passwords", "--yes"], random_cut_delay("passwords", took_s))
        three.follow_advice(three.inv("passwords", "--yes", check=None))
        three.inv("passwords", "--yes")
        three.wait_until_healthy()
        three.client.remove()
        three.client.start()  # The new client has the new password.
        assert three.client.psql("SELECT 1") == "1"

    def test_settings_and_passwords_survive_a_power_cut_during_apply_and_after_it(self, three):
        three.change(PCP_PASSWORD="another-password", ELECTION_TIMEOUT="2")
        three.set_postgres_settings(max_locks_per_transaction="100")
        three.cut_power_during(["apply", "--yes"], 0.0, at="pgha-node promote")
        three.follow_advice()
        three.inv("apply", "--yes")
        three.cut_power()
        three.wait_until_healthy()
        assert three.inv("apply", "--dry-run", "--json").json["changes"] == []
        assert three.client.psql("SHOW max_locks_per_transaction") == "100"


@soak
@pytest.mark.parametrize("settings", [ONE_NODE, {}], ids=["one", "three"])
def test_init_can_be_repeated_after_a_power_cut(tmp_path, settings):
    cluster = PoweredCluster("power-init", tmp_path, **settings)
    try:
        cluster.cut_power_during(["init"], random_cut_delay(f"init {settings}", INIT_S))
        cluster.follow_advice(cluster.inv("init", check=None))
        cluster.wait_for_verdict("healthy")
    finally:
        cluster.tear_down()


def test_an_upgrade_by_links_survives_a_power_cut_at_its_swap_and_after_it(tmp_path):
    with before_upgrade("power-links", tmp_path, kind=PoweredCluster) as cluster:
        sql(cluster, "CREATE TABLE kept AS SELECT generate_series(1, 1000)")
        prepare_for_link_upgrade(cluster)
        cluster.cut_power_during(["upgrade", "--yes"], 0.0, at="upgrade_swap")
        cluster.follow_advice(cluster.inv("upgrade", "--yes", check=None))
        cluster.inv("upgrade", "--yes")
        cluster.cut_power()
        cluster.wait_for_verdict("healthy")
        assert (major(cluster), sql(cluster, "SELECT count(*) FROM kept")) == (18, "1000")


@soak
@pytest.mark.parametrize("way", ["links", "dump"])
def test_upgrade_survives_a_power_cut_during_it_and_right_after_it(tmp_path, way):
    words = ["upgrade", "--yes", *["--by-dump"] * (way == "dump")]
    with before_upgrade("power-up", tmp_path, kind=PoweredCluster) as cluster:
        sql(cluster, "CREATE TABLE kept AS SELECT generate_series(1, 1000)")
        if way == "links":
            prepare_for_link_upgrade(cluster)
        took_s = timed(cluster, words)
        cluster.cut_power()
        cluster.wait_until_healthy()
        assert major(cluster) == 18

        cluster.inv("upgrade", "--back", "--yes")
        cluster.cut_power()
        cluster.wait_until_healthy()
        assert major(cluster) == 17

        # The first half is the rehearsal, which does not touch the cluster.
        cluster.cut_power_during(
            words, took_s / 2 + random_cut_delay(f"upgrade by {way}", took_s / 2)
        )
        cluster.follow_advice(cluster.inv(*words, check=None))
        cluster.inv(*words)
        cluster.wait_until_healthy()
        assert (major(cluster), sql(cluster, "SELECT count(*) FROM kept")) == (18, "1000")
