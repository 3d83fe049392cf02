"""Repeats the session and login tests with pgha's C code under AddressSanitizer and UBSan."""

import re
import subprocess
import time
from contextlib import contextmanager

import pytest

from tests.client.engine import docker
from tests.extent import soak
from tests.integration.c_images import build, c_context
from tests.integration.image import IMAGE, PREFIX, VERSION
from tests.integration.pgpool.standby_replay import wait_for_standby
from tests.integration.pgpool.test_pgpool_logins import *  # noqa: F403
from tests.integration.pgpool.test_pgpool_sessions import *  # noqa: F403
from tests.integration.real_cluster import RealCluster

pytestmark = soak
NAME = f"{PREFIX}-sanitized"


@pytest.fixture(scope="module")
def sanitized(tmp_path_factory):
    """Yield a context manager for a cluster, which fails if a sanitizer has reported anything."""

    @contextmanager
    def running(name, **settings):
        made = RealCluster(
            name, tmp_path_factory.mktemp(name), DOCKER_HUB_IMAGE_NAME=NAME, **settings
        )
        try:
            made.inv("init")
            made.client.start()
            linked = docker("exec", made.container("node-0"), "ldd", "/usr/local/bin/pgpool")
            assert {"libasan", "libubsan"} <= set(re.findall(r"\w+", linked))
            yield made
            found = sanitizer_reports(made)
            assert not found, "\n".join(found)
        finally:
            made.tear_down()

    image = f"{NAME}:built-{VERSION}"
    build(image, c_context("sanitized", tmp_path_factory.mktemp("image")), NODE_IMAGE=IMAGE)
    yield running
    # Its layers stay in Docker's cache.
    docker("image", "rm", "--no-prune", image)


def sanitizer_reports(cluster):
    found = set()
    for name in docker("ps", "-aq", f"--filter=label=io.pgha.cluster={cluster.name}").split():
        log = subprocess.check_output(docker.words("logs", name), stderr=subprocess.STDOUT)
        pattern = r"\S+ runtime error: .*|ERROR: AddressSanitizer(?:.*\n){1,12}"
        found.update(re.findall(pattern, log.decode(errors="replace")))
    return sorted(found)


@pytest.fixture(scope="module")
def cluster(sanitized):
    with sanitized("asan", POOLER_PORT="6432") as made:
        yield made


@pytest.fixture(scope="module")
def balanced(sanitized):
    with sanitized("asan-balanced", READ_BALANCE="on") as made:
        wait_for_standby(made)
        yield made


def test_the_pooler_holds_its_clients_while_the_primary_dies(cluster):
    uri = f"host={cluster.client.topology.pooler_alias} port=6432 user=postgres dbname=postgres"
    with cluster.client.writing(door=False, uri=uri) as writer:
        cluster.kill("node-0")
        writer.acknowledged_after(time.time(), timeout_s=90)
    cluster.reset_to_healthy()
    assert not cluster.client.lost(writer.written, door=False)
