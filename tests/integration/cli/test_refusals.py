"""Tests that a running cluster refuses invalid commands clearly, and is left unchanged."""

from __future__ import annotations

import fcntl
import json
import os

import pytest

from pgha import Cluster
from pgha.hosts.locking import Note, lock_file_path
from pgha.messages.errors import Refused
from pgha.operations.plan import Plan
from tests.client.client import docker
from tests.client.engine import pause_container
from tests.extent import first_line, in_soak
from tests.integration.cli.clear_errors import Case, assert_clear_error
from tests.integration.real_cluster import RealCluster


def refusal_case(what: str, line: str, message: str, code: int = 3) -> Case:
    return Case(what, tuple(line.split()), code, message)


RUNNING = (
    refusal_case("init where a cluster runs", "init", "already exists"),
    refusal_case(
        "init -f where a cluster runs", "init -f", "node-2's container is running. Stop it"
    ),
    refusal_case("failover to the witness", "failover --to node-2", "witness has no database"),
    refusal_case("failover to nobody", "failover --to node-7", "There is no node 'node-7'", 2),
    refusal_case("recovery of the primary", "recovery --node node-0", "Specify another node"),
    refusal_case(
        "recovery of the primary, forced", "recovery --node node-0 -f", "Specify another node"
    ),
    refusal_case("recovery of nobody", "recovery --node node-7", "There is no node 'node-7'", 2),
    refusal_case("a user that there is", "user.create there pw", "The role there already exists"),
    refusal_case(
        "a password for nobody", "user.password nobody pw", "The role nobody does not exist"
    ),
    refusal_case("deleting nobody", "user.delete nobody", "The role nobody does not exist"),
    refusal_case("deleting an owner", "user.delete owner", "table public.things"),
    refusal_case("deleting the superuser", "user.delete postgres", "managed through the settings"),
    refusal_case(
        "the superuser's password", "user.password postgres pw", "managed through the settings"
    ),
    refusal_case(
        "deleting the replication user", "user.delete replication", "managed through the settings"
    ),
    refusal_case(
        "creating the superuser", "user.create postgres pw", "managed through the settings"
    ),
)

PAUSED = (
    refusal_case("failover without a majority", "failover", "needs 2 of 3 nodes, but only 1 can"),
    refusal_case(
        "failover --force, nobody to ask", "failover --force", "requires a terminal or --yes"
    ),
    refusal_case("a user without a primary", "user.create ben pw", "There is no primary"),
    *in_soak(
        refusal_case("failback with the home away", "failback", "node-0"),
        refusal_case("failback --force with the home away", "failback --force", "node-0"),
        refusal_case(
            "a password without a primary", "user.password there pw", "There is no primary"
        ),
        refusal_case("deleting without a primary", "user.delete there", "There is no primary"),
        refusal_case(
            "init beside paused nodes", "init -f", "node-1's container is running. Stop it"
        ),
    ),
)


@pytest.fixture(scope="module")
def roles(shared: RealCluster) -> None:
    """Create the role `there` with a password, and the role `owner` with a table."""
    shared.inv("user.create", "there", "pw")
    shared.client.psql("CREATE ROLE owner LOGIN; CREATE TABLE things (n int)")
    shared.client.psql("ALTER TABLE things OWNER TO owner")


@first_line
@pytest.mark.usefixtures("roles")
def test_invalid_commands_are_refused_and_leave_a_running_cluster_unchanged(
    cluster: RealCluster,
) -> None:
    before = cluster.fingerprint()
    for case in RUNNING:
        assert_clear_error(case, cluster.inv(*case.words, check=None))
    assert cluster.fingerprint() == before


def test_commands_on_a_locked_cluster_fail_immediately_and_name_the_holder(
    cluster: RealCluster,
) -> None:
    before = cluster.fingerprint()
    lock = os.open(lock_file_path(cluster.name), os.O_RDWR)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        note = Note("anna@desk: recovery", "2026-01-02T03:04:05+00:00").to_json()
        os.ftruncate(lock, 0)
        os.pwrite(lock, f"{note}\n".encode(), 0)
        for line in ("failover", "stop", "user.delete there", "init -f", "build"):
            done = cluster.inv(*line.split(), check=6)
            assert "is locked by anna@desk: recovery" in done.stderr
            assert "since 2026-01-02T03:04:05+00:00" in done.stderr
        # A dry run changes nothing, so it needs no lock.
        for line in ("failover", "build", *in_soak("stop", "user.delete there", "init -f")):
            assert cluster.inv(*line.split(), "--dry-run", check=None).code != 6
        assert cluster.status()["verdict"] == "healthy"
    finally:
        os.close(lock)
    assert cluster.fingerprint() == before


@pytest.mark.usefixtures("roles")
@pytest.mark.parametrize("door", [True, False], ids=["through Pgpool-II", "direct"])
@pytest.mark.parametrize("user", ["there", "postgres", "nobody"])
def test_wrong_password_is_rejected_both_by_pgpool_and_directly(
    cluster: RealCluster, user: str, door: bool
) -> None:
    """A wrong password is rejected both through Pgpool-II and on a direct connection."""
    with pytest.raises(AssertionError, match="authentication failed"):
        cluster.client.psql("SELECT 1", user=user, password="not this one", door=door)


def test_refusal_is_a_single_json_document_with_the_json_flag(cluster: RealCluster) -> None:
    done = cluster.inv("user.delete", "nobody", "--json", check=3)
    document = json.loads(done.stdout)
    assert (document["ok"], document["exit_code"], done.stderr) == (False, 3, "")


@pytest.mark.usefixtures("roles")
def test_commands_are_refused_without_a_majority_and_so_is_a_plan_confirmed_after_its_return(
    cluster: RealCluster,
) -> None:
    away = (cluster.container("node-0"), cluster.container("node-2"))

    def confirm_once_they_are_back(plan: Plan) -> bool:
        assert plan.loses
        docker("unpause", *away)
        cluster.wait_for_verdict("healthy")
        return True

    for container in away:
        pause_container(container)
    try:
        before = cluster.settled()
        for case in PAUSED:
            assert_clear_error(case, cluster.inv(*case.words, check=None))
        assert cluster.fingerprint() == before
        with (
            Cluster.load(str(cluster.env), environ={}) as opened,
            pytest.raises(Refused, match="changed while waiting for confirmation"),
        ):
            opened.failover(force=True, confirm=confirm_once_they_are_back)
    finally:
        docker("unpause", *away, check=False)
    assert cluster.wait_for_verdict("healthy")["primary"] == "node-0"
