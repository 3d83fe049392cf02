"""The starting point of every chaos scenario: a healthy cluster with a running client."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.chaos.chaos_cluster import ChaosCluster
from tests.integration.shapes import AUTOMATIC, Shapes


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip these tests without root, nft or nsenter.

    Signalling other users' processes and entering their network namespaces requires root.
    """
    missing = [tool for tool in ("nft", "nsenter") if shutil.which(tool) is None]
    why = "needs root" if os.geteuid() != 0 else f"needs {' and '.join(missing)}" if missing else ""
    here = Path(__file__).parent
    for item in items:
        if why and here in item.path.parents:
            item.add_marker(pytest.mark.skip(reason=why))


@pytest.fixture(scope="module")
def cluster(shapes: Shapes) -> Iterator[ChaosCluster]:
    """The cluster that a file's scenarios share.

    Each scenario begins and ends with it healthy.
    """
    with shapes.fresh(AUTOMATIC, ChaosCluster) as made:
        yield made
