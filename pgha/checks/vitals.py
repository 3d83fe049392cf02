"""Builds and parses the command that reports a host's clock, memory, kernel and disks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from pgha.commands.base import Command
from pgha.programs.sending import program
from pgha.protocol.disk_space import Inodes


@dataclass(frozen=True)
class Disk:
    """The file system that holds, or will hold, a directory.

    kind: the file system type, as stat(1) names it; ext2, ext3 and ext4 as they are mounted.
    """

    path: str
    kind: str
    free_bytes: int
    total_bytes: int
    inodes: Inodes = field(default_factory=Inodes)


@dataclass(frozen=True)
class Vitals:
    """A host's clock, memory, kernel settings and disks.

    now_s: the host's Unix time.
    user: the login user.
    synchronised: whether the clock is synchronised; None if the host does not report it.
    systemd: whether the host runs systemd.
    overcommit: the value of vm.overcommit_memory.
    swappiness: the value of vm.swappiness.
    """

    now_s: float
    user: str
    synchronised: bool | None
    systemd: bool
    overcommit: int
    swappiness: int
    memory_bytes: int
    available_bytes: int
    swap_bytes: int
    disks: tuple[Disk, ...]


def vitals_command(paths: Sequence[str]) -> Command:
    """Return the read-only command that prints a host's vitals; it needs no image or root.

    paths: the directories whose file systems to report.
    """
    return Command((*program("vitals.sh"), *paths))


def parse_vitals(text: str) -> Vitals:
    """Parse the output of `vitals_command`.

    Raises ValueError if it is malformed.
    """
    lines = [line.partition(" ") for line in text.splitlines()]
    values = {key: value.strip() for key, _, value in lines if key != "disk"}
    try:
        return Vitals(
            now_s=float(values["now"]),
            user=values["user"],
            synchronised={"yes": True, "no": False}.get(values["synchronised"]),
            systemd=values["systemd"] == "yes",
            overcommit=int(values["overcommit"]),
            swappiness=int(values["swappiness"]),
            memory_bytes=int(values["MemTotal"]) * 1024,
            available_bytes=int(values["MemAvailable"]) * 1024,
            swap_bytes=int(values["SwapTotal"]) * 1024,
            disks=tuple(_parse_disks(value for key, _, value in lines if key == "disk")),
        )
    except KeyError as error:
        raise ValueError(f"{error} is missing") from error


def _parse_disks(values: Iterator[str]) -> Iterator[Disk]:
    for value in values:
        size, free, blocks, files, free_files, kind, path = value.split("|", 6)
        inodes = Inodes.reported(int(files), int(free_files), int(free) * int(size))
        yield Disk(path, kind, int(free) * int(size), int(blocks) * int(size), inodes)
