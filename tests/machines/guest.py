"""Runs a guest in QEMU's software emulation, and commands in it over SSH.

Its only connection to this machine is a port on the loopback interface that leads to its sshd.
"""

from __future__ import annotations

import base64
import contextlib
import shlex
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

from pgha.waiting import wait_until
from tests.machines.disks import Disks

USER = "ops"
PRIVATE_SUBNET = "192.168.77.0/24"
BOOT_S, COMMAND_S = 900.0, 1800.0
# In QEMU's user networking, this address stands for the loopback interface of this machine.
THIS_MACHINE = "10.0.2.2"
_CLOSED_NETWORK = "user,restrict=on,ipv6=off"
# This CPU lacks AVX, which programs would prefer and which is slow to emulate.
_CPU = "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+aes,+pclmulqdq"
# With random addresses, QEMU translates a program's code again each time it starts, which makes
# pgha's commands three times as slow.
_KERNEL_OPTIONS = "root=LABEL=root ro console=ttyS0 norandmaps"


@dataclass(frozen=True)
class Guest:
    """A guest with a public interface for SSH, and a private one for the cluster.

    number: from 1; it gives the guest its name and its private address.
    folder: where its disk, its keys and its console's output are kept.
    """

    number: int
    folder: Path

    @property
    def name(self) -> str:
        return f"db{self.number}"

    @property
    def private_address(self) -> str:
        return str(ip_network(PRIVATE_SUBNET)[self.number])

    @property
    def ssh_config(self) -> Path:
        return self.folder / "ssh_config"

    @property
    def console(self) -> Path:
        return self.folder / "console.log"

    def run(self, *words: str, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess:
        """Run a command as root, through sudo."""
        done = subprocess.run(
            ("ssh", "-F", self.ssh_config, self.name, shlex.join(("sudo", *words))),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
        )
        assert done.returncode == 0 or not check, f"{words}: {done.stdout}{done.stderr}"
        return done

    def shell(self, script: str, stdin: str = "") -> str:
        """Run a script as root, and return its output."""
        return self.run("bash", "-euo", "pipefail", "-c", script, stdin=stdin).stdout.strip()

    def save_logs(self) -> None:
        """Copy the journal and the containers' logs to the folder, as far as the guest has them."""
        scripts = {
            "journal.log": "journalctl --output short-iso",
            "containers.log": (
                "for name in $(docker ps --all --format '{{.Names}}'); do "
                'echo "==> $name"; docker logs --timestamps "$name" 2>&1; done'
            ),
        }
        for file, script in scripts.items():
            done = self.run("sh", "-c", script, check=False)
            (self.folder / file).write_text(done.stdout + done.stderr)

    @contextlib.contextmanager
    def running(self, disks: Disks, private_link: str = _CLOSED_NETWORK) -> Iterator[None]:
        """Boot a new guest, and cut its power after the block.

        private_link: QEMU's backend for the private interface. By default it leads nowhere; several
            guests would each name a socket of one hub.
        """
        self.folder.mkdir(parents=True)
        port = _free_port()
        self._create_keys(port)
        overlay = ("create", "-q", "-f", "qcow2", "-F", "raw", "-b", disks.root, "root.qcow2")
        subprocess.run(("qemu-img", *overlay), cwd=self.folder, check=True)
        # The kernel ends QEMU even if the tests are killed.
        words = ("setpriv", "--pdeathsig", "KILL", *self._qemu_command(disks, port, private_link))
        with subprocess.Popen(words, cwd=self.folder, stdin=subprocess.DEVNULL) as qemu:

            def accepts_logins() -> bool:
                assert qemu.poll() is None, f"QEMU has exited. See {self.console}."
                return self.run("true", check=False).returncode == 0

            try:
                what = f"{self.name} accepts logins (see {self.console})"
                wait_until(accepts_logins, timeout_s=BOOT_S, what=what, pause_s=2.0)
                yield
            finally:
                qemu.kill()

    def _create_keys(self, port: int) -> None:
        for name in ("user_key", "host_key"):
            words = ("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", name, "-f", name)
            subprocess.run(words, cwd=self.folder, check=True)
        known_hosts = self.folder / "known_hosts"
        known_hosts.write_text(f"[127.0.0.1]:{port} {(self.folder / 'host_key.pub').read_text()}")
        self.ssh_config.write_text(
            f"Host {self.name}\n  HostName 127.0.0.1\n  Port {port}\n  User {USER}\n"
            f"  IdentityFile {self.folder}/user_key\n  IdentitiesOnly yes\n"
            f"  UserKnownHostsFile {known_hosts}\n  BatchMode yes\n  ConnectTimeout 60\n"
        )

    def _qemu_command(self, disks: Disks, port: int, private_link: str) -> Iterator[str | Path]:
        yield from ("qemu-system-x86_64", "-accel", "tcg", "-machine", "q35", "-cpu", _CPU)
        yield from ("-smp", "2", "-m", "3072", "-nodefaults", "-display", "none")
        yield from ("-serial", f"file:{self.console}", "-device", "virtio-rng-pci")
        yield from ("-kernel", disks.kernel, "-initrd", disks.initrd)
        yield from ("-append", f"{_KERNEL_OPTIONS} systemd.hostname={self.name}")
        yield from ("-drive", "if=virtio,file=root.qcow2")
        for disk in (disks.packages, disks.registry):
            yield from ("-drive", f"if=virtio,format=raw,readonly=on,file={disk}")
        public_link = f"{_CLOSED_NETWORK},hostfwd=tcp:127.0.0.1:{port}-:22"
        for index, link in enumerate((public_link, private_link)):
            yield from ("-netdev", f"{link},id=link{index}")
            yield from ("-device", f"virtio-net-pci,netdev=link{index},mac={self._mac(index)}")
        # systemd.system-credentials(7)
        for name, text in self._credentials().items():
            (self.folder / name).write_text(f"io.systemd.credential.binary:{name}={_base64(text)}")
            yield from ("-smbios", f"type=11,path={name}")

    def _mac(self, interface: int) -> str:
        return f"52:54:00:00:{interface:02x}:{self.number:02x}"

    def _credentials(self) -> dict[str, str]:
        """Return what differs between guests: the keys, and addresses without a gateway."""
        user_key, host_key = ((self.folder / n).read_text() for n in ("user_key.pub", "host_key"))
        files = (
            f"d /home/{USER}/.ssh 700 {USER} {USER}",
            f"f~ /home/{USER}/.ssh/authorized_keys 600 {USER} {USER} - {_base64(user_key)}",
            f"f~ /etc/ssh/ssh_host_ed25519_key 600 root root - {_base64(host_key)}",
            f"f+~ /etc/hosts 644 root root - {_base64(f'127.0.0.1 localhost {self.name}')}",
        )
        networks = {
            f"network.network.10-link{index}": (
                f"[Match]\nMACAddress={self._mac(index)}\n[Network]\nAddress={address}/24\n"
            )
            for index, address in enumerate(("10.0.2.15", self.private_address))
        }
        return {"tmpfiles.extra": "\n".join(files), **networks}


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]
