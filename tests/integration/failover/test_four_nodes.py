"""A cluster of three data nodes and a witness, in which a majority is three of four."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator

import pytest

from pgha.waiting import wait_until
from tests.extent import in_soak, soak
from tests.integration.failover.four_nodes import DATA, WITNESS, wait_until_all_follow
from tests.integration.logins import client_endpoints, endpoints_admitting
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    made = RealCluster("four", tmp_path_factory.mktemp("four"), STANDBY_2_NODE="node-3")
    try:
        said = made.inv("init").stderr
        assert "A cluster of 4 nodes survives no more failures than a cluster of 3" in said
        made.client.start()
        yield made
    finally:
        made.tear_down()


def read_config_file(cluster: RealCluster, name: str, file: str) -> str:
    volumes = cluster.client.topology.node(name).volumes
    text = cluster.text_of(name, f"{volumes.etc_pgpool}/{file}")
    assert text is not None
    return text


def test_a_commit_waits_for_two_of_the_three_followers(healthy: RealCluster) -> None:
    told = read_config_file(healthy, "node-0", "pgha/role.conf")
    quorum = re.search(r"synchronous_standby_names = '(.*)'", told)
    assert quorum is not None
    assert quorum[1] == 'ANY 2 ("node-1", "node-3", "node-2")'
    doors_config = read_config_file(healthy, WITNESS, "pgpool.conf")
    names = re.findall(r"backend_application_name\d = '(.*)'", doors_config)
    assert names == list(DATA)


@pytest.mark.parametrize(
    "settings", [{"STANDBY_2_NODE": ""}, *in_soak({"STANDBY_3_NODE": "node-4"})], ids=" ".join
)
def test_commands_are_refused_if_the_env_file_lists_other_nodes_than_the_cluster(
    healthy: RealCluster, settings: dict[str, str]
) -> None:
    """With three listed nodes, two would count as a majority; the cluster needs three of four."""
    subnet = str(healthy.settings.postgres_backend_subnet)
    environ = {"STANDBY_3_IP": subnet.replace(".0/24", ".15"), **settings}
    before = healthy.fingerprint()
    status = healthy.inv("status", "--json", check=4, environ=environ).json
    assert status["problems"][0]["code"] == "other-nodes"
    for words in (("failover", "--force", "--yes"), ("recovery",)):
        refusal = healthy.inv(*words, check=3, environ=environ).stderr
        assert "member list is node-0, node-1, node-3, node-2" in refusal
    assert healthy.fingerprint() == before


@soak
def test_all_nodes_follow_each_new_primary_and_no_write_is_lost(healthy: RealCluster) -> None:
    with healthy.client.writing() as writing:
        healthy.inv("failover", "--to", "node-3")
        wait_until_all_follow(healthy, "node-3")

        healthy.kill("node-3")
        elected = wait_until(
            lambda: str(healthy.status()["primary"] or ""),
            timeout_s=VERDICT_WAIT_S,
            what="another node is the primary",
        )
        assert elected in ("node-0", "node-1")
        wait_until_all_follow(healthy, elected, but="node-3")

        healthy.inv("start")
        wait_until_all_follow(healthy, elected)
        healthy.inv("failback")
        wait_until_all_follow(healthy, "node-0")
    assert writing.written is not None
    assert len(writing.written.acknowledged) > 100
    assert healthy.client.lost(writing.written) == []


@soak
def test_a_new_role_can_log_in_at_all_seven_endpoints_until_it_is_deleted(
    healthy: RealCluster,
) -> None:
    healthy.inv("user.create", "ann", "pw")
    assert len(client_endpoints(healthy)) == 7
    assert endpoints_admitting(healthy, "ann", "pw") == client_endpoints(healthy)
    healthy.inv("user.delete", "ann")
    assert endpoints_admitting(healthy, "ann", "pw") == []


@soak
def test_a_stopped_cluster_restarts_with_all_followers_and_its_data(healthy: RealCluster) -> None:
    healthy.client.psql("CREATE TABLE IF NOT EXISTS kept (n int); INSERT INTO kept VALUES (1)")
    healthy.inv("stop")
    healthy.inv("start")
    wait_until_all_follow(healthy, "node-0")
    assert healthy.client.psql("SELECT DISTINCT n FROM kept") == "1"


@soak
def test_a_standby_follows_the_primary_after_a_forced_rebuild(healthy: RealCluster) -> None:
    healthy.inv("recovery", "--node", "node-3", "--force")
    wait_until_all_follow(healthy, "node-0")
    data = healthy.client.topology.node("node-3").volumes.postgres_data
    assert any(f"{data}/aside/" in file for file in healthy.fingerprint())


def test_a_standby_rejoins_and_leads_after_missing_two_failovers_within_one_wal_segment(
    healthy: RealCluster,
) -> None:
    """No primary can stream the missing WAL: the intermediate term's segment was renamed.

    That takes crashes, since a primary that shuts down cleanly completes its segment.
    """
    with healthy.client.writing() as writing:
        healthy.client.psql("SELECT pg_switch_wal()")
        healthy.kill("node-3")
        for old, new in (("node-0", "node-1"), ("node-1", "node-0")):
            writing.acknowledged_after(time.time(), timeout_s=VERDICT_WAIT_S)
            inside = ("exec", "-u", "postgres", healthy.container(old))
            healthy.engine(old)(*inside, "pkill", "-KILL", "-x", "postgres")
            wait_until_all_follow(healthy, new, but="node-3")
        healthy.inv("start")
        wait_until_all_follow(healthy, "node-0")
        healthy.inv("failover", "--to", "node-3")
        wait_until_all_follow(healthy, "node-3")
    assert len(writing.written.acknowledged) > 100
    assert healthy.client.lost(writing.written) == []


def test_failover_with_two_of_four_nodes_down_starts_one_of_them_to_get_its_vote(
    cluster: RealCluster,
) -> None:
    if cluster.wait_for_verdict("healthy")["primary"] != "node-3":
        cluster.inv("failover", "--to", "node-3")
    for name in (WITNESS, "node-3"):
        cluster.kill(name)
    status = cluster.status()
    assert (status["verdict"], status["primary"]) == ("down", None)
    done = cluster.inv("failover", "--to", "node-1", "--json").json
    titles = [step["title"] for step in done["steps"]]
    assert titles[0] == f"Start {WITNESS}'s container"
    assert sum("vote to make node-1" in title for title in titles) == 3
    cluster.inv("recovery")
    wait_until_all_follow(cluster, "node-1")
