"""A cluster that `inv restore --into copy` is to make from another one's backups."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.integration.image import PREFIX
from tests.integration.real_cluster import RealCluster


@contextmanager
def copy_of(cluster: RealCluster, directory: Path, **settings: str) -> Iterator[RealCluster]:
    """An env file beside the cluster's own, and nothing else yet."""
    directory.mkdir(exist_ok=True)
    same = {name: value for name, value in cluster._values.items() if name.startswith("BACKUP_")}
    # Two of them may be made at once.
    of = cluster.name.removeprefix(f"{PREFIX}-")
    made = RealCluster(f"copy-of-{of}", directory, **same, **settings)
    beside = cluster.directory / "copy.env"
    beside.touch(mode=0o600)
    beside.write_text(made.env.read_text())
    try:
        yield made
    finally:
        made.tear_down()
