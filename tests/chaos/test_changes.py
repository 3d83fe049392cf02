"""One change of each kind, cut off in its middle: the same command finishes it, and nobody who
wrote or read meanwhile was told anything wrong."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest

from tests.chaos.watch import until
from tests.chaos.world import HEALS_S, ChaosCluster
from tests.extent import everything, extent
from tests.integration.changes import KINDS, Kind, from_own_image, own_user
from tests.integration.image import PREFIX


def elected(cluster: ChaosCluster) -> str:
    """The primary; in the middle of an election `status` names none."""
    return until(lambda: cluster.status()["primary"], timeout_s=HEALS_S, what="there is a primary")


def command_dies(cluster: ChaosCluster, at: str) -> None:
    cluster.cut_off("apply", at=at, by=signal.SIGKILL)


def primary_dies(cluster: ChaosCluster, at: str) -> None:
    """Its host does, on hosts. Whoever typed `apply` may see it fail."""
    primary = cluster.status()["primary"]
    cluster.interrupted("apply", at=at, by=lambda _: cluster.host_dies(primary))
    cluster.containers_run()
    elected(cluster)


FAULTS = (command_dies, primary_dies)


# A host dies in the middle of each in tests/lab/test_changes.py.
@pytest.fixture(
    scope="module",
    params=extent((command_dies,), (command_dies,), FAULTS),
    ids=lambda fault: fault.__name__,
)
def fault(request):
    return request.param


@pytest.fixture(scope="module")
def changed(fault, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChaosCluster]:
    """Two nodes, for each fault anew: what is changed of it stays."""
    own = f"{PREFIX}-{fault.__name__}/image"
    name = f"changes-{fault.__name__.replace('_', '-')}"
    made = ChaosCluster(
        name, tmp_path_factory.mktemp(name), WITNESS_NODE="", DOCKER_HUB_IMAGE_NAME=own
    )
    with from_own_image(made):
        own_user(made)
        yield made


@pytest.mark.parametrize("kind", everything(*KINDS), ids=lambda kind: kind.name)
def test_the_same_command_finishes_a_change_that_was_cut_off(changed, fault, kind: Kind) -> None:
    known = changed.topology.names
    with changed.scenario():
        kind.change(changed)
        fault(changed, kind.at)
        changed.inv("apply")
        # A new node may have been elected, and the direct clients name only those of before.
        if elected(changed) not in known:
            changed.inv("failback")
    assert changed.inv("apply", "--dry-run", "--json").json["changes"] == []
