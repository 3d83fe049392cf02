"""Declares what each command that changes a cluster checks first, and how it holds the agents.

Pure.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import assert_never

from pgha.operations import membership
from pgha.status.state import ClusterState


class Check(Enum):
    """A condition without which a command refuses. They are checked in this order.

    OWN_DIRECTORIES: no node's directories belong to another cluster.
    NOT_FOLLOWING_SOURCE: the nodes are not standbys of another server.
    NO_UPGRADE: no major upgrade is unfinished.
    SAME_MEMBERS: the env file lists the nodes that the cluster has.
    UNDRAINED: no node is drained. For commands that change every node, and would start that one.
    SAME_VERSION: the data has the major version of the env file.
    CONTAINERS_CAN_START: a container that the plan creates or starts gets the data's major version,
        and a repository whose directory responds. This is checked together with the plan.
    """

    OWN_DIRECTORIES = auto()
    NOT_FOLLOWING_SOURCE = auto()
    NO_UPGRADE = auto()
    SAME_MEMBERS = auto()
    UNDRAINED = auto()
    SAME_VERSION = auto()
    CONTAINERS_CAN_START = auto()


_OF_THIS_CLUSTER = frozenset(
    {Check.OWN_DIRECTORIES, Check.NOT_FOLLOWING_SOURCE, Check.SAME_MEMBERS}
)
_USUAL = _OF_THIS_CLUSTER | {Check.NO_UPGRADE, Check.CONTAINERS_CAN_START}
_ON_ALL_NODES = _USUAL | {Check.UNDRAINED}


@dataclass(frozen=True)
class Policy:
    """The safety rules of one command.

    name: the command, as the locks and the nodes' journals record it.
    checks: what must hold, besides that some host responds.
    is_leased: its hold on the agents ends by itself if the command falls silent. That is wrong for
        a command that the nodes can neither finish nor undo.
    """

    name: str
    checks: frozenset[Check] = _USUAL
    is_leased: bool = True

    def without(self, check: Check) -> Policy:
        return replace(self, checks=self.checks - {check})


INIT = Policy("init", frozenset(), is_leased=False)
STOP = Policy("stop", frozenset(), is_leased=False)
UPGRADE = Policy("upgrade", _OF_THIS_CLUSTER, is_leased=False)
RESTORE = Policy("restore", _ON_ALL_NODES | {Check.SAME_VERSION}, is_leased=False)
APPLY = Policy("apply", _ON_ALL_NODES)
# The first part of `apply`. An edit can stop writes while a node is drained, or is being added.
REVERT_EDITS = Policy("apply", _USUAL - {Check.SAME_MEMBERS})
RESTART = Policy("restart", _ON_ALL_NODES)
PASSWORDS = Policy("passwords", _ON_ALL_NODES)
ROTATE = Policy("rotate", _ON_ALL_NODES)
UPDATE = Policy("update", _ON_ALL_NODES)

BACKUP = Policy("backup")
DB_CREATE = Policy("db.create")
DB_DELETE = Policy("db.delete")
DB_LOAD = Policy("db.load")
DRAIN = Policy("drain")
END_DRAIN = Policy("drain --end")
DRILL = Policy("drill")
FAILBACK = Policy("failback")
FAILOVER = Policy("failover")
PAUSE = Policy("pause")
REBOOT = Policy("reboot")
RECOVERY = Policy("recovery")
REHEARSE = Policy("rehearse")
RESUME = Policy("resume")
START = Policy("start")
USER_CREATE = Policy("user.create")
USER_DELETE = Policy("user.delete")
USER_PASSWORD = Policy("user.password")
USER_PASSWORDS = Policy("user.passwords")
USER_ROTATE = Policy("user.rotate")


def require_preconditions(policy: Policy, state: ClusterState, version: int) -> None:
    """Raise Refused unless a command's checks hold for the observed state.

    version: POSTGRES_VERSION.
    """
    membership.require_reachable_host(state)
    for check in Check:
        if check in policy.checks:
            _require(check, state, version)


def _require(check: Check, state: ClusterState, version: int) -> None:
    match check:
        case Check.OWN_DIRECTORIES:
            membership.require_own_directories(state)
        case Check.NOT_FOLLOWING_SOURCE:
            membership.require_not_following_source(state)
        case Check.NO_UPGRADE:
            membership.require_no_upgrade(state)
        case Check.SAME_MEMBERS:
            membership.require_matching_members(state)
        case Check.UNDRAINED:
            membership.require_undrained(state)
        case Check.SAME_VERSION:
            membership.require_version(state, version)
        case Check.CONTAINERS_CAN_START:
            pass  # It needs the plan.
        case _:
            assert_never(check)
