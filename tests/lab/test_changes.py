"""The chaos tests of configuration changes on separate hosts, one of which dies during each."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lab import Lab
from tests.chaos.change_faults import FAULTS
from tests.chaos.test_changes import test_rerunning_apply_finishes_an_interrupted_change  # noqa: F401
from tests.extent import soak
from tests.integration.configuration.changes import use_application_role
from tests.lab.cluster import LabChaosCluster, running

# test_host_faults.py has one of these changes.
pytestmark = soak


@pytest.fixture(
    scope="module",
    params=FAULTS,
    ids=lambda fault: fault.__name__,
)
def fault(request):
    return request.param


@pytest.fixture(scope="module")
def changed(
    fault,
    four: Lab,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[LabChaosCluster]:
    name = f"changes-{fault.__name__.replace('_', '-')}"
    made = LabChaosCluster(four, name, tmp_path_factory.mktemp(name), WITNESS_NODE="")
    with running(made) as cluster:
        use_application_role(cluster)
        yield cluster
