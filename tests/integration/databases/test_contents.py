"""Tests that each operation preserves every kind of database object, or its plan says otherwise.

The expected exceptions are in `CONTENTS`, from which the manual's table is also generated. The
tests of a class share a cluster, and run in order.
"""

import re
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from pgha.operations.effects import CONTENTS, Impact
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import in_soak, soak
from tests.integration.databases.contents import ROWS, TABLESPACE
from tests.integration.generated import ROLES, Server, fingerprint
from tests.integration.logins import client_endpoints, endpoints_admitting
from tests.integration.maintenance.upgrades import prepare_for_link_upgrade, version
from tests.integration.networks import own_address
from tests.integration.plain_server import HIGH_XID, PASSWORD, plain_server
from tests.integration.ports import free_base_port
from tests.integration.queries import primary, psql
from tests.integration.real_cluster import ONE_NODE, RealCluster

WAITS_S = 90.0
# A pooler fetches the passwords every 2 s at most. An attempt during the outage adds up to 2 s.
POOLER_SYNC_S = 5.0
SETTINGS = {"wal_level": "logical", "max_prepared_transactions": "4"}
CONSEQUENCES = {kind.code: kind.consequences for kind in CONTENTS}
PREPARED = ROWS[-1]
XID = "SELECT pg_current_xact_id()"


@contextmanager
def new_cluster(name, directory, **settings):
    cluster = RealCluster(name, directory, **settings)
    try:
        cluster.set_postgres_settings(**SETTINGS)
        yield cluster
    finally:
        cluster.tear_down()


@contextmanager
def populated(directories, past_xid=0, **settings):
    """Yield a PopulatedCluster.

    past_xid: create the cluster as a copy of an empty server that is beyond this transaction ID.
    """
    with ExitStack() as stack:
        publisher = stack.enter_context(plain_server(past_xid=past_xid))
        directory = directories.mktemp("contents")
        cluster = stack.enter_context(new_cluster("contents", directory, **settings))
        source = ("--from", publisher.uri(), "--password-file", "-") if past_xid else ()
        cluster.inv("init", *source, stdin=PASSWORD)
        yield PopulatedCluster(cluster, publisher)


