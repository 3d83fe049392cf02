"""`update` on several hosts, with real applications and a real, signed apt repository."""

import re
import shlex
import signal
from itertools import pairwise

import pytest

from pgha.images.inputs import (
    BASE_LABEL,
    BUILD_LABEL,
    base_name,
    build_inputs,
    image_name,
    node_files,
)
from tests.client.engine import copy_image
from tests.completion import completes
from tests.integration.image import IMAGE
from tests.integration.images import candidates
from tests.integration.images.candidates import image_id, offer, running_images
from tests.lab.apt_repository import HOST_PACKAGE, Repository
from tests.lab.cluster import NODES
from tests.lab.drill_applications import WRITERS, Applications
from tests.lab.reboots import recording_reboots


@pytest.fixture(scope="module")
def repository(production):
    with Repository(production).served() as served:
        yield served


@pytest.fixture(scope="module")
def shop(production, repository):
    """Yield the cluster as if its image had been built just before the repository's update."""
    cluster, first, base = (
        production.reset_to_healthy(),
        production.engine("node-0"),
        base_name(production.settings),
    )
    sources = {"APT_SOURCE": repository.line(), "APT_SOURCE_KEY": str(repository.key)}
    settings = cluster.change(BASE_IMAGE=base, UPDATE_CHECK="on", **sources)
    copy_image(base, first)
    key, digest = repository.key.read_bytes().hex(), build_inputs(settings, node_files()).digest
    lines = (
        f"RUN python3 -c \"open('/key.gpg', 'wb').write(bytes.fromhex('{key}'))\"",
        f"RUN echo '{repository.line('/key.gpg')}' > /etc/apt/sources.list.d/pgha.list",
        f"LABEL {BUILD_LABEL}={digest} {BASE_LABEL}={image_id(first, base)}",
    )
    offer(first, image_name(settings), *lines, base=IMAGE)
    cluster.inv("build")
    cluster.inv("apply", "--yes")
    with Applications(cluster).running() as cluster.applications:
        yield cluster
    cluster.change(BASE_IMAGE="", UPDATE_CHECK="off", APT_SOURCE="", APT_SOURCE_KEY="")
    cluster.inv("apply", "--yes")


def update(shop, *words, check=0, **environ):
    words = ("update", "--for", "5s", *words)
    words += () if "--check" in words else ("--check", shop.applications.check)
    done = shop.inv(*words, check=check, environ=environ)
    print(done.stdout, done.stderr)
    return done


def node_images(shop):
    found = running_images(shop)
    return {found[name] for name in found if name.startswith("node-")}


def findings(shop, check):
    found = shop.inv("doctor", "--json", check=None).json["findings"]
    return [each for each in found if each["check"] == check]


@completes("update")
def test_a_package_update_interrupts_writes_once(shop):
    (pending,), before = findings(shop, "updates"), node_images(shop)
    assert re.search(r"pgbackrest \S+\+test1", pending["message"])
    assert pending["remedy"].startswith("inv update -e ")
    term = shop.wait_until_healthy().term
    with shop.client.writing(door=False) as writer:
        found = update(shop, "--json").json
    assert shop.wait_until_healthy().term == term + 1
    assert any(p["name"] == "pgbackrest" and p["new"].endswith("+test1") for p in found["packages"])
    assert not shop.client.lost(writer.written)
    pauses = sorted(b - a for a, b in pairwise(writer.written.acknowledged_at))
    print("The longest pauses between two writes:", pauses[-5:])
    # A session's errors come in one series for each interruption.
    rows = sorted(writer.written.acknowledged)
    assert sum(b - a > 1 for a, b in pairwise(rows)) <= 1
    assert len(node_images(shop) - before) == len(node_images(shop)) == 1
    shop.applications.wait_for_work(*WRITERS)
    assert "The image is up to date" in update(shop).stderr


@completes("update --hosts")
def test_the_hosts_are_updated_in_turn_and_only_one_that_asks_is_rebooted(shop, repository):
    source = "/etc/apt/sources.list.d/test.list"
    line = repository.line(f"{repository.on_hosts}/key.gpg")
    for host in NODES:
        shop.lab.on(host, "dpkg", "--install", f"{repository.on_hosts}/installed.deb")
        shop.lab.on(host, "sh", "-c", f'echo "$0" > {source}', line)
    other = ("run", "-d", "--name=blog", "--entrypoint=sleep", IMAGE, "inf")
    shop.engine("node-1")(*other)
    try:
        found = findings(shop, "host-updates")
        assert sorted(f["where"] for f in found if HOST_PACKAGE in f["message"]) == [*NODES]
        assert "interrupts blog" in " ".join(update(shop, "--hosts", check=3).stderr.split())
        with recording_reboots(shop.lab) as booted, shop.client.writing(door=False) as writer:
            shop.interrupt_with_signal(
                "update", "--hosts", "--yes", at="pgha-host_upgrade", by=signal.SIGKILL
            )
            assert "inv update --hosts" in shop.inv("status", check=None).stdout
            result = update(shop, "--hosts", "--yes", "--json").json
        assert sorted(result["hosts"]) == [*NODES]
        assert f"Updated hosts: {', '.join(result['hosts'])}." in result["notes"]
        assert booted == ["node-2"]
        assert not shop.client.lost(writer.written)
        shop.wait_for_verdict("healthy")
        assert {each["level"] for each in findings(shop, "host-updates")} == {"fine"}
    finally:
        shop.engine("node-1")("rm", "-f", "blog")
        for host in NODES:
            shop.lab.on(host, "rm", "-f", source)


@pytest.mark.parametrize("fault", ["CANNOT_READ_DATA", "CRASHES_IN_REPLAY", "BREAKS_SEARCH"])
def test_it_goes_back_with_every_acknowledged_row(shop, fault):
    before, client = node_images(shop), shop.client
    search = ("exec", client.name, "psql", client.conninfo(door=False), "-c", candidates.SEARCH)
    check = f"{shop.applications.check} && {shlex.join(client.docker.words(*search))}"
    offer(shop.engine("node-0"), image_name(shop.settings), getattr(candidates, fault))
    with client.writing(door=False) as writer:
        done = update(shop, "--check", check, check=1, UPDATE_CHECK="off")
    assert "went back to the old image" in done.stderr
    assert not client.lost(writer.written)
    assert node_images(shop) == before
    shop.wait_for_verdict("healthy")
    shop.applications.wait_for_work(*WRITERS)


@completes("update --back")
def test_the_update_is_undone_and_no_build_brings_its_packages_back(shop):
    updated = node_images(shop)
    # The latest update has gone back automatically, so this concerns the one before it.
    asked = " ".join(shop.inv("update", "--back", check=3).stderr.split())
    assert "this undoes the one before" in asked
    assert node_images(shop) == updated
    shop.inv("update", "--back", "--yes")
    assert node_images(shop).isdisjoint(updated)
    assert "was rejected on" in shop.inv("build", "--fresh", check=1).stderr
    assert "image" not in {each["code"] for each in shop.status()["problems"]}
