"""Tests that rerunning `apply` finishes each kind of change after an interruption.

Clients that write or read meanwhile must never get a wrong result.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.chaos.change_faults import FAULTS, await_primary, command_dies
from tests.chaos.chaos_cluster import ChaosCluster
from tests.extent import extent, soak
from tests.integration.configuration.changes import (
    KINDS,
    ChangeKind,
    from_own_image,
    use_application_role,
)
from tests.integration.image import PREFIX

# This kind changes the voters. tests/integration/configuration/test_apply.py also restarts nodes
# and changes passwords, and tests/unit/operations/apply plans an interrupted password change.
HARDEST = "a witness for two nodes"
CASES = [pytest.param(kind, marks=[soak] * (kind.name != HARDEST)) for kind in KINDS]


@pytest.fixture(
    scope="module",
    params=extent((command_dies,), (command_dies,), FAULTS),
    ids=lambda fault: fault.__name__,
)
def fault(request):
    return request.param


@pytest.fixture(scope="module")
def changed(fault, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChaosCluster]:
    """A two-node cluster, created again for each fault because the changes accumulate."""
    own = f"{PREFIX}-{fault.__name__}/image"
    name = f"changes-{fault.__name__.replace('_', '-')}"
    made = ChaosCluster(
        name, tmp_path_factory.mktemp(name), WITNESS_NODE="", DOCKER_HUB_IMAGE_NAME=own
    )
    with from_own_image(made):
        use_application_role(made)
        yield made


@pytest.mark.parametrize("kind", CASES, ids=lambda kind: kind.name)
def test_rerunning_apply_finishes_an_interrupted_change(changed, fault, kind: ChangeKind) -> None:
    known = changed.topology.names
    with changed.scenario():
        kind.change(changed)
        fault(changed, kind.at)
        changed.inv("apply")
        # A new node may have been elected, but the direct clients know only the original nodes.
        if await_primary(changed) not in known:
            changed.inv("failback")
    assert changed.inv("apply", "--dry-run", "--json").json["changes"] == []
