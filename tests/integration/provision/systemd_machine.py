"""A container that emulates a machine with systemd and its own Docker engine, like a lab host."""

from __future__ import annotations

import subprocess

from lab.engine import PRIVILEGE_OPTIONS
from lab.image import IMAGE, ensure_image
from pgha.commands.base import Command
from pgha.hosts.host import Result
from pgha.hosts.local import LocalHost
from pgha.hosts.processes import OnLine
from pgha.images.inputs import base_name
from pgha.messages.errors import Unreachable
from pgha.settings.load import parse
from pgha.waiting import Deadline, wait_until
from tests.client.client import docker
from tests.integration.image import PREFIX

UP_S = 60.0
# The base image of the node's image; containers inside the machine run it.
BASE = base_name(parse("DOCKER_HUB_IMAGE=false", source="-", environ={}))


class Machine(LocalHost):
    """The machine as a pgha host: commands run inside it, as root."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.container = f"{PREFIX}-{name}"

    def answer(self, command: Command, deadline: Deadline, on_line: OnLine | None = None) -> Result:
        words = ("docker", "exec", "-i", self.container, *command.words)
        return super().answer(Command(words, command.stdin), deadline, on_line)

    def run_here(self, *words: str, check: bool = True) -> str:
        """Run a command in the machine, and return its output."""
        return self.run(Command(words), timeout_s=UP_S, check=check).stdout

    def signal(self, name: str, pid: str) -> None:
        # Use the shell's builtin: the package with the kill program is not installed.
        self.run_here("sh", "-c", 'kill -s "$0" "$1"', name, pid)

    def boot(self) -> None:
        """Create and start the machine, and load the base image into its engine."""
        ensure_image(LocalHost(), print)
        docker("run", "-d", "--name", self.container, *PRIVILEGE_OPTIONS, IMAGE)
        self.wait_until_up()
        save = subprocess.Popen(("docker", "save", BASE), stdout=subprocess.PIPE)
        load = ("docker", "exec", "-i", self.container, "docker", "load", "-q")
        subprocess.run(load, stdin=save.stdout, check=True, capture_output=True, timeout=120)
        assert save.wait(timeout=UP_S) == 0

    def reboot(self) -> None:
        """Reboot cleanly: systemd stops its services and starts them again."""
        docker("stop", "-t", "60", self.container)
        docker("start", self.container)
        self.wait_until_up()

    def power_cut(self) -> None:
        docker("kill", self.container)
        docker("start", self.container)
        self.wait_until_up()

    def wait_until_up(self) -> None:
        def asked() -> bool:
            state = self.run_here("systemctl", "is-system-running", check=False).strip()
            if state not in ("running", "degraded"):
                raise Unreachable(f"systemd says {state!r}")
            return True

        wait_until(asked, timeout_s=UP_S, what="The machine is up", pause_s=0.5)

    def remove(self) -> None:
        docker("rm", "-f", "-v", self.container, check=False)
