"""The target cluster for `inv restore --into copy`, which restores another cluster's backups."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.integration.image import PREFIX
from tests.integration.real_cluster import RealCluster


@contextmanager
def copy_of(cluster: RealCluster, directory: Path, **settings: str) -> Iterator[RealCluster]:
    """Yield a cluster that exists only as an env file, next to the source cluster's."""
    directory.mkdir(exist_ok=True)
    same = {name: value for name, value in cluster._values.items() if name.startswith("BACKUP_")}
    # Include the source's name, since two copies may be created at the same time.
    of = cluster.name.removeprefix(f"{PREFIX}-")
    made = RealCluster(f"copy-of-{of}", directory, **same, **settings)
    beside = cluster.directory / "copy.env"
    beside.touch(mode=0o600)
    beside.write_text(made.env.read_text())
    try:
        yield made
    finally:
        made.tear_down()
