"""A cleanup of unused images, which needs a Docker engine that nothing else uses."""

import pytest

from pgha.images.inputs import image_name
from tests.client.engine import copy_image
from tests.extent import soak
from tests.integration import forked
from tests.integration.image import IMAGE, SOURCE
from tests.integration.real_cluster import LIMIT_S, ONE_NODE, ROOT, environment
from tests.lab.cluster import LabCluster
from tests.lab.hosts import Hosts

HOST = "node-0"
# What Coolify's cleanup does besides `docker image prune`: it tries to remove every tag.
REMOVE_TAGS = "docker images --format '{{.Repository}}:{{.Tag}}' | xargs -n 1 docker rmi || true"


@pytest.fixture
def hosts(lab, tmp_path):
    made = Hosts(LabCluster(lab, "solo", tmp_path, **ONE_NODE))
    image = made.docker(HOST, "image", "ls", "--quiet", IMAGE)
    try:
        yield made
    finally:
        made.cluster.remove_containers(made.cluster.engine(HOST))
        made.wipe()
        made.cluster.release()
        made.docker(HOST, "tag", image, IMAGE, check=False)
        copy_image(IMAGE, made.cluster.engine(HOST))


@soak
def test_an_upgrade_is_rolled_back_after_a_cleanup_of_unused_images(hosts):
    cluster, new = hosts.cluster, {**SOURCE, "POSTGRES_VERSION": "18"}
    built = forked.inv(("build", "-e", "default"), cwd=ROOT, limit_s=LIMIT_S, env=environment(new))
    assert built.code == 0
    cluster.inv("setup", "--yes")
    copy_image(image_name(cluster.change(POSTGRES_VERSION="18")), cluster.engine(HOST))
    cluster.inv("upgrade", "--by-dump", "--yes")
    hosts.docker(HOST, "image", "prune", "--all", "--force")
    hosts.lab.on(HOST, "sh", "-c", REMOVE_TAGS)
    cluster.inv("upgrade", "--back", "--yes")
    assert "PostgreSQL 17." in cluster.inv("psql", "-c", "SELECT version()").stdout
