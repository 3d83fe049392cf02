"""The systemd units on a real systemd machine: boots, crashes, and deliberately stopped nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.cluster.world import RealWorld
from pgha.commands.base import Command
from pgha.hosts.reach import NodeLocation, Reach
from pgha.hosts.ssh.connect import create_container_handle
from pgha.messages.errors import Refused, Unreachable
from pgha.operations.execute import Listener, Outcome
from pgha.operations.units import units
from pgha.provision.container import CLUSTER_LABEL, Provision, unit_name
from pgha.settings.load import parse
from pgha.settings.topology import topology
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.integration.provision.systemd_machine import BASE, UP_S, Machine

SETTINGS = parse("COMPOSE_PROJECT_NAME=site\nWITNESS_NODE=node-2", source="-", environ={})
TOPOLOGY = topology(SETTINGS)
NODES = [node.container for node in TOPOLOGY.nodes]
# Exits cleanly on SIGTERM, as a node's main process does.
PROGRAM = 'trap "exit 0" TERM; while :; do sleep 1 & wait $!; done'
SOON_S = 60.0
# Makes Docker fail to start, with endless retries, while /etc/no-engine exists.
FAILING = """
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStartPre=/bin/sh -c 'echo tried >> /run/tried; ! test -e /etc/no-engine'
"""
# COUNTED counts Docker's starts since the boot. GIVEN_UP is a `docker` client that reports the host
# as down in its Swarm until Docker's second start.
COUNTED = "[Service]\nExecStartPre=/bin/sh -c 'echo started >> /run/engines'\n"
GIVEN_UP = """#!/bin/sh
if [ "$(grep -c started /run/engines)" -lt 2 ]; then
    case "$*" in
    *ControlAvailable*) echo true; exit ;;
    "node inspect"*) echo down; exit ;;
    "container start"*) echo "network x not found" >&2; exit 1 ;;
    esac