class PopulatedCluster:
    """A cluster with one object for each entry of ROWS, and the results of the entries' checks."""

    def __init__(self, cluster, publisher):
        self.cluster, self.publisher, self.rows = cluster, publisher, list(ROWS)
        publisher.sql("CREATE TABLE fed (n serial PRIMARY KEY); CREATE PUBLICATION p FOR TABLE fed")
        cluster.client.start()
        for node in cluster.client.topology.data_nodes:
            docker("exec", "-u", "postgres", node.container, "mkdir", TABLESPACE)
        where = f"host={publisher.address} port={publisher.port}"
        login = f"{where} dbname=postgres user=boss password='{PASSWORD}'"
        psql(cluster.container("node-0"), "CREATE DATABASE shop", "postgres")
        script = (row.create.replace("PUBLISHER", login) for row in ROWS if row is not PREPARED)
        psql(cluster.container("node-0"), ";\n".join(script))
        self._consume_slots()
        self._prepare_transaction()
        self.publish()

    def _consume_slots(self):
        """Consume the logical slots, which is needed for standby slot sync and for an upgrade."""
        client = self.cluster.client
        where = client.conninfo(door=False).replace("dbname=postgres", "dbname=shop")
        for slot in ("cdc", "cdc_failover"):
            how = ("--start", f"--slot={slot}", "--file=/tmp/changes", "-F1", "-s1")
            docker("exec", "-d", client.name, "pg_recvlogical", *how, "-d", where)

    def _prepare_transaction(self):
        """Wait until the standby has the slot, which a prepared transaction would prevent."""
        container = primary(self.cluster)

        def synchronized():
            psql(container, f"{XID}, pg_log_standby_snapshot()")
            return "slots-lacking" not in {p["code"] for p in self.cluster.status()["problems"]}

        wait_until(synchronized, timeout_s=WAITS_S, what="the standby has the slot", pause_s=1)
        psql(container, PREPARED.create)

    def replenish(self):
        """Create again what a switchover or a restore has lost."""
        found = self.results(container := primary(self.cluster))
        if lost := [row.refill or row.create for row in self.rows if not found[row.title]]:
            psql(container, ";\n".join((PREPARED.remove, *lost)))
            self._prepare_transaction()

    def publish(self, container=None):
        """Insert a row at the publisher, and wait until it arrives at the subscriber."""
        number = self.publisher.sql("INSERT INTO fed DEFAULT VALUES RETURNING n")
        container = container or primary(self.cluster)
        arrived = f"SELECT true FROM fed WHERE n = {number}"
        wait_until(lambda: psql(container, arrived), timeout_s=WAITS_S, what="the row arrives")

    def results(self, container):
        script = "".join(f"{row.check};\n\\echo ====\n" for row in self.rows)
        *found, _ = psql(container, f"\\set ON_ERROR_STOP 0\n{script}").split("====")
        return {row.title: text.strip() for row, text in zip(self.rows, found, strict=True)}

    def remember(self):
        """Record the results of all checks as the baseline for later comparison."""
        self.before = self.results(primary(self.cluster))
        assert [title for title, result in self.before.items() if not result] == []

    def exceptions(self, impact):
        return [row for row in self.rows if impact in CONSEQUENCES.get(row.code, ())]

    def assert_announced(self, impact, document):
        """Assert that the plan's effects name exactly the objects that `CONTENTS` lists."""
        objects = {each["code"]: " ".join(each["objects"]) for each in document["effects"]}
        expected = self.exceptions(impact)
        assert {row.title for row in expected if row.name not in objects.get(row.code, "")} == set()
        assert objects.keys() == {row.code for row in expected}

    def remove_obstacles(self, impact):
        for row in self.exceptions(impact):
            if CONSEQUENCES[row.code][impact].summary == "refused":
                psql(primary(self.cluster), row.remove)
                self.rows.remove(row)

    def assert_outcome(self, impact, container):
        """Assert that exactly the objects that `CONTENTS` lists have changed."""
        after = self.results(container)
        changed = {title for title, result in after.items() if result != self.before[title]}
        assert changed == {row.title for row in self.exceptions(impact)}
        if "CREATE SUBSCRIPTION" in after.keys() - changed:
            self.publish(container)

    def assert_dry_run(self, impact, *words):
        self.assert_announced(impact, self.cluster.inv(*words, "--dry-run", "--json").json)

    def run(self, impact, *words):
        """Run a command's dry run and then the command, checking the effects of both."""
        self.assert_dry_run(impact, *words)
        self.remember()
        said = self.cluster.inv(*words, "--yes").stderr
        assert [row.name for row in self.exceptions(impact) if row.name not in said] == []
        self.assert_outcome(impact, primary(self.cluster))

    def upgrade(self, impact, *flags):
        """Upgrade to PostgreSQL 18, which is refused until the announced obstacles are gone."""
        cluster, words = self.cluster, ("upgrade", "--trust-owners", *flags)
        cluster.change(**version(18))
        cluster.inv("build")
        self.assert_dry_run(impact, *words)
        assert "two-phase" in cluster.inv(*words, "--yes", check=3).stderr
        self.remove_obstacles(impact)
        if impact is Impact.UPGRADE:
            prepare_for_link_upgrade(cluster)
        self.run(impact, *words)


def test_sample_objects_cover_every_create_command_and_documented_exception():
    """The list comes from psql's help, which is generated from PostgreSQL's reference pages."""
    with plain_server() as server:
        commands = set(re.findall(r"^Command: +(CREATE .*)$", server.sql("\\help CREATE"), re.M))
    assert len(commands) > 40
    assert commands - {row.title for row in ROWS} == set()
    # test_quiet.py covers the schedulers, and a unit test covers a standby as the source.
    elsewhere = {"scheduled-jobs", "unlogged-tables-on-standby"}
    assert CONSEQUENCES.keys() - {row.code for row in ROWS} == elsewhere


