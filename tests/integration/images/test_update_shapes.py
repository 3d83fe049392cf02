"""`update` on clusters that cannot restart without downtime, and that have no backups."""

import pytest

from pgha.images.inputs import image_name
from tests.client.client import docker
from tests.integration.image import IMAGE, PREFIX
from tests.integration.images import candidates
from tests.integration.images.candidates import offer, running_images
from tests.integration.real_cluster import ONE_NODE, RealCluster

TWO_NODES = {"WITNESS_NODE": "", "SYNCHRONOUS_MODE": "on"}


@pytest.mark.parametrize(
    ("settings", "told"),
    [(ONE_NODE, "the database is down"), (TWO_NODES, "writes wait")],
    ids=["one node", "two nodes"],
)
def test_it_tells_the_downtime_first_goes_back_and_updates(tmp_path, settings, told):
    cluster = RealCluster("shape", tmp_path, DOCKER_HUB_IMAGE_NAME=f"{PREFIX}-shape", **settings)
    name, update = image_name(cluster.settings), ("update", "--for", "1s")
    docker("tag", IMAGE, name)
    try:
        cluster.inv("init")
        cluster.inv("psql", "-c", "CREATE TABLE kept AS SELECT 1")
        before = running_images(cluster)
        offer(docker, name, candidates.CANNOT_READ_DATA)
        assert told in " ".join(cluster.inv(*update, check=3).stderr.split())
        said = cluster.inv(*update, "--yes", check=1).stderr
        assert "The update went back" in said, said
        assert running_images(cluster) == before
        cluster.wait_for_verdict("healthy")

        new = offer(docker, name, candidates.SOUND)
        assert "no test restore" in " ".join(cluster.inv(*update, "--yes").stderr.split())
        assert set(running_images(cluster).values()) == {new}
        cluster.wait_for_verdict("healthy")
        cluster.inv("update", "--back", "--yes")
        assert running_images(cluster) == before
        cluster.inv("psql", "-c", "TABLE kept")
    finally:
        cluster.tear_down()
        docker("image", "rm", "--no-prune", name, check=False)
