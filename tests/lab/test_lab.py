"""Tests of the lab itself: SSH access to its hosts, and fault injection."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest

from lab import Lab
from pgha.commands.base import Command
from pgha.messages.errors import Refused, Unreachable, Usage
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.integration.image import IMAGE, PREFIX

ROOT = Path(__file__).parents[2]
WAIT_S = 60.0
SHELL = ("--entrypoint", "sh", IMAGE, "-c")


def ssh_output(lab: Lab, name: str, *words: str, timeout_s: float = 30.0) -> str:
    """Run a command on a host over SSH, as pgha does, and return its output.

    Raises Unreachable or CommandFailed.
    """
    host = lab.host(name)
    try:
        return host.run(Command(words), timeout_s=timeout_s).stdout.strip()
    finally:
        host.close()


def responds_over_ssh(lab: Lab, name: str, *, within_s: float = 10.0) -> bool:
    try:
        return ssh_output(lab, name, "echo", "there", timeout_s=within_s) == "there"
    except Unreachable:
        return False


def address(lab: Lab, name: str) -> str:
    return next(each.address for each in lab.status() if each.host == name)


def can_connect(lab: Lab, name: str, of: str) -> bool:
    """Tell whether the host `name` can connect to the SSH server of the host `of`."""
    place = f"/dev/tcp/{address(lab, of)}/22"
    return lab.on(name, "timeout", "2", "bash", "-c", f"exec 3<>{place}", check=False).status == 0


def faults(lab: Lab, name: str) -> str:
    return next(each.faults for each in lab.status() if each.host == name)


# A running lab


def test_lab_user_has_sudo_and_systemd_runs_ssh_and_docker(lab: Lab) -> None:
    assert ssh_output(lab, "node-1", "id", "-un") == "ops"
    assert ssh_output(lab, "node-1", "sudo", "-n", "id", "-un") == "root"
    assert (
        ssh_output(lab, "node-1", "systemctl", "is-active", "ssh", "docker").split()
        == ["active"] * 2
    )


def test_up_twice_changes_nothing(lab: Lab) -> None:
    before, env = lab.status(), lab.files.env.read_text()
    assert not lab.up(3)
    assert (lab.status(), lab.files.env.read_text()) == (before, env)


def test_a_lab_cannot_shrink(lab: Lab) -> None:
    with pytest.raises(Refused, match="has 3 hosts, not 2"):
        lab.up(2)


def test_another_checkouts_lab_is_left_alone(lab: Lab, tmp_path: Path) -> None:
    with pytest.raises(Refused, match="belongs to the checkout in"):
        Lab(lab.name, root=tmp_path).down()
    assert [each.state for each in lab.status()] == ["running"] * 4


# Faults


def test_a_killed_host_is_dead_until_up_starts_it_and_the_registry(healed: Lab) -> None:
    healed.kill("node-1")
    assert not responds_over_ssh(healed, "node-1", within_s=2.0)
    assert [each.state for each in healed.status()] == ["running", "exited", "running", "running"]
    healed.kill("node-1")
    with pytest.raises(Refused, match="node-1 does not run"):
        healed.silence("node-1")
    docker("kill", f"{healed.name}-registry")
    assert healed.up(3)
    assert [each.state for each in healed.status()] == ["running"] * 4
    assert responds_over_ssh(healed, "node-1")


def test_pausing_a_host_freezes_its_containers(healed: Lab) -> None:
    count = "i=0; while :; do i=$((i+1)); echo $i > /data/count; sleep 0.1; done"
    run = ("docker", "run", "-d", "--init", "--rm", "--name", "counting", "-v", "/data:/data")
    ssh_output(healed, "node-2", *run, *SHELL, count, timeout_s=60.0)
    volume = next(
        Path(mount.split()[1])
        for mount in docker(
            *("inspect", "-f", "{{range .Mounts}}{{.Destination}} {{.Source}}\n{{end}}"),
            f"{healed.name}-node-2",
        ).splitlines()
        if mount.startswith("/data ")
    )

    def counted() -> str:
        return (volume / "count").read_text() if (volume / "count").exists() else ""

    def goes_on() -> bool:
        before = counted()
        time.sleep(0.5)
        return counted() != before

    wait_until(goes_on, timeout_s=WAIT_S, what="the container counts")
    healed.pause("node-2")
    healed.pause("node-2")
    assert not goes_on()
    assert not responds_over_ssh(healed, "node-2", within_s=2.0)
    with pytest.raises(Refused, match="node-2 is paused"):
        healed.restart("node-2")
    healed.heal("node-2")
    assert goes_on()
    ssh_output(healed, "node-2", "docker", "rm", "-f", "counting", timeout_s=60.0)


def test_isolated_host_is_unreachable_and_regains_its_address_when_healed(
    healed: Lab,
) -> None:
    before = address(healed, "node-0")
    healed.isolate("node-0")
    healed.isolate("node-0")
    assert faults(healed, "node-0") == "isolated"
    assert not responds_over_ssh(healed, "node-0", within_s=2.0)
    assert not can_connect(healed, "node-1", "node-0")
    with pytest.raises(Refused, match="node-0 is isolated"):
        healed.cut("node-0", "node-1")
    healed.heal("node-0")
    assert before in healed.on("node-0", "ip", "-4", "address").stdout
    assert can_connect(healed, "node-1", "node-0")
    assert can_connect(healed, "node-0", "node-1")
    # Docker may name the new link eth1 until the next boot, and later files publish on eth0.
    healed.restart("node-0")
    assert before in healed.on("node-0", "ip", "-4", "address", "show", "eth0").stdout


def test_connections_to_a_silenced_host_time_out_instead_of_being_refused(healed: Lab) -> None:
    # A connection that was opened before the fault must stop working too.
    host = healed.host("node-2")
    try:
        host.run(Command(("true",)), timeout_s=30.0)
        healed.silence("node-2")
        healed.silence("node-2")
        with pytest.raises(Unreachable):
            host.run(Command(("true",)), timeout_s=2.0)
    finally:
        host.close()
    place = f"/dev/tcp/{address(healed, 'node-2')}/22"
    words = ("timeout", "2", "bash", "-c", f"exec 3<>{place}")
    # timeout(1) exits with 124 on a timeout. A refused connection would exit with 1 immediately.
    assert healed.on("node-0", *words, check=False).status == 124
    assert not can_connect(healed, "node-2", "node-0")
    assert can_connect(healed, "node-1", "node-0")
    assert faults(healed, "node-2") == "silent"
    healed.heal("node-2")
    assert responds_over_ssh(healed, "node-2")
    assert faults(healed, "node-2") == ""


def test_partition_affects_only_the_two_named_hosts(healed: Lab) -> None:
    healed.cut("node-0", "node-1")
    assert not can_connect(healed, "node-0", "node-1")
    assert not can_connect(healed, "node-1", "node-0")
    assert can_connect(healed, "node-0", "node-2")
    assert can_connect(healed, "node-2", "node-1")
    assert responds_over_ssh(healed, "node-0")
    assert faults(healed, "node-0") == "hears nothing of node-1"
    # Healing either end heals the link.
    healed.heal("node-1")
    assert can_connect(healed, "node-0", "node-1")
    assert can_connect(healed, "node-1", "node-0")


_UDP_LISTENER = (
    "use IO::Socket::INET; my $s = IO::Socket::INET->new(Proto => 'udp', LocalPort => 7001);"
)
_UDP_LISTENER += ' $| = 1; print "ready\\n"; alarm 3; recv($s, my $m, 9, 0); print "$m\\n";'


def datagram_arrives(lab: Lab, sender: str, receiver: str) -> bool:
    """Tell whether a UDP datagram arrives, which needs no traffic in the other direction."""
    words = ("docker", "exec", "-i", f"{lab.name}-{receiver}", "perl", "-e", _UDP_LISTENER)
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as there:
        assert there.stdout is not None
        assert there.stdout.readline() == "ready\n"
        place = f"/dev/udp/{address(lab, receiver)}/7001"
        lab.on(sender, "bash", "-c", f"echo heard > {place}")
        return "heard" in there.communicate(timeout=10.0)[0]


def test_one_way_partition_drops_packets_in_one_direction_only(healed: Lab) -> None:
    healed.cut("node-0", "node-1", one_way=True)
    assert not datagram_arrives(healed, "node-0", "node-1")
    assert datagram_arrives(healed, "node-1", "node-0")
    healed.heal()
    assert datagram_arrives(healed, "node-0", "node-1")


def test_reboot_stops_containers_cleanly_and_brings_the_host_back(healed: Lab) -> None:
    script = "trap 'echo ended > /data/end; exit 0' TERM; while :; do sleep 0.1; done"
    run = ("docker", "run", "-d", "--name", "ends", "--stop-signal=TERM", "-v", "/data:/data")
    ssh_output(healed, "node-1", *run, *SHELL, script, timeout_s=60.0)
    healed.cut("node-0", "node-1")
    healed.restart("node-1")
    assert ssh_output(healed, "node-1", "cat", "/data/end") == "ended"
    assert ssh_output(healed, "node-1", "systemctl", "is-active", "docker") == "active"
    state = ("docker", "inspect", "-f", "{{.State.Status}}", "ends")
    assert ssh_output(healed, "node-1", *state) == "exited"
    # The reboot removed this host's half of the partition, but not the other host's.
    assert faults(healed, "node-1") == ""
    assert faults(healed, "node-0") == "hears nothing of node-1"
    ssh_output(healed, "node-1", "docker", "rm", "ends", timeout_s=60.0)


@pytest.mark.parametrize("verb", ["kill", "pause", "isolate", "silence", "restart", "heal"])
def test_fault_on_an_unknown_host_is_a_usage_error(lab: Lab, verb: str) -> None:
    with pytest.raises(Usage, match="no host 'node-9'; it has node-0, node-1, node-2"):
        getattr(lab, verb)("node-9")


# Another lab, and no lab


def test_an_env_file_that_is_not_the_labs_is_neither_overwritten_nor_removed(
    lab: Lab, tmp_path: Path
) -> None:
    other = Lab(f"{PREFIX}-lab-env", root=tmp_path)
    other.files.env.parent.mkdir()
    other.files.env.write_text("MODE=single\n")
    with pytest.raises(Refused, match="left alone"):
        other.up(2)
    assert not other.down()
    assert other.files.env.read_text() == "MODE=single\n"
    assert responds_over_ssh(lab, "node-1")


def run_lab_command(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        (sys.executable, "-m", "lab", *words),
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=120.0,
        check=False,
    )


def test_lab_command_line_injects_shows_and_heals_faults(healed: Lab) -> None:
    name = ("--name", healed.name)
    cut = run_lab_command("fault", *name, "cut", "node-0", "node-1")
    assert (cut.returncode, cut.stderr) == (0, "node-1 and node-0 are cut apart.\n")
    shown = run_lab_command("status", *name)
    assert shown.returncode == 0
    assert "hears nothing of node-1" in shown.stdout
    heal = run_lab_command("fault", "heal", *name)
    assert (heal.returncode, heal.stderr) == (0, "Every host is healed.\n")
    ssh = run_lab_command("ssh", *name, "node-2", "hostname")
    assert (ssh.returncode, ssh.stdout) == (0, "node-2\n")
    wrong = run_lab_command("fault", "kill", "node-9", *name)
    assert wrong.returncode == 2
    none = run_lab_command("status", "--name", "pgha-nobodys")
    assert (none.returncode, none.stderr) == (
        3,
        "There is no lab «pgha-nobodys».\n→ bin/lab up --name pgha-nobodys\n",
    )
