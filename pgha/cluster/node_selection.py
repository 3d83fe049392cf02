"""Selects the node for a session: the one that the user named, or else the primary."""

from __future__ import annotations

from pgha.cluster.connections import ClusterAccess
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.primary import require_primary
from pgha.settings.topology import Node
from pgha.status.state import NOT_RUNNING


def named_or_primary(access: ClusterAccess, name: str | None) -> Node:
    """Return the named node in whatever state it is, or the primary if no name is given.

    Raises Usage for an unknown name, and Refused if there is no primary.
    """
    if name is None:
        name = require_primary(access.whole(patient=True), "Nothing was run.").name
    return access.topology.node(name)


def select_running_node(access: ClusterAccess, name: str | None) -> Node:
    """Return the named node or the primary.

    Raises Refused if its container is not running.
    """
    node = named_or_primary(access, name)
    if name is not None and access.whole().node(name).container in NOT_RUNNING:
        raise Refused(f"{name}'s container is not running.", next=inv("status"))
    return node


def select_data_node(access: ClusterAccess, name: str | None) -> Node:
    """Return the named node or the primary.

    Raises Refused for the witness or a stopped node.
    """
    if name is not None and not access.topology.node(name).carries_data:
        others = ", ".join(each.name for each in access.topology.data_nodes)
        raise Refused(f"{name} is the witness and has no database. Data nodes: {others}.")
    return select_running_node(access, name)
