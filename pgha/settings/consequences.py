"""The terms in which a setting declares what changing it costs, and what that gives up."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, IntEnum, auto


class Cost(IntEnum):
    """How much a change disturbs clients.

    If a node has several changes, the highest applies.
    """

    NOTHING = 0
    RELOAD = 1
    PGPOOL = 2
    RESTART = 3
    STOP = 4
    # The replacement of a pooler, which has a container of its own.
    POOLER = 5

    @property
    def words(self) -> str:
        """The cost as it is shown to the user."""
        return {
            Cost.NOTHING: "nothing",
            Cost.RELOAD: "a reload",
            Cost.PGPOOL: "a rolling restart of Pgpool-II",
            Cost.RESTART: "a rolling restart, one switchover",
            Cost.STOP: "a full cluster shutdown",
            Cost.POOLER: "poolers stop one at a time; clients finish, then reconnect",
        }[self]


class When(Enum):
    """A kind of change. `operations/apply/tradeoffs.py` has the test for each."""

    TURNED_OFF = auto()
    # The value was empty, and no longer is.
    FIRST_SET = auto()
    # The value was set, and now is another one or none.
    REPLACED = auto()
    # The value was set, and now is another one.
    MOVED = auto()
    # An entry is added to a list, or a switch is turned on.
    EXTENDED = auto()
    # An entry is removed from a list.
    REDUCED = auto()
    LOWERED = auto()
    # A limit is lowered, or set in place of 0, which means no limit.
    TIGHTENED = auto()
    NO_LONGER_AUTO = auto()
    MADE_REQUIRED = auto()
    MADE_OPTIONAL = auto()
    ADMITS_FEWER = auto()
    # Neither repository is at the old location any more.
    REPOSITORY_LEFT = auto()
    ONE_NODE_REMAINS = auto()
    TWO_NODES_REMAIN = auto()
    QUORUM_COMMIT_ENDS = auto()
    QUORUM_NEEDS_BOTH_NODES = auto()


@dataclass(frozen=True)
class Tradeoff:
    """What changes of a setting give up.

    The texts may contain {old} and {new} for the values, {gone} for the removed entries, {line} for
    the old line, and {since} for the time to which a repository reaches back.

    losses: what each kind of change gives up.
    way_back: how to undo the change.
    loses_data: the kind of change that deletes something for good.
    needs_yes: the kind of change that needs --yes without a terminal.
    """

    losses: Mapping[When, str] = field(hash=False)
    way_back: str = "set {line} and run inv apply"
    loses_data: When | None = None
    needs_yes: When | None = None


def when_off(loss: str) -> Tradeoff:
    """Return the tradeoff of a setting that gives something up only if it is turned off."""
    return Tradeoff({When.TURNED_OFF: loss})


AFTER_BUILD = "set {line}, run inv build, then inv apply"
WHILE_STOPPED = "run inv stop, set {line}, then inv apply and inv start"
BEFORE_EXPIRY = (
    "set {line} and run inv apply before the lower retention takes effect. Deleted backups do not"
    " come back"
)

# The tradeoffs that several settings share.
OLD_LOGIN_FAILS = Tradeoff({When.REPLACED: "The old login fails."})
OLD_ADDRESS_ENDS = Tradeoff({When.REPLACED: "Clients can no longer use {old}."})
OLD_ADDRESS_ENDS_WITH_A_STOP = Tradeoff(OLD_ADDRESS_ENDS.losses, WHILE_STOPPED)
CONNECTIONS_FAIL = Tradeoff({When.REDUCED: "Connections that depend on {gone} will fail."})
RECEIVER_IS_DROPPED = Tradeoff(
    {When.REPLACED: "A receiver that is no longer listed gets no more messages."}
)
RESTORES_LACK_PACKAGES = Tradeoff(
    {When.REDUCED: "Backups that need {gone} cannot be fully restored."}, AFTER_BUILD
)
FEWER_BACKUPS_STAY = Tradeoff(
    {When.LOWERED: "Only {new} such backups will stay, not {old}."}, BEFORE_EXPIRY
)
CONTENTS_STAY_BEHIND = Tradeoff(
    {When.REPLACED: "What is still in {old} stays behind, and the nodes no longer use it."},
    "run inv stop, move the directories back, set {line}, then inv apply and inv start",
)
REPOSITORY_LOSS = {When.REPOSITORY_LEFT: "Restores and undo no longer read {old}{since}."}
QUORUM_LOSSES = {
    When.QUORUM_COMMIT_ENDS: "Commits can be lost with the primary.",
    When.QUORUM_NEEDS_BOTH_NODES: "Writes stop while either node is down.",
}


def repository_tradeoff(prefix: str, backup: str, when_turned_off: str) -> Tradeoff:
    """Return the tradeoff of a repository's location.

    prefix: that of the repository's variables.
    backup: the command that backs up to it.
    """
    losses = {
        When.TURNED_OFF: when_turned_off,
        **REPOSITORY_LOSS,
        When.MOVED: "An empty new location restores nothing before its first backup.",
    }
    way_back = (
        f"set {{line}} with its other {prefix}* values, run inv apply, then {backup} --full. The"
        " time in between may not be restorable from there"
    )
    return Tradeoff(losses, way_back, needs_yes=When.TURNED_OFF)
