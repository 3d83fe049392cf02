"""One change of each kind to the files of a running cluster, for tests and benchmarks: what
`inv apply` then has to do."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TypeVar

from pgha.images.inputs import image_name
from tests.client.client import docker
from tests.integration.image import IMAGE
from tests.integration.real_cluster import RealCluster

C = TypeVar("C", bound=RealCluster)

USER = "application"


@dataclass(frozen=True)
class Kind:
    """name: for people. change: writes the files. at: what a command contains that `apply` runs in
    the middle of it."""

    name: str
    change: Callable[[RealCluster], object]
    at: str = "container start"


def new_passwords(cluster: RealCluster) -> None:
    """All three of the cluster's own."""
    names = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
    cluster.change(**{name: f"{name.lower()} of {time.time_ns()}" for name in names})


def newer_image(cluster: RealCluster) -> None:
    """Each host gets another image of the same name, as from `inv build --fresh`."""
    name = image_name(cluster.settings)
    for engine in cluster.engines():
        recipe = f"FROM {name}\nLABEL newer={time.time_ns()}\n"
        engine("build", "-q", "-t", name, "-", stdin=recipe, timeout_s=600.0)


def one_more(cluster: RealCluster) -> None:
    """The new node's host has no image yet."""
    cluster.change(STANDBY_2_NODE="node-3")
    cluster.inv("build")


@contextmanager
def from_own_image(made: C) -> Iterator[C]:
    """It runs, with a client, from an image that its env file alone names."""
    image = image_name(made.settings)
    docker("tag", IMAGE, image)
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()
        docker("rmi", "-f", image, check=False)


def own_user(cluster: RealCluster) -> None:
    """Its clients log in as a role of their own, as applications do: the superuser's password may
    change. It may do what they do."""
    password = "an application's"
    cluster.inv("user.create", USER, "--password-file", "-", stdin=password)
    cluster.client.psql(f"ALTER ROLE {USER} SUPERUSER")
    cluster.client.knows(USER, password)
    cluster.client.user = USER


# In this order: it begins with two nodes, and ends with two and a witness.
# An argument of the command that writes a running node's files.
WRITES = "SCRIPT reload"
KINDS = (
    Kind("a witness for two nodes", lambda c: c.change(WITNESS_NODE="node-2")),
    Kind("work_mem", lambda c: c.set_server(work_mem="9MB"), WRITES),
    Kind(
        "more connections and shared_buffers",
        lambda c: c.set_server(max_connections="160", shared_buffers="200MB"),
    ),
    Kind(
        "fewer connections and shared_buffers",
        lambda c: c.set_server(max_connections="120", shared_buffers="160MB"),
    ),
    Kind(
        "another library",
        lambda c: c.set_server(shared_preload_libraries="pg_stat_statements,auto_explain"),
    ),
    Kind("the cluster's own passwords", new_passwords, "pgha-node door"),
    Kind("a newer image", newer_image),
    Kind("a third data node", one_more),
    Kind("a data node less", lambda c: c.change(STANDBY_2_NODE=""), WRITES),
)