class TestOneNode:
    @pytest.fixture(scope="class")
    @classmethod
    def scene(cls, tmp_path_factory):
        base = free_base_port()
        ports = {"PUBLISH": own_address(), "PGPOOL_PORT": str(base), "PGPORT": str(base + 1)}
        repository = str(tmp_path_factory.mktemp("backups") / "repository")
        with populated(tmp_path_factory, **ONE_NODE, **ports, BACKUP_REPO=repository) as made:
            yield made

    @pytest.fixture
    def target(self, shapes):
        with shapes.fresh(ONE_NODE) as made:
            yield made

    @pytest.fixture
    def init_from(self, scene):
        settings = scene.cluster.settings
        login = f"postgres:{settings.postgres_password.reveal()}"
        uri = f"postgresql://{login}@{own_address()}:{settings.pgport}/"
        return "init", "--from", uri, "--trust-owners"

    @pytest.fixture(scope="class")
    @classmethod
    def restore(cls, scene):
        scene.cluster.inv("backup")
        psql(primary(scene.cluster), f"{XID}, pg_create_restore_point('full')")
        return "restore", "--to", "point:full"

    def test_dump_and_load_preserve_all_contents_except_those_announced(
        self, scene, target, tmp_path
    ):
        file = str(tmp_path / "shop.dump")
        scene.remember()
        dumped = scene.cluster.inv("db.dump", "shop", file, "--json")
        scene.assert_announced(Impact.DUMP, dumped.json)
        target.inv("db.create", "shop")
        target.inv("db.load", "shop", file)
        scene.assert_outcome(Impact.DUMP, primary(target))

    def test_init_from_copies_all_contents_except_those_announced(self, scene, target, init_from):
        scene.assert_announced(Impact.COPY, target.inv(*init_from, "--dry-run", "--json").json)
        scene.remember()
        assert "not everything was copied" in target.inv(*init_from, check=1).stderr
        scene.assert_outcome(Impact.COPY, primary(target))

    def test_grow_announces_the_effects_of_a_switchover(self, scene):
        scene.assert_dry_run(Impact.SWITCHOVER, "grow")

    def test_restarting_a_single_node_cluster_preserves_all_contents(self, scene):
        scene.cluster.set_postgres_settings(max_files_per_process="900")
        scene.run(None, "apply")
        assert psql(primary(scene.cluster), "SHOW max_files_per_process") == "900"

    def test_restore_into_a_copy_preserves_all_contents_except_those_announced(
        self, scene, restore
    ):
        cluster, name = scene.cluster, f"{scene.cluster.name}-copy"
        words = (*restore, "--into", name)
        scene.assert_dry_run(Impact.RESTORE_INTO, *words)
        scene.remember()
        try:
            scene.assert_announced(Impact.RESTORE_INTO, cluster.inv(*words, "--json").json)
            scene.assert_outcome(Impact.RESTORE_INTO, f"{name}-node-0")
        finally:
            cluster.typed(f"inv destroy --data --yes -e {cluster.env.with_name(f'{name}.env')}")

    def test_restore_in_place_preserves_all_contents_except_those_announced(self, scene, restore):
        scene.publish()
        scene.run(Impact.RESTORE, *restore, "--in-place")

    def test_init_from_with_follow_copies_all_contents_except_those_announced(
        self, scene, init_from, tmp_path
    ):
        scene.replenish()
        with new_cluster("target", tmp_path, **ONE_NODE) as target:
            assert "fast" in target.inv(*init_from, "--follow", check=3).stderr
            scene.remove_obstacles(Impact.FOLLOW)
            scene.assert_announced(Impact.FOLLOW, target.inv(*init_from, "--follow", "--json").json)
            scene.remember()
            assert "baskets" in target.inv(*init_from, "--take-over", "--yes", check=1).stderr
            # A slot can serve only one subscriber.
            psql(primary(scene.cluster), "ALTER SUBSCRIPTION feed DISABLE")
            scene.assert_outcome(Impact.FOLLOW, primary(target))


