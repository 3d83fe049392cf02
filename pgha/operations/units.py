"""Implements `units`: a systemd unit for each node's container, to start it at boot.

Docker itself starts nothing (`--restart no`). The units are read before and after the change. A
correct unit is left alone, and no container is stopped or started.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from pgha.commands import docker
from pgha.commands.base import SYNC_ETC, Command, Secret, write_file
from pgha.commands.docker_output import parse_ps
from pgha.hosts.host import Host
from pgha.hosts.reach import Reach
from pgha.hosts.root import NO_PASSWORD, RootAccess, find_root_access
from pgha.limits import DOCKER_S, SURVEY_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, Refused
from pgha.operations.execute import Listener, Outcome, World, execute, unobserved_state
from pgha.operations.plan import Plan, Run, Step, stages, unchecked_step
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.provision.container import CLUSTER_LABEL, Provision, unit_name
from pgha.provision.templating import render
from pgha.settings.topology import LOCAL_HOST, Node, Topology
from pgha.time_scale import scaled
from pgha.waiting import run_all_or_raise

DIRECTORY = "/etc/systemd/system"
UNIT_S = scaled(60.0)
_STALE = ("systemctl", "show", "--property=NeedDaemonReload", "--value")
_WANTS = ("systemctl", "show", "--property=WantedBy", "--value")
_WANTED_BY = {"multi-user.target", "docker.service"}
_RELOAD = Command(("systemctl", "daemon-reload"))


@dataclass(frozen=True)
class Unit:
    """The state of a systemd unit on its host.

    text: the unit file's content, or None if there is no file.
    enabled: all targets and services that should start the unit want it.
    active: systemd reports it as active.
    stale: systemd has not loaded the current file, because an earlier run was interrupted.
    exempt: needrestart is configured to leave it alone.
    """

    text: str | None = None
    enabled: bool = False
    active: bool = False
    stale: bool = False
    exempt: bool = False


@dataclass(frozen=True)
class HostUnits:
    """The systemd units and containers found on one host.

    host: the host's name.
    booted: whether it runs systemd.
    as_root: the prefix that runs a command as root; empty for root, None if there is no way.
    docker: the path of the docker program.
    containers: (name, whether it runs) for each of the cluster's containers.
    units: (name, state) for each unit.
    password: the password that `as_root` reads.
    """

    host: str
    booted: bool
    as_root: tuple[str, ...] | None
    docker: str
    containers: tuple[tuple[str, bool], ...]
    units: tuple[tuple[str, Unit], ...]
    password: Secret = NO_PASSWORD

    def unit(self, name: str) -> Unit:
        return dict(self.units).get(name, Unit())

    def runs(self, container: str) -> bool | None:
        """Tell whether the container runs; None if it does not exist."""
        return dict(self.containers).get(container)


def unit_text(node: Node, cluster: str, docker_path: str, stop_s: int) -> str:
    """Render the node's unit file from `templates/node.service.j2`."""
    return render(
        "node.service.j2",
        node=node.name,
        cluster=cluster,
        unit=unit_name(node),
        container=node.container,
        docker=docker_path,
        stop_s=stop_s,
        repositories=paths.REPOSITORY_MOUNTS,
        probe=_unit_argument(re.sub(r"(?m)^#.*\n", "", program("directory_state.sh")[2])),
        volume=_unit_argument(node.volumes.postgres_data or node.volumes.postgres_archive),
    )


def _unit_argument(text: str) -> str:
    """Quote an argument of a unit's command line (systemd.syntax(7), "Quoting")."""
    return json.dumps(text, ensure_ascii=False).replace("$", "$$").replace("%", "%%")


# --- planning ---


