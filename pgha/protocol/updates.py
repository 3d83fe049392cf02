"""What each node remembers of the cluster's images (docs/internals/update.md)."""

from __future__ import annotations

from dataclasses import dataclass

# The phases of an unfinished update: the new image is being tested, it has passed and the last
# nodes get it, or the nodes return to the old one.
TRIAL, FINISH, RETURN = "trial", "finish", "return"


@dataclass(frozen=True)
class Rejection:
    """An image that must not be started again.

    image: its key, as `images.kept.image_key` computes it.
    packages: a digest of its inputs and packages, by which a rebuild is recognized; "" if they are
        those of the image that the nodes kept.
    at: when it was rejected, in seconds since 1970.
    """

    image: str
    packages: str
    at: float
    reason: str


@dataclass(frozen=True)
class UpdateRecord:
    """The state of the last update. Of the nodes' copies, the one with the highest serial counts.

    phase: that of an unfinished update; "" if there is none.
    origin: the key of the image to which an unfinished update returns.
    candidate: the key of its new image, or of the one from which the last update went back.
    is_tested: that image has read the real data, so nodes may have it.
    baseline: the runs of the user's check before the first restart, and how many failed.
    previous, previous_name: the key of the image for `update --back`, and the name that it had.
    successor: the key of the image that replaced it.
    went_back: why the last update was undone; "" once the nodes have got another image.
    updates_hosts: the hosts that wait for a reboot are those of `update --hosts`.
    """

    serial: int = 0
    phase: str = ""
    origin: str = ""
    candidate: str = ""
    is_tested: bool = False
    baseline: tuple[int, int] | None = None
    previous: str = ""
    previous_name: str = ""
    successor: str = ""
    rejected: tuple[Rejection, ...] = ()
    went_back: str = ""
    updates_hosts: bool = False
