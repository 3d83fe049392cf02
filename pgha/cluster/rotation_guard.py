"""Keeps an outdated env file from bringing back a password that `rotate` has replaced."""

from __future__ import annotations

import contextlib

from pgha.cluster.connections import ClusterAccess
from pgha.commands.base import Command
from pgha.limits import DOCKER_S
from pgha.operations.own_passwords import VARIABLES, require_none_replaced
from pgha.protocol import paths
from pgha.protocol.report import parse_json
from pgha.protocol.rotation import SECRETS, RotationRecord
from pgha.status.rotation import unfinished_rotations
from pgha.status.state import ClusterState


def require_current_env_file(access: ClusterAccess, state: ClusterState) -> None:
    """Raise Refused if the env file is from before a rotation.

    This is for commands that write its passwords into restored data or to a new node. During an
    unfinished rotation, the replaced passwords may still be the right ones.
    """
    if SECRETS in unfinished_rotations(state) or not state.answering:
        return
    node, read = state.primary or state.answering[0], Command(("cat", str(paths.ROTATION)))
    text = access.reach.container(node.name).run(read, timeout_s=DOCKER_S, check=False).stdout
    with contextlib.suppress(ValueError):  # There has been no rotation.
        require_none_replaced(access.settings, VARIABLES, parse_json(text, RotationRecord))