def plan_units(provision: Provision, seen: Sequence[HostUnits], *, remove: bool = False) -> Plan:
    """Plan to install or remove the units on each host; an empty plan if nothing is to do.

    Raises Refused, before anything is changed, if a host does not run systemd, if pgha cannot
    become root there, or if `init` has not created the containers.
    """
    cluster, steps, notes = provision.topology.cluster, list[Step](), list[str]()
    for facts in seen:
        for node in (n for n in provision.topology.nodes if n.host == facts.host):
            if remove:
                step = _remove_step(node, facts, cluster)
            else:
                step = _install_step(provision, node, facts)
                notes += _notes_about_units(node, facts)
            steps += [step] if step else []
    names = {step.node for step in steps}
    for facts in seen:
        if any(provision.topology.node(name).host == facts.host for name in names):
            _require_systemd_and_root(facts, remove)
    if not steps:
        there = "No systemd units are installed" if remove else "Every node has its systemd unit"
        return Plan(f"{there} ({cluster}): nothing to do.", notes=tuple(notes))
    title = (
        f"Remove the systemd units of {cluster}"
        if remove
        else f"Install the systemd units of {cluster}"
    )
    return Plan(title, stages(*steps), notes=tuple(notes))


def _require_systemd_and_root(facts: HostUnits, remove: bool) -> None:
    if not facts.booted and not remove:
        raise Refused(
            f"Cannot set up start at boot: {facts.host} does not use systemd.",
            details=("Configure the host's init system to `docker start` the containers at boot.",),
            next=inv("status"),
            unchanged=True,
        )
    if facts.as_root is not None:
        return
    command = inv("units", remove=remove)
    if facts.host == LOCAL_HOST:
        raise Refused(
            f"Only root can change systemd units. {DIRECTORY} was not changed.",
            next=Remedy('sudo env "PATH=$PATH" "PGHA_ENV=$PGHA_ENV" ', command),
        )
    raise Refused(
        f"Only root can change systemd units, and pgha is not root on {facts.host}.",
        details=("Set SUDO_PASSWORD, or use root as the host's SSH user.",),
        next=command,
        unchanged=True,
    )


def _install_step(provision: Provision, node: Node, facts: HostUnits) -> Step | None:
    if facts.runs(node.container) is None:
        raise Refused(
            f"Cannot install a systemd unit: {node.name} has no container on host {facts.host}.",
            next=inv("init"),
        )
    name = unit_name(node)
    cluster, stop_s = provision.topology.cluster, provision.settings.stop_timeout
    text = unit_text(node, cluster, facts.docker, stop_s)
    commands = list[Command]()
    unit = facts.unit(name)
    if not unit.exempt:
        # needrestart would stop the node after each update of the C library, on all hosts at once.
        rule = f"$nrconf{{override_rc}}->{{qr(^\\Q{name}\\E$)}} = 0;\n1;\n"
        commands.append(write_file(_needrestart_file(name), rule))
    if unit.text != text:
        commands.append(write_file(f"{DIRECTORY}/{name}", text))
    if unit.text != text or unit.stale:
        commands.append(_RELOAD)
    if not unit.enabled:
        commands.append(Command(("systemctl", "reenable", name)))
    # Start the unit only for a running container, so that it starts nothing an operator stopped.
    if facts.runs(node.container) and not unit.active:
        commands.append(Command(("systemctl", "start", name)))
    return _root_step(f"Install {name} on {facts.host}", node, commands, facts)


def _remove_step(node: Node, facts: HostUnits, cluster: str) -> Step | None:
    """Return the step that removes the node's unit without stopping its container, or None.

    The file is removed before the unit is stopped: a unit without a file has no ExecStop.
    """
    name = unit_name(node)
    unit = facts.unit(name)
    commands = list[Command]()
    # The cluster `a` with the node `b-c` has the same unit name as the cluster `a-b` with `c`.
    named = re.search(r"^Description=pgha node \S+ of (\S+)$", unit.text or "", re.MULTILINE)
    if named and named[1] != cluster:
        return None
    if facts.booted and unit.text is not None:
        commands.append(Command(("systemctl", "disable", name)))
        commands.append(Command(("rm", f"{DIRECTORY}/{name}")))
    if facts.booted and (unit.text is not None or unit.active):
        commands.append(_RELOAD)
    if unit.active:
        commands.append(Command(("systemctl", "stop", name)))
    if unit.exempt:
        commands.append(Command(("rm", _needrestart_file(name))))
    return _root_step(f"Remove {name} from {facts.host}", node, commands, facts)


def _needrestart_file(unit: str) -> str:
    return f"/etc/needrestart/conf.d/{unit}.conf"


