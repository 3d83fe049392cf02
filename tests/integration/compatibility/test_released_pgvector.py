"""A cluster of 0.5.0 with vector indexes is reported as vulnerable, and the advice repairs it."""

import re

import pytest

from pgha.images.inputs import image_name
from tests.client.engine import docker
from tests.extent import soak
from tests.integration.compatibility.releases import check_out, run_inv_in_checkout
from tests.integration.image import PREFIX, VERSION
from tests.integration.images.pgvector_source import fixed_source
from tests.integration.real_cluster import ROOT, RealCluster

pytestmark = pytest.mark.skipif(VERSION != "17", reason="This base has a fixed package.")
RELEASED = "1931ff4513e5"
ITEMS = """
CREATE TABLE by_{0} AS SELECT id, ARRAY[sin(id), cos(id * 3), id / 2000.0]::vector(3) AS near
    FROM generate_series(1, 2000) id;
CREATE INDEX ON by_{0} USING {0} (near vector_l2_ops);
"""
NEAREST = """SET enable_seqscan = off; SET ivfflat.probes = 100; SET hnsw.ef_search = 1000;
{1} SELECT id FROM by_{0} ORDER BY near <-> '[0.3,0.2,0.5]' LIMIT 20;
"""
KINDS = ("hnsw", "ivfflat")


@pytest.fixture
def cluster(tmp_path, tmp_path_factory):
    checkout = check_out(RELEASED, tmp_path_factory.mktemp("released"))
    image = f"{PREFIX}-released-pgvector/image"
    with fixed_source(tmp_path) as source:
        made = RealCluster("pgvector", tmp_path, DOCKER_HUB_IMAGE_NAME=image, **source)
        try:
            for command in ("build", "init"):
                run_inv_in_checkout(checkout, made, command)
            run_inv_in_checkout(checkout, made, "db.create", "shop", "--extension", "vector")
            yield made
        finally:
            made.tear_down()
            docker("rmi", "-f", image_name(made.settings), check=False)


def as_owner(cluster, text):
    return cluster.inv("psql", "shop", "--user", "shop", stdin=text).stdout


def vulnerabilities(cluster):
    cluster.wait_for_verdict("healthy")
    problems = cluster.inv("status", "--json").json["problems"]
    return [each for each in problems if each["code"] == "image-vulnerable"]


@soak
def test_the_advice_updates_pgvector_and_queries_give_the_same_rows(cluster):
    as_owner(cluster, "".join(ITEMS.format(kind) for kind in KINDS))
    queries = "".join(NEAREST.format(kind, "") for kind in KINDS)
    plans = as_owner(cluster, "".join(NEAREST.format(kind, "EXPLAIN") for kind in KINDS))
    assert plans.count("Index Scan using by_") == 2
    before = as_owner(cluster, queries)
    assert before.count("(20 rows)") == 2

    (problem,) = vulnerabilities(cluster)
    assert "pgvector 0.8.0-1 " in problem["message"]
    assert "CVE-2026-103484" in cluster.inv("doctor", check=None).stdout
    results = [cluster.typed(line) for line in problem["remedy"].split(", then ")]
    assert [each.code for each in results] == [0, 0], results
    assert "lacks a security fix" not in results[0].stdout + results[0].stderr
    assert as_owner(cluster, queries) == before

    (update,) = re.findall(r"run: (inv psql .*UPDATE.*)", results[1].stdout + results[1].stderr)
    assert cluster.typed(update).code == 0
    assert cluster.inv("extensions", "--json").json["updates"] == []
    guide = (ROOT / "docs/guides/upgrading.md").read_text()
    (reindex,) = re.findall(r"SELECT format\('REINDEX[^`]*", guide)
    assert as_owner(cluster, reindex).split() == ["REINDEX"]
    assert as_owner(cluster, queries) == before
    for node in cluster.client.topology.nodes:
        assert "pgvector 0.8.0" not in docker("exec", node.container, "cat", "/etc/pgha-versions")
    assert vulnerabilities(cluster) == []
