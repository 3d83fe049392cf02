"""Tests replacing a permanently lost host with an empty machine of the same name."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from pgha.images.inputs import image_name
from pgha.waiting import wait_until
from tests.completion import completes
from tests.extent import extent, first_line
from tests.lab.hosts import SOON_S, Hosts

NEW = "node-1"
# Whether the new host lacks only the image's name, so that `build` need not send the image. With
# `--all`, test_images.py tests the transfer by a registry.
KEEPS_LAYERS = extent(False, True, False)


@pytest.fixture
def hosts(fresh: Hosts) -> Iterator[Hosts]:
    try:
        yield fresh
    finally:
        fresh.wipe()


@first_line
@completes("init build replace units --remove")
def test_empty_host_with_the_same_name_replaces_a_lost_one(hosts: Hosts) -> None:
    inv, image = hosts.cluster.inv, image_name(hosts.cluster.settings)
    inv("init")
    hosts.sql("node-0", "CREATE TABLE kept AS SELECT 1 AS n")
    hosts.wipe_host(next(node for node in hosts.nodes if node.host == NEW))
    if KEEPS_LAYERS:
        hosts.docker(NEW, "tag", image, "pgha/layers")
    hosts.docker(NEW, "rmi", "-f", image)
    replace = ("recovery", "--node", NEW, "--force")
    assert "inv build" in inv(*replace, check=3).stderr
    inv("build")
    listed = ("node", "ls", "--format", "{{.Status}}")
    wait_until(
        lambda: "Down" in hosts.docker("node-0", *listed).split(),
        timeout_s=SOON_S,
        what="the Swarm knows that the old machine is gone",
    )
    inv("replace", NEW, NEW)
    assert hosts.docker("node-0", *listed).split() == ["Ready"] * 3
    wait_until(
        lambda: hosts.cluster.status()["verdict"] == "healthy", timeout_s=SOON_S, what="all is well"
    )
    inv("units")
    inv("failover", "--to", NEW)
    assert hosts.sql(NEW, "SELECT n FROM kept") == "1"
    unit = f"/etc/systemd/system/pgha-{hosts.cluster.container(NEW)}.service"
    assert hosts.cluster.text_of(NEW, unit)
    inv("units", "--remove")
    assert hosts.cluster.text_of(NEW, unit) is None
