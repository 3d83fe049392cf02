"""The lab that the tests share, which grows from three hosts to five, and the cluster on it.

tests/scheduling.py runs the files in the order of these fixtures.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from lab import Lab
from tests.client.client import client_image
from tests.integration.image import IMAGE, PREFIX
from tests.integration.real_cluster import ROOT
from tests.lab.cluster import CLIENTS_HOST, NODES, LabCluster, bare_hosts
from tests.lab.hosts import Hosts
from tests.lab.image_store import preload
from tests.lab.production import WEB, Production


@pytest.fixture(scope="package")
def lab() -> Iterator[Lab]:
    """Yield a lab of three healthy hosts that have the image.

    A test that injects faults must use `healed`.
    """
    made = Lab(f"{PREFIX}-lab")
    try:
        subprocess.run(("bin/lab", "up", "--name", made.name), cwd=ROOT, check=True)
        preload(made, NODES, {IMAGE: IMAGE})
        yield made
    finally:
        made.down()


@pytest.fixture
def bare() -> Iterator[Lab]:
    """Yield a lab of three hosts without Docker, for a file that does not use the shared one."""
    with bare_hosts("bare") as made:
        yield made


@pytest.fixture
def healed(lab: Lab) -> Iterator[Lab]:
    """Yield the lab for a test that injects faults, and heal it however the test ends."""
    try:
        yield lab
    finally:
        lab.heal()


@pytest.fixture(scope="package")
def fresh(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Hosts:
    """Return the lab's hosts, ready for `init`. A test that creates anything must wipe them."""
    return Hosts(LabCluster(lab, "init", tmp_path_factory.mktemp("init")))


@pytest.fixture(scope="package")
def four(fresh: Hosts) -> Lab:
    """Return the lab with a fourth host, for clients."""
    fresh.lab.up(4)
    client = client_image(fresh.cluster.settings)
    preload(fresh.lab, (CLIENTS_HOST,), {IMAGE: IMAGE, client: client})
    return fresh.lab


@pytest.fixture(scope="package")
def production(four: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Production]:
    """Yield the shared cluster, whose application server is a fifth host without Docker."""
    four.up(5, bare=True)
    preload(four, (WEB,), {IMAGE: IMAGE})
    made = Production(four, tmp_path_factory.mktemp("production"))
    try:
        made.set_up()
        yield made
    finally:
        made.release()


@pytest.fixture
def cluster(production: Production) -> Production:
    """Return the shared cluster, healthy and with node-0 as its primary."""
    return production.reset_to_healthy()
