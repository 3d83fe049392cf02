"""Fixtures that provide lab hosts for the tests."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from lab import Lab
from tests.client.engine import copy_image
from tests.integration.image import IMAGE, PREFIX
from tests.integration.real_cluster import ROOT
from tests.lab.cluster import LabCluster, bare_hosts, engine_of, four_hosts
from tests.lab.hosts import Hosts

# The shared labs that are up, by the name of their fixture.
_UP = dict[str, Lab]()


@pytest.fixture(scope="module", autouse=True)
def _remove_labs_after_their_last_use(request: pytest.FixtureRequest) -> Iterator[None]:
    """Keep idle hosts from starving the next lab. tests/scheduling.py groups a lab's users."""
    yield
    items = request.session.items
    last = max(at for at, item in enumerate(items) if item.path == request.path)
    for name in _UP.keys() - {name for item in items[last + 1 :] for name in item.fixturenames}:
        _UP.pop(name).down()


@pytest.fixture(scope="session")
def lab() -> Iterator[Lab]:
    """Yield a lab of three healthy hosts.

    A test that injects faults must use `healed`.
    """
    made = _UP["lab"] = Lab(f"{PREFIX}-lab")
    try:
        subprocess.run(("bin/lab", "up", "--name", made.name), cwd=ROOT, check=True)
        yield made
    finally:
        made.down()


@pytest.fixture(scope="session")
def four() -> Iterator[Lab]:
    """Yield a lab of four hosts that have the image, for clusters with clients."""
    with four_hosts("four") as _UP["four"]:
        yield _UP["four"]


@pytest.fixture
def bare() -> Iterator[Lab]:
    """Yield three hosts without Docker, for one test.

    `setup` builds the image on them, which takes minutes.
    """
    with bare_hosts("bare") as made:
        yield made


@pytest.fixture
def healed(lab: Lab) -> Iterator[Lab]:
    """Yield the lab for a test that injects faults, and heal it however the test ends."""
    try:
        yield lab
    finally:
        lab.heal()


@pytest.fixture(scope="session")
def fresh(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Hosts:
    """Return the lab's hosts with the image but no cluster, ready for `init`.

    One host gets the image from this machine, which is quicker than building it there; the others
    get it through `build`. Whatever is left on the hosts is removed with the lab.
    """
    hosts = Hosts(LabCluster(lab, "init", tmp_path_factory.mktemp("init")))
    copy_image(IMAGE, engine_of(lab, "node-0"))
    hosts.cluster.inv("build")
    return hosts
