"""Judges free bytes and inodes, and computes how much WAL a primary retains for other nodes.

Pure.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

GIB = 1024**3
# A disk with less free space than this counts as full, and its node cannot be the primary.
FULL_BYTES = 64 * 1024 * 1024
# One tenth of a disk is kept free.
RESERVE_DIVISOR = 10
# On a nearly full disk, WAL may use half of the remaining space, up to this much. A node that was
# down for a minute should not need a full copy.
MIN_RETENTION_BYTES = 4 * GIB
# Extra space that a copy needs: for PostgreSQL to start, and for the WAL that comes with the copy.
SPARE_BYTES = GIB // 4
# A node whose copy ended less than this long ago is assumed to be about to start streaming.
GRACE_S = 600.0
SEGMENT_MB = 16
# The retention limit in postgresql.conf if disk space decides. The WAL keeper overrides this limit,
# but a node with an older image has no keeper.
BASE_MB = 4096
# The WAL that is retained for followers without a slot, such as those that return after a
# promotion.
FOLLOWERS_MB = 512
# A disk that is this full is reported, with what occupies it.
FILLING_SHARE = 0.80
# With fewer free inodes than the first, a disk counts as full. An empty node needs the second.
FULL_INODES, SPARE_INODES = 100, 1500


@dataclass(frozen=True)
class Inodes:
    """A file system's inodes, of which each file needs one."""

    total: int | None = None  # None if the file system or an older image does not report it.
    free: int = 0
    limiting: bool = False  # They can run out before the bytes do.

    @classmethod
    def reported(cls, total: int, free: int, free_bytes: int) -> Inodes:
        """Interpret the figures of statvfs(3).

        btrfs reports a total of 0, and network and FUSE file systems invent figures. ZFS and XFS
        create inodes on demand, and count one as free for every 512 free bytes.
        """
        return cls(total, free, free * 1024 < free_bytes) if 0 <= free < total else cls()

    @property
    def used_share(self) -> float:
        return 1 - self.free / self.total if self.total and self.limiting else 0.0

    def fewer_than(self, count: int) -> bool:
        return self.limiting and self.free < count

    def shortage(self, files: int = 0) -> str:
        """Return a sentence if a node with this many relation files does not fit, else ""."""
        needed = files + SPARE_INODES
        text = f"{needed:,} inodes are needed, and {self.free:,} are free (see du --inodes -x)."
        return text if self.fewer_than(needed) else ""


class Usage(StrEnum):
    """What occupies a disk, besides the databases."""

    WAL = "WAL"
    TEMPORARY = "temporary files"
    ASIDE = "data moved aside"
    ARCHIVE = "the local WAL archive"
    NODE = "other files of the node"
    FOREIGN = "files outside the node"


@dataclass(frozen=True)
class Disk:
    """The disk that holds a primary's WAL.

    total_bytes: the size of the disk.
    free_bytes: the free space.
    wal_bytes: the space that the WAL currently uses.
    burst_bytes: the WAL written between two checkpoints (`max_wal_size`), none of which is removed
        before the second checkpoint.
    """

    total_bytes: int
    free_bytes: int
    wal_bytes: int
    burst_bytes: int = 0

    @property
    def step_bytes(self) -> int:
        """The smallest change of the retention limit that is worth passing to PostgreSQL."""
        return max(GIB // 16, self.total_bytes // 100)


@dataclass(frozen=True)
class Slot:
    """A follower's replication slot on the primary.

    active: the follower is streaming.
    held_bytes: the size of the WAL that the slot retains.
    """

    active: bool
    held_bytes: int


def wal_capacity(disk: Disk) -> int:
    """Return how many bytes of WAL fit on the disk, including the WAL already there."""
    room = disk.wal_bytes + disk.free_bytes
    reserve = disk.total_bytes // RESERVE_DIVISOR + disk.burst_bytes
    return max(room - reserve, min(MIN_RETENTION_BYTES, room // 2))


def is_exempt_from_limit(slot: Slot, wanted_bytes: int, since_copy_s: float) -> bool:
    """Tell whether a newly copied node is still exempt from WAL_KEEP_MAX_MB.

    It is exempt while it is about to start streaming, or is catching up.

    since_copy_s: the seconds since its copy ended.
    """
    return slot.held_bytes > wanted_bytes if slot.active else since_copy_s < GRACE_S


def retention_limit(
    disk: Disk, wanted_bytes: int, *, lifted: bool, before_bytes: int | None
) -> int:
    """Return the maximum amount of WAL to retain, in bytes.

    wanted_bytes: WAL_KEEP_MAX_MB in bytes; 0 for as much as fits.
    lifted: ignore `wanted_bytes`, because a node is being copied or is catching up after a copy.
    before_bytes: the current limit, which is kept if only slightly more would fit.
    """
    found = wal_capacity(disk)
    if wanted_bytes and not lifted:
        found = min(found, wanted_bytes)
    if found in (wanted_bytes, MIN_RETENTION_BYTES):
        return found
    found = max(GIB // 32, found - found % disk.step_bytes)
    if before_bytes is not None and before_bytes <= found < before_bytes + 2 * disk.step_bytes:
        return before_bytes
    return found


def copy_space_error(coming_bytes: int | None, free_bytes: int) -> str:
    """Return why there is too little disk space for a copy, with advice; "" if it fits.

    coming_bytes: the size of the copy; None if unknown.
    """
    if coming_bytes is None or coming_bytes + SPARE_BYTES <= free_bytes:
        return ""
    lacking = coming_bytes + SPARE_BYTES - free_bytes
    return (
        f"{(coming_bytes + SPARE_BYTES) / GIB:.1f} GB needed (with headroom), "
        f"{free_bytes / GIB:.1f} GB free. Free another {lacking / GIB:.1f} GB on the node's data "
        "disk, or use a larger disk."
    )
