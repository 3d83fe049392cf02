"""A lab of three hosts for the whole session, and what is asked of its hosts."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from lab import Lab
from tests.client.engine import ship
from tests.integration.image import IMAGE, PREFIX
from tests.integration.real_cluster import ROOT
from tests.lab.cluster import LabCluster, bare_hosts, engine_of, four_hosts
from tests.lab.hosts import Hosts


@pytest.fixture(scope="session")
def lab() -> Iterator[Lab]:
    """Three hosts, all well. Who breaks one heals it (`healed`)."""
    made = Lab(f"{PREFIX}-lab")
    try:
        subprocess.run(("bin/lab", "up", "--name", made.name), cwd=ROOT, check=True)
        yield made
    finally:
        made.down()


@pytest.fixture(scope="session")
def four() -> Iterator[Lab]:
    """Four hosts with the image, for clusters with clients."""
    with four_hosts("four") as made:
        yield made


@pytest.fixture
def bare() -> Iterator[Lab]:
    """Three hosts without Docker, for one test. `setup` builds the image there: minutes."""
    with bare_hosts("bare") as made:
        yield made


@pytest.fixture
def healed(lab: Lab) -> Iterator[Lab]:
    """The lab, for a test that breaks it: healed afterwards, however the test ends."""
    try:
        yield lab
    finally:
        lab.heal()


@pytest.fixture(scope="session")
def fresh(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Hosts:
    """The lab's hosts with the image, and nothing else of ours: for a cluster that `init` makes.

    One host has it from here, since that is quicker than to build it there; the others by `build`.
    What is on them in the end goes with the lab.
    """
    hosts = Hosts(LabCluster(lab, "init", tmp_path_factory.mktemp("init")))
    ship(IMAGE, engine_of(lab, "node-0"))
    hosts.cluster.inv("build")
    return hosts