fi
exec /usr/bin/docker.real "$@"
"""


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    made = Machine("units")
    try:
        made.boot()
        for name in NODES:
            label = f"{CLUSTER_LABEL}={TOPOLOGY.cluster}"
            words = ("--name", name, "--label", label, "--restart", "no", BASE, "sh", "-c", PROGRAM)
            made.run_here("docker", "create", "--init=true", *words)
        yield made
    finally:
        made.remove()


@pytest.fixture(autouse=True)
def _all_run(machine: Machine) -> None:
    machine.run_here("docker", "start", *NODES)
    install(machine)


def install(machine: Machine, *, remove: bool = False, dry_run: bool = False) -> Outcome:
    containers = {
        node.name: create_container_handle(machine, node.container) for node in TOPOLOGY.nodes
    }
    reach = Reach({name: NodeLocation(machine, "", each) for name, each in containers.items()})
    provision = Provision(SETTINGS, TOPOLOGY, BASE)
    world = RealWorld(reach, provision)
    return units(reach, provision, world, Listener(), remove=remove, dry_run=dry_run)


def running(machine: Machine) -> set[str]:
    return set(machine.run_here("docker", "ps", "--format", "{{.Names}}").split())


def started_at(machine: Machine, name: str) -> str:
    return machine.run_here("docker", "inspect", "-f", "{{.State.StartedAt}}", name)


def active(machine: Machine) -> list[str]:
    names = [unit_name(node) for node in TOPOLOGY.nodes]
    return machine.run_here("systemctl", "is-active", *names, check=False).split()


def wait_until_running(machine: Machine, *names: str) -> None:
    def look() -> bool:
        if running(machine) != set(names):
            raise Unreachable(f"{running(machine)} run")
        return True

    wait_until(look, timeout_s=SOON_S, what=f"{names} run", pause_s=0.5)


def wait_for_docker(machine: Machine) -> None:
    def back() -> bool:
        told = machine.run_here("docker", "version", "-f", "{{.Server.Version}}", check=False)
        return bool(told.strip())

    wait_until(back, timeout_s=UP_S, what="The engine is back", pause_s=0.5)


def wanted_by(machine: Machine, unit: str) -> set[str]:
    """Return the targets and services that start the unit."""
    told = machine.run_here("find", "/etc/systemd/system", "-name", unit, "-type", "l")
    return {Path(line).parent.name.removesuffix(".wants") for line in told.split()}


def downgrade_unit(machine: Machine, unit: str) -> None:
    """Rewrite a unit as older pgha versions did, when docker.service did not start it yet."""
    wanted = "s/^WantedBy=.*/WantedBy=multi-user.target/"
    machine.run_here("sed", "-i", wanted, f"/etc/systemd/system/{unit}")
    machine.run_here("systemctl", "--quiet", "reenable", unit)
    assert wanted_by(machine, unit) == {"multi-user.target"}


def test_units_are_enabled_and_active_and_a_second_or_dry_run_changes_nothing(
    machine: Machine,
) -> None:
    assert active(machine) == ["active"] * 3
    enabled = machine.run_here("systemctl", "is-enabled", *(unit_name(n) for n in TOPOLOGY.nodes))
    assert enabled.split() == ["enabled"] * 3
    before = [started_at(machine, name) for name in NODES]
    assert install(machine).done == ()
    assert install(machine, remove=True, dry_run=True).plan.stages
    assert active(machine) == ["active"] * 3
    assert [started_at(machine, name) for name in NODES] == before


def test_container_stopped_by_docker_stop_stays_down_but_one_that_dies_is_restarted(
    machine: Machine,
) -> None:
    machine.run_here("docker", "stop", "-t", "10", NODES[0])
    # A frozen process forces `docker stop` to kill it, which still counts as a deliberate stop.
    pid = machine.run_here("docker", "inspect", "-f", "{{.State.Pid}}", NODES[1]).strip()
    machine.signal("STOP", pid)
    machine.run_here("docker", "stop", "-t", "1", NODES[1])
    # Longer than the units wait before they restart a dead container.
    machine.run_here("sleep", "8")
    assert running(machine) == {NODES[2]}
    for name in NODES[:2]:
        machine.run_here("docker", "start", name)
    # Longer than the units take to notice that a container is running again.
    machine.run_here("sleep", "6")
    machine.run_here("docker", "kill", *NODES[:2])
    wait_until_running(machine, *NODES)


def test_all_nodes_start_after_docker_crashes_even_a_stopped_one(machine: Machine) -> None:
    machine.run_here("docker", "stop", "-t", "10", NODES[0])
    pid = machine.run_here("systemctl", "show", "--property=MainPID", "--value", "docker").strip()
    machine.signal("KILL", pid)
    machine.wait_until_up()
    wait_for_docker(machine)
    wait_until_running(machine, *NODES)


def test_nodes_stop_and_start_together_with_docker(
    machine: Machine,
) -> None:
    machine.run_here("systemctl", "stop", "docker.service", "docker.socket")
    assert active(machine) == ["inactive"] * 3
    machine.run_here("systemctl", "start", "docker.service")
    wait_until_running(machine, *NODES)


def test_stopping_a_unit_stops_its_container_cleanly(machine: Machine) -> None:
    machine.run_here("systemctl", "stop", unit_name(TOPOLOGY.nodes[0]))
    assert running(machine) == set(NODES[1:])
    assert machine.run_here("docker", "inspect", "-f", "{{.State.ExitCode}}", NODES[0]) == "0\n"


def test_a_boot_after_a_power_cut_starts_every_node(machine: Machine) -> None:
    machine.power_cut()
    wait_until_running(machine, *NODES)
    assert install(machine).done == ()


def test_nodes_start_once_docker_recovers_from_failing_at_boot(machine: Machine) -> None:
    drop_in = "/etc/systemd/system/docker.service.d/failing.conf"
    into = Command(("install", "-D", "-m", "0644", "/dev/stdin", drop_in), stdin=FAILING)

    def failed() -> bool:
        # A second attempt shows that the first has failed, along with the units that waited for it.
        return machine.run_here("cat", "/run/tried", check=False).count("tried") > 1

    machine.run_here("touch", "/etc/no-engine")
    machine.run(into, timeout_s=UP_S)
    try:
        # Not `reboot`, since without Docker the machine may not count as up for a long time.
        docker("stop", "-t", "60", machine.container)
        docker("start", machine.container)
        wait_until(failed, timeout_s=UP_S, what="The engine has failed at boot", pause_s=0.5)
        machine.run_here("rm", "/etc/no-engine")
        wait_for_docker(machine)
        wait_until_running(machine, *NODES)
    finally:
        machine.run_here("rm", "-f", "/etc/no-engine", drop_in)
        machine.run_here("systemctl", "daemon-reload")
        machine.wait_until_up()


def test_docker_is_restarted_at_boot_if_its_swarm_considers_it_down(machine: Machine) -> None:
    """The real cause is a rare race at boot; here a fake `docker` client reports that state."""
    drop_in = "/etc/systemd/system/docker.service.d/counted.conf"
    machine.run_here("mv", "/usr/bin/docker", "/usr/bin/docker.real")
    for path, mode, text in ((drop_in, "0644", COUNTED), ("/usr/bin/docker", "0755", GIVEN_UP)):
        into = Command(("install", "-D", "-m", mode, "/dev/stdin", path), stdin=text)
        machine.run(into, timeout_s=UP_S)
    try:
        machine.power_cut()
        wait_until(
            lambda: running(machine) == set(NODES),
            timeout_s=180.0,
            what=f"{NODES} run again",
            pause_s=1,
        )
        assert machine.run_here("cat", "/run/engines").split() == ["started"] * 2
    finally:
        machine.run_here("mv", "/usr/bin/docker.real", "/usr/bin/docker")
        machine.run_here("rm", "-f", drop_in)
        machine.run_here("systemctl", "daemon-reload")


def test_edited_disabled_or_outdated_units_are_restored(machine: Machine) -> None:
    name = unit_name(TOPOLOGY.nodes[0])
    machine.run_here("sh", "-c", f"echo '# mine' >> /etc/systemd/system/{name}")
    machine.run_here("systemctl", "disable", "-q", unit_name(TOPOLOGY.nodes[1]))
    outdated = unit_name(TOPOLOGY.nodes[2])
    downgrade_unit(machine, outdated)
    assert len(install(machine).done) == 3
    assert wanted_by(machine, outdated) == {"multi-user.target", "docker.service"}
    assert install(machine).done == ()


def test_a_machine_without_systemd_is_refused(machine: Machine) -> None:
    # Pretend that another init system booted the machine: see sd_booted(3).
    machine.run_here("mv", "/run/systemd/system", "/run/systemd/away")
    try:
        machine.run_here("rm", f"/etc/systemd/system/{unit_name(TOPOLOGY.nodes[0])}")
        with pytest.raises(Refused, match="does not use systemd"):
            install(machine)
    finally:
        machine.run_here("mv", "/run/systemd/away", "/run/systemd/system")


def test_containers_keep_running_after_unit_removal_but_do_not_start_at_boot(
    machine: Machine,
) -> None:
    before = [started_at(machine, name) for name in NODES]
    outdated = unit_name(TOPOLOGY.nodes[0])
    downgrade_unit(machine, outdated)
    install(machine, remove=True)
    assert wanted_by(machine, outdated) == set()
    assert [started_at(machine, name) for name in NODES] == before
    assert running(machine) == set(NODES)
    assert install(machine, remove=True).done == ()
    machine.reboot()
    assert running(machine) == set()
