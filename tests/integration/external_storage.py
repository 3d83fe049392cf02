"""Runs an SFTP server as external backup storage for tests."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.hosts.loopback import free_port
from tests.integration.image import IMAGE, PREFIX
from tests.integration.networks import own_address

HERE = Path(__file__).parent / "storage"
STARTS_S = 60.0


@dataclass(frozen=True)
class Storage:
    """The SFTP server, which every container on this machine can reach at `address`."""

    name: str
    address: str
    sftp_port: int

    def sftp(self) -> dict[str, str]:
        told = self.run("ssh-keygen -lf /root/host_key.pub").split()
        return {
            "BACKUP_REPO": f"sftp://store@{self.address}:{self.sftp_port}/home/store/backups",
            "BACKUP_SFTP_FINGERPRINT": told[1],
        }

    def let_in(self, key: str) -> None:
        """Authorise a public key for logging in to the SFTP server."""
        self.run("cat > /home/store/authorized_keys", stdin=key)

    def wait_until_listening(self) -> None:
        greeting = f"socat -T 1 -u TCP:{self.address}:{self.sftp_port} - || true"
        wait_until(lambda: self.run(greeting), timeout_s=STARTS_S, what="the SFTP server answers")

    def run(self, script: str, stdin: str = "") -> str:
        return docker("exec", "-i", self.name, "sh", "-c", script, stdin=stdin)


@contextmanager
def storage() -> Iterator[Storage]:
    """Start the SFTP server, and remove it afterwards."""
    image, name = "pgha-test-storage", f"{PREFIX}-storage"
    docker(
        *("build", "-q", "-t", image, "--build-arg", f"NODE_IMAGE={IMAGE}", str(HERE)),
        timeout_s=900.0,
    )
    made = Storage(name, own_address(), free_port())
    docker("run", "-d", "--name", name, "--network=host", image, made.address, str(made.sftp_port))
    try:
        made.wait_until_listening()
        yield made
    finally:
        docker("rm", "-f", name)
