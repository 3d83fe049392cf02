"""One example of each kind of configuration change for `inv apply`, for tests and benchmarks."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from pgha.images.inputs import image_name
from tests.client.client import docker
from tests.integration.image import IMAGE
from tests.integration.real_cluster import RealCluster

USER = "application"


@dataclass(frozen=True)
class ChangeKind:
    """One kind of configuration change.

    name: its name in reports.
    change: edits the cluster's files.
    at: part of a command that `apply` runs midway, at which a test can interrupt it.
    """

    name: str
    change: Callable[[RealCluster], object]
    at: str = "container start"


def new_passwords(cluster: RealCluster) -> None:
    """Change the superuser, replication and PCP passwords in the env file."""
    names = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
    cluster.change(**{name: f"{name.lower()} of {time.time_ns()}" for name in names})


def newer_image(cluster: RealCluster) -> None:
    """Build a new image under the same name on each host, as `inv build --fresh` would."""
    name = image_name(cluster.settings)
    for engine in cluster.engines():
        recipe = f"FROM {name}\nLABEL newer={time.time_ns()}\n"
        engine("build", "-q", "-t", name, "-", stdin=recipe, timeout_s=600.0)


def add_standby(cluster: RealCluster) -> None:
    """Add a standby to the env file, and build the image, which its host does not have yet."""
    cluster.change(STANDBY_2_NODE="node-3")
    cluster.inv("build")


@contextmanager
def from_own_image[C: RealCluster](made: C) -> Iterator[C]:
    """Start the cluster and a client from an image name that no other cluster uses."""
    image = image_name(made.settings)
    docker("tag", IMAGE, image)
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()
        docker("rmi", "-f", image, check=False)


def use_application_role(cluster: RealCluster) -> None:
    """Make the clients log in as their own role, so that the superuser's password can change.

    The role is a superuser too, so the clients can do the same things as before.
    """
    password = "an application's"
    cluster.inv("user.create", USER, "--password-file", "-", stdin=password)
    cluster.client.psql(f"ALTER ROLE {USER} SUPERUSER")
    cluster.client.add_password(USER, password)
    cluster.client.user = USER


# WRITES is an argument of the command that writes a running node's files. KINDS must run in this
# order: the cluster begins with two nodes, and ends with two and a witness.
WRITES = "SCRIPT reload"
KINDS = (
    ChangeKind("a witness for two nodes", lambda c: c.change(WITNESS_NODE="node-2")),
    ChangeKind("work_mem", lambda c: c.set_postgres_settings(work_mem="9MB"), WRITES),
    ChangeKind(
        "more connections and shared_buffers",
        lambda c: c.set_postgres_settings(max_connections="160", shared_buffers="200MB"),
    ),
    ChangeKind(
        "fewer connections and shared_buffers",
        lambda c: c.set_postgres_settings(max_connections="120", shared_buffers="160MB"),
    ),
    ChangeKind(
        "another library",
        lambda c: c.set_postgres_settings(
            shared_preload_libraries="pg_stat_statements,auto_explain"
        ),
    ),
    ChangeKind("the cluster's own passwords", new_passwords, "pgha-node door"),
    ChangeKind("a newer image", newer_image),
    ChangeKind("a third data node", add_standby),
    ChangeKind("a data node less", lambda c: c.change(STANDBY_2_NODE=""), WRITES),
)
