"""A cluster that the tests of a file share, and a check of `status`'s advice."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.integration.real_cluster import CLUSTERS_WITH_FAILED_COMMANDS, NO_AUTOMATION, RealCluster
from tests.integration.shapes import Shapes
from tests.integration.tunnels import opened  # noqa: F401


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Iterator[None]:
    """After a test in which a command failed, follow the advice of `status` to recover."""
    CLUSTERS_WITH_FAILED_COMMANDS.clear()
    yield
    for troubled in tuple(CLUSTERS_WITH_FAILED_COMMANDS):
        troubled.assert_remedies_lead_to_health()


@pytest.fixture(scope="module")
def shared(shapes: Shapes) -> Iterator[RealCluster]:
    """Three nodes without automation, for a file's tests after which they can become healthy."""
    with shapes.fresh(NO_AUTOMATION) as made:
        yield made


@pytest.fixture
def cluster(shared: RealCluster) -> RealCluster:
    """The shared cluster, healthy and with MASTER_NODE as its primary."""
    return shared.reset_to_healthy()
