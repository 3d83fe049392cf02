"""One cluster for all tests that leave it as they found it, and the follower of advice."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.integration.real_cluster import BY_HAND, TROUBLED, RealCluster


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Iterator[None]:
    """A test in which a command has failed ends with following the advice of `status`."""
    TROUBLED.clear()
    yield
    for troubled in tuple(TROUBLED):
        troubled.is_led_out()


@pytest.fixture(scope="session")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    """One for all of a worker's tests after which it can be healthy again."""
    name = f"shared-{os.environ.get('PYTEST_XDIST_WORKER', 'alone')}"
    made = RealCluster(name, tmp_path_factory.mktemp(name), **BY_HAND)
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()


@pytest.fixture
def cluster(shared: RealCluster) -> RealCluster:
    """It is healthy, and its primary at home."""
    return shared.at_home()
