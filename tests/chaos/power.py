"""Power cuts that lose what was never synced: a disk stops without flushing anything."""

import fcntl
import os
import stat
import struct
import subprocess
from contextlib import contextmanager
from pathlib import Path

from tests.chaos.disks import HangingDisk
from tests.chaos.watch import until
from tests.chaos.world import ChaosCluster
from tests.client.engine import docker

# Linux, fs/ext4/ext4.h
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
DISK_MB = 3000
# Being written, or records and caches that a node does not need after a start.
NOT_DURABLE = ("*.new", "journal.jsonl*", "gate_hba.conf", "messages.json", "pooler/incidents-*")


class PowerDisk(HangingDisk):
    def lose_power(self):
        handle = os.open(self.directory, os.O_RDONLY)
        try:
            fcntl.ioctl(handle, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(handle)

    def mount_again(self):
        self.unmount()
        subprocess.run(("mount", "-o", "loop", self._file, self.directory), check=True)

    def unmount(self):
        """Docker releases a killed container's mounts a moment later."""

        def unmounted():
            return not subprocess.run(("umount", self.directory), capture_output=True).returncode

        until(unmounted, timeout_s=60.0, what=f"{self.directory} is unmounted")


class PoweredCluster(ChaosCluster):
    """Each node's volumes are on a disk of their own, and so is the repository."""

    def __init__(self, name, directory, **settings):
        repository = directory / "storage" / "repository"
        super().__init__(name, directory, BACKUP_REPO=str(repository), **settings)
        places = {node.name: Path(node.volumes.etc_pgpool).parent for node in self.topology.nodes}
        places["repository"] = repository.parent
        self.disks = {
            name: PowerDisk(place, DISK_MB, directory / f"{name}.img")
            for name, place in places.items()
        }

    def own_files(self):
        """Return the mode, owner and content of the nodes' configuration and state."""
        volumes = (Path(node.volumes.etc_pgpool) for node in self.topology.nodes)
        files = (file for volume in volumes for file in volume.rglob("*"))
        return {
            file: (found.st_mode, found.st_uid, stat.S_ISREG(found.st_mode) and file.read_bytes())
            for file in files
            if not any(map(file.match, NOT_DURABLE)) and (found := file.lstat())
        }

    @contextmanager
    def without_power(self):
        """Cut the power of every node and the repository, and restore it after the block.

        Yields the result of `own_files` at the moment of the cut.
        """
        running = docker("ps", "-q", "--filter", f"label=io.pgha.cluster={self.name}").split()
        docker("pause", *running)  # No process may see an I/O error and react to it.
        before = self.own_files()
        for disk in self.disks.values():
            disk.lose_power()
        docker("kill", *running)
        for disk in self.disks.values():
            disk.mount_again()
        try:
            yield before
        finally:
            docker("start", *running)

    def cut_power(self):
        """Cut and restore the power. The nodes' own files must be as they were."""
        with self.without_power() as before:
            after = self.own_files()
        assert [f for f in {*before, *after} if before.get(f) != after.get(f)] == []

    def tear_down(self):
        super().tear_down()
        for name, disk in self.disks.items():
            disk.unmount()
            (self.directory / f"{name}.img").unlink()
