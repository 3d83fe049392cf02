"""Runs the commands on hosts that share no engine, and no files but the backup repository.

A loopback server cannot show that a command reads a file on the right machine. The commands for
whole hosts are in test_tutorial.py, test_new_host.py and test_reboot.py.
"""

import contextlib
import signal
from functools import partial

import pytest

from lab.layout import SHARED
from pgha.hosts.locking import lock_file_path
from pgha.images.inputs import image_name
from pgha.waiting import wait_until
from tests.client.engine import copy_image
from tests.completion import completes
from tests.integration import forked
from tests.integration.cli.test_routine_commands import *  # noqa: F403
from tests.integration.cli.tour import BACKUP_KEY, Project, webhook
from tests.integration.image import SOURCE
from tests.integration.maintenance.test_upgrade_one_node import (  # noqa: F401
    test_the_rows_survive_an_upgrade_and_the_way_back,
)
from tests.integration.maintenance.upgrades import version
from tests.integration.migration.test_ways_in import (  # noqa: F401
    test_a_trial_copy_is_replaced_by_a_move,
    test_a_trial_copy_is_replaced_by_standbys_that_take_over,
)
from tests.integration.real_cluster import LIMIT_S, ROOT, environment
from tests.lab.cluster import NODES, LabCluster, engine_of

REPOSITORY = f"{SHARED}/every-command"
FIRST_LISTING_HANGS = """#!/bin/sh
[ "$1 $2 $3" = "container ls --all" ] && mkdir /tmp/listed 2> /dev/null && sleep 10
exec /usr/bin/docker "$@"
"""


@contextlib.contextmanager
def on_lab(lab, name, folder, **settings):
    cluster = LabCluster(lab, name, folder, **settings)
    try:
        yield cluster
    finally:
        cluster.inv("destroy", "--data", "--yes")
        cluster.release()


@pytest.fixture(scope="module")
def project(fresh, tmp_path_factory):
    """A cluster whose first host needs sudo with a password; the others have the docker group."""
    lab, folder = fresh.lab, tmp_path_factory.mktemp("every")
    settings = {"PUBLISH": "eth0", "MONITOR_PUBLISH": "on", "MONITOR_PORT": "8008"}
    settings |= {"SUDO_PASSWORD": "of the lab"}
    settings |= {"BACKUP_REPO": REPOSITORY, "BACKUP_KEY": BACKUP_KEY}
    try:
        with (
            webhook() as (url, alerts),
            fresh.sudo_required(NODES[0], settings["SUDO_PASSWORD"]),
            on_lab(lab, "every", folder, NOTIFY_URL=url, **settings) as cluster,
        ):
            yield Project(cluster, alerts).with_shop()
    finally:
        fresh.wipe()
        lab.on(NODES[0], "rm", "-rf", REPOSITORY)


@pytest.fixture
def second(project, tmp_path):
    """Another cluster for the same hosts, which does not exist yet."""
    lab, password = project.cluster.lab, project.cluster.settings.sudo_password.reveal()
    with on_lab(lab, "second", tmp_path, SUDO_PASSWORD=password) as cluster:
        yield cluster


@pytest.fixture
def empty(second):
    return Project(second, [])


@pytest.fixture
def upgradable(second):
    for major in (18, 17):
        second.change(**version(major))
        # Building the image here and copying it is faster than building it on a host.
        here = environment({**SOURCE, **version(major)})
        assert forked.inv(("build", "-e", "default"), cwd=ROOT, limit_s=LIMIT_S, env=here).code == 0
        copy_image(image_name(second.settings), engine_of(second.lab, NODES[0]))
        second.inv("build")
    return second


def test_the_lock_of_a_colleague_who_needs_sudo_is_respected(project):
    on, file = partial(project.cluster.lab.on, NODES[0]), lock_file_path(project.cluster.name)
    on("useradd", "--groups", "sudo", "colleague")
    on("systemd-run", "--unit=colleague", "--uid=colleague", "flock", file, "sleep", "600")
    try:
        is_held = lambda: on("flock", "-n", file, "true", check=False).status  # noqa: E731
        wait_until(is_held, timeout_s=30, what="the colleague has the lock")
        assert "is locked by" in project.cluster.inv("stop", "--yes", check=6).stderr
    finally:
        on("systemctl", "stop", "colleague")
        on("userdel", "colleague")


def test_recovery_asks_again_if_docker_is_slow_on_the_host_of_a_stopped_node(project):
    cluster = project.cluster.reset_to_healthy()
    on, wrapper = partial(cluster.lab.on, "node-1"), "/usr/local/bin/docker"

    def is_heard():
        return any("node-1" in each["agent"]["hears"] for each in cluster.status()["nodes"])

    cluster.kill("node-1")
    wait_until(lambda: not is_heard(), timeout_s=60, what="node-1's heartbeats are missed")
    on("install", "/dev/stdin", wrapper, stdin=FIRST_LISTING_HANGS)
    try:
        project.sh("pgha recovery --node node-1")
        on("test", "-d", "/tmp/listed")
    finally:
        on("rm", "-rf", wrapper, "/tmp/listed")
    cluster.wait_for_verdict("healthy")


@completes("reboot --cancel")
def test_an_interrupted_reboot_can_be_cancelled_before_any_host_reboots(project):
    cluster = project.cluster.reset_to_healthy()
    project.sh("pgha units")

    def is_pending():
        return "rebooting" in {problem["code"] for problem in cluster.status()["problems"]}

    cluster.interrupt_with_signal("reboot", "--yes", at="pgha-node halt", by=signal.SIGKILL)
    assert is_pending()
    project.sh("pgha reboot --cancel")
    assert not is_pending()
