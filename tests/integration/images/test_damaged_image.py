"""Tests the check of a new image, with the damage that power failures have left in real layers."""

import uuid
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from pgha.commands.base import Secret
from pgha.hosts.credentials import Credentials
from pgha.hosts.ssh.connect import host_of
from pgha.images.durability import sync_or_discard_on_host
from pgha.settings.destination import Destination
from tests.client.engine import docker
from tests.extent import first_line
from tests.integration.hosts import accounts, loopback
from tests.integration.image import IMAGE, PREFIX

pytestmark = first_line

# The long form of the name, which `docker image ls` does not match.
NAME = f"docker.io/library/{PREFIX}-damaged:new"


@pytest.fixture
def host(accounts_server):
    way = Destination(loopback.ALIAS, user=accounts.SUDO_WITH_PASSWORD)
    machine = replace(accounts_server.machine(), destination=way)
    credentials = Credentials(sudo=Secret(accounts.SUDO_PASSWORD))
    with closing(host_of(machine, credentials=credentials)) as made:
        yield made


@pytest.fixture
def layer():
    """The directory of a new image's top layer, which no other image shares."""
    change = f"touch /etc/passwd /etc/group && echo {uuid.uuid4()} > /usr/bin/program"
    docker("build", "--tag", NAME, "-", stdin=f"FROM {IMAGE}\nRUN {change}")
    yield Path(docker("inspect", "-f", "{{.GraphDriver.Data.UpperDir}}", NAME).strip()).parent
    docker("rmi", "--force", NAME, check=False)


@pytest.mark.parametrize(
    "emptied",
    ["", "diff/usr/bin/program", "diff/etc/passwd", "diff/etc/group", "link lower"],
    ids=["intact", "a program", "the users", "the groups", "Docker's links"],
)
def test_an_image_is_removed_only_if_it_is_damaged(host, layer, emptied):
    for file in emptied.split():
        (layer / file).write_bytes(b"")
    assert sync_or_discard_on_host(host, PREFIX, NAME) == bool(emptied)
    assert bool(docker("images", "--quiet", NAME.rpartition("/")[2])) != bool(emptied)
    assert not sync_or_discard_on_host(host, PREFIX, NAME)