def _root_step(
    title: str, node: Node, commands: Sequence[Command], facts: HostUnits
) -> Step | None:
    if not commands:
        return None
    run = Run(
        tuple(map(RootAccess(facts.as_root or (), facts.password).of, (*commands, SYNC_ETC))),
        UNIT_S,
    )
    return unchecked_step(title, node.name, run)


def _notes_about_units(node: Node, facts: HostUnits) -> tuple[str, ...]:
    if facts.runs(node.container) or facts.unit(unit_name(node)).active:
        return ()
    return (
        f"{node.name}'s container is not running, so systemd will manage it only from the next "
        "boot. To fix that now, run `inv start`, then `inv units`.",
    )


# --- inspecting and applying ---


def units(
    reach: Reach,
    provision: Provision,
    world: World,
    listener: Listener,
    *,
    remove: bool,
    dry_run: bool,
    hosts: Sequence[str] | None = None,
    password: Secret = NO_PASSWORD,
) -> Outcome:
    """Install or remove the units, and verify the result.

    hosts: the hosts to change; None for all.
    password: the sudo password.

    Raises Refused if nothing was changed, and Failed if a step fails or has no effect.
    """

    def planned() -> Plan:
        seen = inspect_units(reach, provision.topology, hosts, password)
        return plan_units(provision, seen, remove=remove)

    plan, state = planned(), unobserved_state(provision.topology)
    if dry_run or not plan.stages:
        return Outcome(plan, (), state, 0.0)
    outcome = execute(plan, state, world, listener)
    left = planned()
    if left.stages:
        raise Failed(
            f"These steps reported success but had no effect: {', '.join(left.titles)}.",
            next=inv("units", remove=remove, dry_run=True),
            details=tuple(f"Still needed: {c.shown}" for s in left.steps for c in s.commands()),
        )
    return outcome


def inspect_units(
    reach: Reach,
    topology: Topology,
    hosts: Sequence[str] | None = None,
    password: Secret = NO_PASSWORD,
) -> tuple[HostUnits, ...]:
    """Inspect the units on the given hosts, or on all.

    Raises the error of the first host that does not respond.
    """
    names = topology.hosts if hosts is None else hosts
    first = {n.host: reach.host(n.name) for n in reversed(topology.nodes)}
    jobs = {name: partial(_inspect_host, first[name], topology, name, password) for name in names}
    return tuple(run_all_or_raise(jobs, timeout_s=SURVEY_S + DOCKER_S).values())


def _inspect_host(host: Host, topology: Topology, name: str, password: Secret) -> HostUnits:
    def ask(*words: str) -> tuple[int, str]:
        answer = host.run(Command(words), timeout_s=UNIT_S, check=False)
        return answer.status, answer.stdout

    def holds(*words: str) -> bool:
        return ask(*words)[0] == 0

    result = host.run(docker.ps({CLUSTER_LABEL: topology.cluster}), timeout_s=DOCKER_S)
    # sd_booted(3): this directory exists if and only if systemd is the init system.
    booted = holds("test", "-d", "/run/systemd/system")
    root = find_root_access(host, password)
    found = list[tuple[str, Unit]]()
    for unit in (unit_name(n) for n in topology.nodes if n.host == name):
        status, text = ask("cat", f"{DIRECTORY}/{unit}")
        enabled = booted and holds("systemctl", "--quiet", "is-enabled", unit)
        enabled = enabled and set(ask(*_WANTS, unit)[1].split()) >= _WANTED_BY
        active = booted and holds("systemctl", "--quiet", "is-active", unit)
        stale = booted and ask(*_STALE, unit)[1].strip() == "yes"
        exempt = holds("test", "-s", _needrestart_file(unit))
        found.append((unit, Unit(text if status == 0 else None, enabled, active, stale, exempt)))
    return HostUnits(
        name,
        booted,
        root.words if root else None,
        ask("sh", "-c", "command -v docker")[1].strip() or "/usr/bin/docker",
        tuple((line.name, line.state == "running") for line in parse_ps(result.stdout)),
        tuple(found),
        root.password if root else NO_PASSWORD,
    )
