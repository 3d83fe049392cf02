"""A real SSH server on the loopback address, with its own keys and client configuration."""

from __future__ import annotations

import contextlib
import getpass
import os
import shutil
import signal
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path

from pgha.commands.base import Command
from pgha.hosts.host import Host
from pgha.hosts.ssh.machines import Machine
from pgha.messages.errors import Unreachable
from pgha.protocol.topology import LOCAL_HOST
from pgha.waiting import Deadline, wait_until

ALIAS = "box"
# A new mount namespace copies every mount. Its copy of another test's disk would keep that disk
# attached when the test simulates a power failure.
_RELEASE_TEST_DISKS = """\
for disk in $(findmnt -rno TARGET,SOURCE | sed -n '/pytest-/s| /dev/loop.*||p' | sort -r); do
    umount --lazy "$disk"
done
"""


def in_mount_namespace(script: str, argument: Path) -> tuple[str, ...]:
    """Return a prefix that runs a script in a new mount namespace, with `argument` as its $0."""
    namespace = ("unshare", "--mount", "--propagation", "slave")
    return (*namespace, "sh", "-c", _RELEASE_TEST_DISKS + script, str(argument))


def keygen(path: Path) -> str:
    """Create a key pair, and return the public key's type and data."""
    path.unlink(missing_ok=True)
    command = ("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(path))
    subprocess.run(command, check=True, input=b"y\n")
    return " ".join(path.with_suffix(".pub").read_text().split()[:2])


def free_port() -> int:
    """Return a port that is currently unused."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def command_start_timeout_s(host: Host) -> float:
    """Return a timeout within which this host starts a command; a busy host needs seconds."""
    limit = Deadline(60.0)
    for _ in range(3):  # the first run includes opening the connection
        host.run(Command(("true",)), timeout_s=limit.left_s)
    return round(3.0 + 3 * limit.spent_s, 1)


@dataclass
class Loopback:
    """A running SSH server.

    All its files are in `folder`.
    """

    folder: Path
    port: int
    process: subprocess.Popen[bytes]

    @property
    def config(self) -> Path:
        return self.folder / "config"

    @property
    def known_hosts(self) -> Path:
        return self.folder / "known_hosts"

    def machine(self, name: str = ALIAS, *, connect_timeout_s: float = 15.0) -> Machine:
        """Return the `Machine` through which pgha connects to this server."""
        return Machine(name, False, self.config, self.known_hosts, connect_timeout_s)

    def sessions(self) -> list[int]:
        """Return the PIDs of the processes that serve open connections."""
        children = subprocess.run(
            ("pgrep", "-P", str(self.process.pid)), capture_output=True, text=True, check=False
        )
        return [int(pid) for pid in children.stdout.split()]

    def signal_sessions(self, number: signal.Signals) -> None:
        """Signal all sessions: SIGKILL simulates a lost connection, SIGSTOP a stalled host."""
        for pid in self.sessions():
            below = subprocess.run(
                ("pgrep", "-P", str(pid), "sshd"), capture_output=True, text=True, check=False
            )
            for each in (*map(int, below.stdout.split()), pid):
                # A session may exit meanwhile.
                with contextlib.suppress(ProcessLookupError):
                    os.kill(each, number)

    def stop(self) -> None:
        """Kill the server and all its connections."""
        self.signal_sessions(signal.SIGKILL)
        self.process.kill()
        self.process.wait()


def start(folder: Path, *options: str, user: str = "", prefix: tuple[str, ...] = ()) -> Loopback:
    """Start a server that accepts a new key, and write a known_hosts file for it.

    options: lines of sshd_config(5), which take precedence over the defaults here.
    user: the account in the client's configuration; by default the current one.
    prefix: a program that starts the server.
    """
    if user:  # Another account cannot read the folder.
        reader = f"AuthorizedKeysCommand /bin/cat {folder}/authorized_keys"
        options += (reader, "AuthorizedKeysCommandUser root", "AuthorizedKeysFile none")
    port, user = free_port(), user or getpass.getuser()
    host_key, our_key = keygen(folder / "host_key"), keygen(folder / "our_key")
    (folder / "authorized_keys").write_text(f"{our_key}\n")
    (folder / "known_hosts").write_text(f"[127.0.0.1]:{port} {host_key}\n")
    (folder / "config").write_text(
        f"Host {ALIAS} behind {LOCAL_HOST}\n HostName 127.0.0.1\n Port {port}\n User {user}\n"
        f" IdentityFile {folder}/our_key\n IdentitiesOnly yes\n"
        f"Host {LOCAL_HOST}\n UserKnownHostsFile {folder}/known_hosts\n"
        f"Host behind\n HostName localhost\n ProxyJump {ALIAS}\n"
    )
    (folder / "sshd_config").write_text(
        "".join(f"{option}\n" for option in options)
        + f"Port {port}\nListenAddress 127.0.0.1\nHostKey {folder}/host_key\nPidFile none\n"
        f"AuthorizedKeysFile {folder}/authorized_keys\nStrictModes no\nUsePAM no\nUseDNS no\n"
        "PermitRootLogin yes\nPasswordAuthentication no\nSubsystem sftp internal-sftp\n"
    )
    Path("/run/sshd").mkdir(exist_ok=True)
    program = shutil.which("sshd", path="/usr/sbin:/usr/local/sbin")
    assert program, "openssh-server is not installed"
    with (folder / "sshd.log").open("wb") as log:
        process = subprocess.Popen(
            (*prefix, program, "-D", "-e", "-f", str(folder / "sshd_config")), stderr=log
        )

    def listens() -> bool:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
        except OSError as error:
            raise Unreachable(str(error)) from None
        return True

    wait_until(listens, timeout_s=10, what="the SSH server listens", pause_s=0.02)
    return Loopback(folder, port, process)