class TestThreeNodes:
    @pytest.fixture(scope="class")
    @classmethod
    def scene(cls, tmp_path_factory):
        with populated(tmp_path_factory, **version(17)) as made:
            yield made

    def test_a_rolling_restart_announces_the_effects_of_its_switchover(self, scene):
        file = scene.cluster.env.with_suffix(".postgresql.conf")
        before = file.read_text()
        scene.cluster.set_postgres_settings(max_locks_per_transaction="128")
        try:
            scene.assert_dry_run(Impact.SWITCHOVER, "apply")
        finally:
            file.write_text(before)

    def test_switchover_preserves_all_contents_except_those_announced(self, scene):
        scene.run(Impact.SWITCHOVER, "failover")

    def test_failover_preserves_all_contents_except_the_documented_ones(self, scene):
        scene.replenish()
        scene.remember()
        cluster = scene.cluster
        cluster.kill(old := cluster.status()["primary"])
        assert cluster.wait_for_verdict("degraded")["primary"] != old
        cluster.follow_advice()
        scene.assert_outcome(Impact.SWITCHOVER, primary(cluster))

    def test_upgrade_preserves_all_contents_except_those_announced(self, scene):
        scene.replenish()
        scene.upgrade(Impact.UPGRADE)


class TestUpgradeByDump:
    """One node with a pooler and high transaction IDs also has generated databases."""

    @pytest.fixture(scope="class")
    @classmethod
    def scene(cls, tmp_path_factory):
        settings = {"POOLER_PORT": "6432", **ONE_NODE, **version(17)}
        with populated(tmp_path_factory, HIGH_XID, **settings) as made:
            made.cluster.inv("user.create", "bea", "before")
            yield made

    def test_contents_privileges_and_transaction_ids_are_preserved_unless_announced(self, scene):
        ours = Server(scene.cluster.container("node-0"))
        seeds = {f"seed{seed}": seed for seed in (2002, *in_soak(2001))}
        ours.sql(ROLES)
        for name, seed in seeds.items():
            ours.create(name, seed)
        expected, last = [fingerprint(ours, name) for name in seeds], int(ours.sql(XID))
        scene.upgrade(Impact.UPGRADE_BY_DUMP, "--by-dump")
        assert HIGH_XID < last < int(ours.sql(XID))
        assert [fingerprint(ours, name) for name in seeds] == expected
        ours.run("vacuumdb", "--all", "--freeze")
        assert int(ours.sql("SELECT max(age(datfrozenxid)) FROM pg_database")) < 100_000

    def test_every_endpoint_has_the_right_passwords_after_the_way_back(self, scene):
        cluster, ours = scene.cluster, Server(scene.cluster.container("node-0"))
        cluster.inv("user.password", "bea", "after")
        cluster.change(POSTGRES_PASSWORD="changed-after-the-upgrade")
        cluster.inv("apply", "--yes")
        assert "unlogged tables will be empty" in cluster.inv("upgrade", "--back", check=3).stderr
        cluster.inv("upgrade", "--back", "--yes")
        for user, password in (("bea", "before"), ("postgres", "changed-after-the-upgrade")):
            assert endpoints_admitting(cluster, user, password) == client_endpoints(cluster)
            login = f"host=db-pooler port=6432 user={user} password={password} dbname=postgres"
            psql_there = partial(ours.run, "psql", login, "-c", "SELECT", check=False)
            wait_until(
                lambda run=psql_there: run().returncode == 0,
                timeout_s=POOLER_SYNC_S,
                what=f"the pooler admits {user}",
            )
        assert not endpoints_admitting(cluster, "bea", "after")


@soak
def test_restarts_of_three_nodes_preserve_all_contents_except_those_announced(tmp_path_factory):
    with populated(tmp_path_factory) as scene:
        # A lower limit makes the primary restart in place.
        scene.cluster.set_postgres_settings(max_prepared_transactions="3")
        scene.run(None, "apply")
        scene.cluster.set_postgres_settings(max_locks_per_transaction="128")
        scene.run(Impact.SWITCHOVER, "apply")


@soak
def test_grow_preserves_all_contents_except_those_announced(tmp_path_factory):
    """Whether the primary's new memory settings need a switchover depends on the hosts."""
    with populated(tmp_path_factory, **ONE_NODE) as scene:
        cluster = scene.cluster
        scene.remember()
        cluster.inv("grow", "--yes")
        cluster.change(STANDBY_NODE="node-1", WITNESS_NODE="node-2")
        stayed = primary(cluster) == cluster.container("node-0")
        scene.assert_outcome(None if stayed else Impact.SWITCHOVER, primary(cluster))
