"""`build` and `apply` update an older release's cluster while its poolers keep serving."""

from __future__ import annotations

import signal

import pytest

from pgha.images.inputs import image_name
from tests.client.crowd import crowd
from tests.client.engine import docker
from tests.extent import soak
from tests.integration.compatibility.releases import (
    build_current,
    build_release,
    check_out,
    run_inv_in_checkout,
)
from tests.integration.image import PREFIX
from tests.integration.pgbouncer.pooler_logins import (
    NODES,
    login_results,
    new_role,
    pooler_container,
    sql,
    wait_until_login_refused,
)
from tests.integration.real_cluster import RealCluster


@pytest.fixture
def cluster(release, tmp_path, tmp_path_factory):
    checkout = check_out(release, tmp_path_factory.mktemp("released"))
    image = f"{PREFIX}-released-poolers/image"
    made = RealCluster("old-poolers", tmp_path, DOCKER_HUB_IMAGE_NAME=image, POOLER_PORT="6432")
    try:
        build_release(release, checkout, made)
        run_inv_in_checkout(checkout, made, "init")
        made.client.start()
        yield made
    finally:
        made.tear_down()
        docker("rmi", "-f", image_name(made.settings), check=False)


def problem_codes(cluster):
    cluster.wait_for_verdict("healthy")
    return {each["code"] for each in cluster.inv("status", "--json").json["problems"]}


def image_of(container):
    return docker("inspect", "--format", "{{.Image}}", container)


@pytest.mark.parametrize("release", ["1931ff4513e5", "b1b3b1cb90e4"])
def test_older_poolers_serve_without_an_error_while_the_nodes_are_updated(cluster):
    poolers = [pooler_container(cluster, node) for node in NODES]
    old, uri = image_of(poolers[0]), cluster.inv("dsn", "--pooler").stdout.strip()
    build_current(cluster)
    with cluster.client.writing(uri=uri) as writing:
        with crowd(cluster.client, uri, 20, a_second=50) as seen:
            cluster.interrupt_with_signal("apply", at="container update", by=signal.SIGKILL)
            assert [image_of(each) for each in poolers] == [old, old]
            assert old not in [image_of(cluster.container(node)) for node in NODES]
            new_role(cluster, "meanwhile")
            cluster.inv("failover")
        cluster.inv("apply", "--yes")
    assert (seen.errors, cluster.client.lost(writing.written)) == ((), [])
    assert old not in map(image_of, poolers)
    sql(cluster, "ALTER ROLE meanwhile NOLOGIN")
    wait_until_login_refused(cluster, "meanwhile")


@soak
@pytest.mark.parametrize("release", ["6c21e23b49cc"])
def test_build_and_apply_update_an_old_clusters_poolers_without_losing_writes(cluster):
    poolers = [pooler_container(cluster, node) for node in NODES]
    old = image_of(poolers[0])
    assert "pooler-vulnerable" in problem_codes(cluster)
    new_role(cluster, "earlier")
    uri = f"host={','.join(poolers)} port=6432 user=postgres dbname=postgres connect_timeout=2"
    with cluster.client.writing(uri=uri) as writing:
        build_current(cluster)
        cluster.interrupt_with_signal("apply", "--yes", at="pause_clients", by=signal.SIGKILL)
        cluster.wait_for_verdict("healthy")
        cluster.inv("failback")  # In case the switchover had begun.
        assert [image_of(cluster.container(node)) == old for node in NODES] == [True, False]
        new_role(cluster, "meanwhile")  # With an old primary and an updated standby.
        cluster.inv("failover")
        # Now with an updated primary and an old standby.
        assert login_results(cluster, "earlier") == login_results(cluster, "meanwhile") == {"in"}
        cluster.inv("apply", "--yes")

    assert writing.written.acknowledged
    assert cluster.client.lost(writing.written) == []
    assert "pooler-vulnerable" not in problem_codes(cluster)
    assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []
    for pooler in poolers:
        compiled = docker("exec", pooler, "cat", "/usr/lib/pgbouncer/source-version")
        packaged = docker(
            "exec", pooler, "dpkg-query", "-W", "-f", "${source:Version}", "pgbouncer"
        )
        assert compiled.strip() == packaged.strip()
        assert "/usr/lib/pgbouncer/pgbouncer " in docker("top", pooler)
    new_role(cluster, "later")
    sql(cluster, "ALTER ROLE earlier NOLOGIN")
    wait_until_login_refused(cluster, "earlier")
