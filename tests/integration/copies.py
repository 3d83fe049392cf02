"""A cluster that `inv restore --into copy` is to make from another one's backups."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pgha.images.inputs import image_name
from tests.client.engine import docker
from tests.integration.image import PREFIX, VERSION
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


@contextmanager
def with_schedulers(directory: Path) -> Iterator[str]:
    """The name of an image that has Debian's extensions which act by themselves."""
    names = ("cron", "partman", "pglogical", "squeeze", "timescaledb")
    packages = " ".join(("pgagent", *(f"postgresql-{VERSION}-{name}" for name in names)))
    builder = RealCluster("schedulers", directory, EXTRA_PACKAGES=packages)
    image = image_name(builder.settings)
    try:
        builder.inv("build")
        yield image
    finally:
        builder.tear_down()
        docker("rmi", image, check=False)
