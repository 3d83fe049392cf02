"""The systemd units: their text, and the commands that install or remove them."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from pgha.cluster.world import RealWorld
from pgha.commands.base import Command, write_file
from pgha.hosts.host import Result
from pgha.hosts.local import LocalHost
from pgha.hosts.processes import OnLine
from pgha.hosts.reach import Reach
from pgha.messages.errors import CommandFailed, Failed, Refused
from pgha.operations.execute import Listener, Outcome
from pgha.operations.plan import Plan
from pgha.operations.units import HostUnits, Unit, plan_units, unit_text, units
from pgha.provision.container import Provision, unit_name
from pgha.settings.load import parse
from pgha.settings.topology import LOCAL_HOST, topology
from pgha.waiting import Deadline

SETTINGS = parse("WITNESS_NODE=node-2", source="test.env", environ={})
TOPOLOGY = topology(SETTINGS)
PROVISION = Provision(SETTINGS, TOPOLOGY, "image")
NODE = TOPOLOGY.node("node-1")
WRITE = shlex.join(write_file("", "").words[:-1])
SYNC = "sync -f /etc"
NAME = "pgha-postgres-cluster-node-1.service"

EXPECTED = Path(__file__).with_name("expected.service").read_text()


def text(name: str = "node-1") -> str:
    node = TOPOLOGY.node(name)
    return unit_text(node, TOPOLOGY.cluster, "/usr/bin/docker", SETTINGS.stop_timeout)


def installed(name: str, **changed: object) -> Unit:
    unit = Unit(text(name), enabled=True, active=True, exempt=True)
    return replace(unit, **changed)  # type: ignore[arg-type]


def host(**units: Unit) -> HostUnits:
    """Return a systemd host on which pgha is root and every container runs.

    units: the units that are not correctly installed, such as `node_1=Unit()`.
    """
    return HostUnits(
        LOCAL_HOST,
        booted=True,
        as_root=(),
        docker="/usr/bin/docker",
        containers=tuple((n.container, True) for n in TOPOLOGY.nodes),
        units=tuple(
            (unit_name(n), units.get(n.name.replace("-", "_"), installed(n.name)))
            for n in TOPOLOGY.nodes
        ),
    )


def stopped(facts: HostUnits, name: str) -> HostUnits:
    container = TOPOLOGY.node(name).container
    return replace(facts, containers=tuple((n, r and n != container) for n, r in facts.containers))


def units_plan(facts: HostUnits, *, remove: bool = False) -> Plan:
    return plan_units(PROVISION, (facts,), remove=remove)


def commands(facts: HostUnits, *, remove: bool = False) -> list[str]:
    steps = units_plan(facts, remove=remove).steps
    return [command.shown for step in steps for command in step.commands()]


class FakeHost(LocalHost):
    """A fake host whose units are installed correctly, except for their WantedBy.

    wanted_by: the WantedBy that systemd reports, whatever commands are run.
    fails: the unit that cannot be enabled.
    """

    def __init__(self, wanted_by: str, fails: str = "") -> None:
        super().__init__()
        self._fails = fails
        line = dict.fromkeys(("id", "image", "ports", "networks", "cluster", "node"), "")
        lines = ({**line, "name": n.container, "state": "running"} for n in TOPOLOGY.nodes)
        self._answers: dict[tuple[str, ...], str] = {
            ("docker", "container", "ls"): "\n".join(map(json.dumps, lines)),
            ("id", "-u"): "0\n",
            ("systemctl", "show", "--property=WantedBy"): f"{wanted_by}\n",
        }
        for node in TOPOLOGY.nodes:
            self._answers["cat", f"/etc/systemd/system/{unit_name(node)}"] = text(node.name)

    def answer(self, command: Command, deadline: Deadline, on_line: OnLine | None = None) -> Result:
        said = (a for w, a in self._answers.items() if command.words[: len(w)] == w)
        fails = "reenable" in command.words and self._fails in command.words
        return Result(int(fails), next(said, ""), "", 0.0)


def install(box: FakeHost, *, dry_run: bool = False) -> Outcome:
    reach = cast(Reach, SimpleNamespace(host=lambda node: box))
    world = RealWorld(reach, PROVISION)
    return units(reach, PROVISION, world, Listener(), remove=False, dry_run=dry_run)


def commands_for_wanted_by(wanted_by: str) -> list[str]:
    """Return the commands that `units` would run on a host whose units have this WantedBy."""
    steps = install(FakeHost(wanted_by), dry_run=True).plan.steps
    return [command.shown for step in steps for command in step.commands()]


def test_the_unit_file_has_the_expected_text() -> None:
    assert text() == EXPECTED


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_analyze_accepts_the_unit_file(tmp_path: Path) -> None:
    # `systemd-analyze verify` checks that the programs exist.
    (tmp_path / NAME).write_text(text().replace("/usr/bin/docker", "/bin/true"))
    (tmp_path / "docker.service").write_text("[Service]\nExecStart=/bin/true\n")
    done = subprocess.run(
        ("systemd-analyze", "verify", str(tmp_path / NAME)), capture_output=True, text=True
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_a_missing_unit_is_written_enabled_and_started() -> None:
    assert commands(host(node_1=Unit())) == [
        f"{WRITE} /etc/needrestart/conf.d/{NAME}.conf < stdin",
        f"{WRITE} /etc/systemd/system/{NAME} < stdin",
        "systemctl daemon-reload",
        f"systemctl reenable {NAME}",
        f"systemctl start {NAME}",
        SYNC,
    ]


def test_nothing_is_done_if_all_units_are_installed() -> None:
    plan = units_plan(host())
    assert plan.stages == ()
    assert "nothing to do" in plan.title


def test_a_changed_unit_file_is_replaced_without_restarting_the_unit() -> None:
    assert commands(host(node_1=installed("node-1", text="# mine\n"))) == [
        f"{WRITE} /etc/systemd/system/{NAME} < stdin",
        "systemctl daemon-reload",
        SYNC,
    ]


def test_an_installation_interrupted_before_daemon_reload_is_finished() -> None:
    assert commands(host(node_1=installed("node-1", stale=True))) == [
        "systemctl daemon-reload",
        SYNC,
    ]


def test_a_unit_missing_one_of_its_wanted_by_links_is_enabled_again() -> None:
    anew = [c for n in TOPOLOGY.nodes for c in (f"systemctl reenable {unit_name(n)}", SYNC)]
    assert (
        commands_for_wanted_by("multi-user.target")
        == commands_for_wanted_by("docker.service")
        == anew
    )
    assert commands_for_wanted_by("docker.service multi-user.target") == []


def test_the_unit_of_a_stopped_container_is_not_started() -> None:
    facts = stopped(host(node_1=Unit()), "node-1")
    assert not any("systemctl start" in command for command in commands(facts))
    assert "node-1's container is not running" in units_plan(facts).notes[0]


def test_removal_deletes_the_unit_file_before_stopping_so_the_container_survives() -> None:
    only = host(node_0=Unit(), node_2=Unit())
    assert commands(only, remove=True) == [
        f"systemctl disable {NAME}",
        f"rm /etc/systemd/system/{NAME}",
        "systemctl daemon-reload",
        f"systemctl stop {NAME}",
        f"rm /etc/needrestart/conf.d/{NAME}.conf",
        SYNC,
    ]
    # A unit from an older version may be enabled for only one of its two targets.
    half = host(node_0=Unit(), node_1=installed("node-1", enabled=False), node_2=Unit())
    assert commands(half, remove=True) == commands(only, remove=True)
    # After an interruption before the reload, systemd would still run ExecStop.
    cut_off = host(node_0=Unit(), node_1=Unit(active=True), node_2=Unit())
    assert commands(cut_off, remove=True) == [
        "systemctl daemon-reload",
        f"systemctl stop {NAME}",
        SYNC,
    ]


def test_removing_missing_units_does_nothing() -> None:
    gone = host(node_0=Unit(), node_1=Unit(), node_2=Unit())
    assert units_plan(gone, remove=True).stages == ()


def test_a_host_without_systemd_is_refused() -> None:
    facts = replace(host(node_1=Unit()), booted=False)
    with pytest.raises(Refused, match="does not use systemd"):
        units_plan(facts)


def test_changing_units_without_root_suggests_sudo_but_checking_needs_no_root() -> None:
    facts = replace(host(node_1=Unit()), as_root=None)
    with pytest.raises(Refused) as refused:
        units_plan(facts)
    assert refused.value.next == 'sudo env "PATH=$PATH" "PGHA_ENV=$PGHA_ENV" inv units'
    assert units_plan(replace(host(), as_root=None)).stages == ()


def test_passwordless_sudo_is_used_if_available() -> None:
    facts = replace(host(node_1=Unit()), as_root=("sudo", "-n"))
    assert all(command.startswith("sudo -n ") for command in commands(facts))


def test_installing_units_before_init_is_refused() -> None:
    with pytest.raises(Refused) as refused:
        units_plan(replace(host(node_1=Unit()), containers=()))
    assert refused.value.next == "inv init"


def test_a_failed_unit_installation_stops_and_lists_the_completed_steps() -> None:
    with pytest.raises(CommandFailed, match="exited with code 1") as failure:
        install(FakeHost("docker.service", fails=NAME))
    done = f"Already done: Install {unit_name(TOPOLOGY.node('node-0'))} on {LOCAL_HOST}."
    assert failure.value.details[-1] == done


def test_an_installation_without_effect_is_reported_as_a_failure() -> None:
    with pytest.raises(Failed, match="had no effect") as failure:
        install(FakeHost("docker.service"))
    assert failure.value.next == "inv units --dry-run"
