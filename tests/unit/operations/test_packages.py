"""What `setup` installs, and on which hosts it refuses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.checks.system import System
from pgha.commands.base import Secret
from pgha.commands.docker_answers import EngineInfo
from pgha.errors import Refused
from pgha.hosts.root import Root
from pgha.operations.packages import Needs, installation, packages
from pgha.settings.load import parse
from pgha.settings.topology import topology

NODES = topology(parse("", source="-", environ={"MODE": "ha"}))
ENGINE = EngineInfo("", "26.1.5", "", "x86_64", 1, 1, "", "")
BARE = System("node-0", "debian", "13", user="ops", booted=True, root=Root(("sudo", "-n")))
READY = replace(BARE, programs=frozenset(("docker", "dockerd", "sudo")), engine=ENGINE)
ALL = Needs("node-0", units=frozenset(NODES.hosts))


@pytest.mark.parametrize(
    ("system", "wanted"),
    [
        (BARE, "docker.io docker-cli ca-certificates mmdebstrap"),
        (replace(BARE, version="12"), "docker.io ca-certificates mmdebstrap"),
        (
            replace(BARE, id="ubuntu", version="24.04", apparmor=True),
            "docker.io ca-certificates apparmor mmdebstrap",
        ),
        (READY, "mmdebstrap"),
        (replace(READY, host="node-1"), ""),
        (
            replace(READY, host="node-1", unfinished=frozenset(("docker.io",))),
            "docker.io docker-cli ca-certificates",
        ),
    ],
)
def test_a_host_gets_what_it_lacks(system: System, wanted: str) -> None:
    assert " ".join(packages(system, NODES, ALL)) == wanted


@pytest.mark.parametrize(
    ("system", "why"),
    [
        (replace(BARE, id="fedora", title="Fedora 42"), "runs Fedora 42"),
        (replace(READY, id="fedora"), "BASE_IMAGE"),
        (replace(BARE, root=None), "sudo is missing"),
        (replace(READY, host="node-1", root=None), "systemd unit"),
        (replace(BARE, apt_holder="unattended-upgr (7)"), "holds apt's lock"),
    ],
)
def test_an_unfit_host_is_refused(system: System, why: str) -> None:
    with pytest.raises(Refused, match=why):
        installation((system,), NODES, ALL)


def test_another_distribution_with_docker_will_do() -> None:
    fedora = replace(READY, id="fedora")
    assert installation((fedora,), NODES, replace(ALL, base_here=True)).stages == ()


def test_an_engine_that_is_only_stopped_is_started_without_a_question() -> None:
    plan = installation((replace(READY, engine=None),), NODES, Needs())
    assert (plan.titles, plan.loses) == (("Start Docker on node-0",), "")


def test_the_password_of_sudo_is_in_no_command_line() -> None:
    plan = installation((replace(BARE, root=Root(("sudo", "-S"), Secret("s3cret"))),), NODES, ALL)
    for command in (each for step in plan.steps for each in step.commands()):
        assert "s3cret" not in command.shown
        assert command.stdin_bytes == b"s3cret\n"
