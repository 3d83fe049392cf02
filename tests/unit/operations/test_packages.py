"""What `setup` installs, and on which hosts it refuses."""

from __future__ import annotations

import subprocess
from dataclasses import replace

import pytest

from pgha.checks.system import System
from pgha.commands.base import Secret
from pgha.commands.docker_output import EngineInfo
from pgha.hosts.root import RootAccess
from pgha.messages.errors import Refused
from pgha.operations.packages import HostRequirements, missing_packages, plan_installation
from pgha.settings.load import parse
from pgha.settings.topology import topology

NODES = topology(parse("", source="-", environ={"MODE": "ha"}))
ENGINE = EngineInfo("", "26.1.5", "", "x86_64", 1, 1, "", "")
BARE = System("node-0", "debian", "13", user="ops", booted=True, root=RootAccess(("sudo", "-n")))
READY = replace(BARE, programs=frozenset(("docker", "dockerd", "sudo")), engine=ENGINE)
ALL = HostRequirements("node-0", units=frozenset(NODES.hosts))


@pytest.mark.parametrize(
    ("system", "wanted"),
    [
        (BARE, "docker.io docker-cli ca-certificates docker-compose mmdebstrap"),
        (replace(BARE, version="12"), "docker.io ca-certificates mmdebstrap"),
        (
            replace(BARE, id="ubuntu", version="24.04", apparmor=True),
            "docker.io ca-certificates docker-compose-v2 apparmor mmdebstrap",
        ),
        (READY, "mmdebstrap"),
        (replace(READY, host="node-1"), ""),
        (
            replace(READY, host="node-1", unfinished=frozenset(("docker.io",))),
            "docker.io docker-cli ca-certificates docker-compose",
        ),
    ],
)
def test_setup_installs_the_packages_that_a_host_is_missing(system: System, wanted: str) -> None:
    assert " ".join(missing_packages(system, NODES, ALL)) == wanted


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
def test_setup_refuses_a_host_that_it_cannot_prepare(system: System, why: str) -> None:
    with pytest.raises(Refused, match=why):
        plan_installation((system,), NODES, ALL)


def test_an_unsupported_distribution_is_accepted_if_it_has_docker() -> None:
    fedora = replace(READY, id="fedora")
    assert plan_installation((fedora,), NODES, replace(ALL, base_here=True)).stages == ()


def test_a_stopped_docker_engine_is_started_without_confirmation() -> None:
    plan = plan_installation((replace(READY, engine=None),), NODES, HostRequirements())
    assert (plan.titles, plan.loses) == (("Start Docker on node-0",), "")


@pytest.mark.parametrize(
    ("system", "advice"),
    [
        (READY, "apt-get install docker-compose"),
        (replace(READY, id="ubuntu"), "apt-get install docker-compose-v2"),
        (replace(READY, docker_ce=True), "apt-get install docker-compose-plugin"),
        (replace(BARE, version="12"), "/compose/install/linux/"),
        (replace(READY, id="fedora", root=None), "/compose/install/linux/"),
    ],
)
def test_setup_says_how_to_get_compose_if_it_does_not_install_it(system, advice) -> None:
    plan = plan_installation((system,), NODES, HostRequirements())
    (note,) = plan.notes
    assert note.startswith("Docker Compose is missing on node-0.")
    assert note.endswith(advice)
    assert "compose" not in plan.loses


@pytest.mark.parametrize("system", [BARE, replace(READY, compose=True)])
def test_there_is_no_advice_for_a_host_that_has_or_gets_compose(system) -> None:
    assert plan_installation((system,), NODES, HostRequirements()).notes == ()


def test_a_mirror_without_compose_does_not_fail_the_installation(tmp_path) -> None:
    (apt := tmp_path / "apt-get").write_text(
        '#!/bin/sh\necho "$*"; case "$*" in *compose*) exit 100; esac'
    )
    apt.chmod(0o755)
    plan = plan_installation((replace(BARE, root=RootAccess()),), NODES, HostRequirements())
    environ = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    said = [subprocess.check_output(c.words, env=environ) for c in next(plan.steps).commands()]
    assert [each.split()[-1] for each in said[-2:]] == [b"ca-certificates", b"docker-compose"]


def test_the_sudo_password_is_not_on_any_command_line() -> None:
    plan = plan_installation(
        (replace(BARE, root=RootAccess(("sudo", "-S"), Secret("s3cret"))),), NODES, ALL
    )
    for command in (each for step in plan.steps for each in step.commands()):
        assert "s3cret" not in command.shown
        assert command.stdin_bytes == b"s3cret\n"
