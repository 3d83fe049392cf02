"""Power loss on whole hosts: the root file system, Docker's data and the cluster's volumes."""

import json
import subprocess
from contextlib import contextmanager
from pathlib import Path

from pgha.messages.errors import Failed
from tests.chaos.power import DISK_MB, PowerDisk
from tests.client.engine import docker

JOURNAL = ("journalctl", "--no-pager", "--lines=30", "--unit=docker", "--unit=containerd")


def _move_to_power_disk(container, directory):
    """Move a stopped host's writable layer and volumes to a new disk, leaving symlinks behind."""
    (found,) = json.loads(docker("inspect", container))
    layer = (found["GraphDriver"]["Data"][name] for name in ("UpperDir", "WorkDir"))
    volumes = (each["Source"] for each in found["Mounts"] if each["Type"] == "volume")
    disk = PowerDisk(directory / container, DISK_MB, directory / f"{container}.img")
    for number, place in enumerate((*layer, *volumes)):
        subprocess.run(("mv", place, disk.directory / str(number)), check=True)
        Path(place).symlink_to(disk.directory / str(number))
    subprocess.run(("sync", "-f", disk.directory), check=True)
    return disk


class Power:
    """The simulated power supply of lab hosts.

    disks: each host's disk, keyed by the name of its container.
    awaited: the hosts whose Docker engines must respond after a boot.
    """

    def __init__(self, lab, disks, awaited):
        self.lab, self.disks, self.awaited = lab, disks, awaited

    def fail(self):
        """Cut the power.

        The disks stop first, because a container's exit flushes its layer.
        """
        for disk in self.disks.values():
            disk.lose_power()
        docker("kill", *self.disks, check=False)

    def restore(self, first=None):
        """Boot the hosts. first: a host that is up before the others begin to boot."""
        docker("wait", *self.disks)
        for disk in self.disks.values():
            disk.mount_again()
        if first:
            self.lab.heal(first)
        self.lab.heal(wait=False)
        try:
            for host in self.awaited:
                self.lab.heal(host)
        except Failed as error:
            print(*error.details, sep="\n")
            for container in self.disks:
                print(container, docker("exec", container, *JOURNAL, check=False))
            raise

    def cut(self):
        self.fail()
        self.restore()


@contextmanager
def powered(lab, names, directory):
    """Yield the power supply of these hosts, which cannot be started again afterwards."""
    containers, disks = [f"{lab.name}-{name}" for name in names], {}
    docker("stop", *containers)
    try:
        for container in containers:
            disks[container] = _move_to_power_disk(container, directory)
        lab.heal()
        yield Power(lab, disks, names)
    finally:
        docker("kill", *containers, check=False)
        for container, disk in disks.items():
            disk.unmount()
            (directory / f"{container}.img").unlink()
