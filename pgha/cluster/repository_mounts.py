"""Keeps a command from stopping a node that a hanging backup directory would not let start."""

from __future__ import annotations

import shlex

from pgha.cluster.connections import ClusterAccess
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.limits import DOCKER_S
from pgha.messages.advice import AGAIN, Remedy
from pgha.messages.errors import Refused
from pgha.operations.plan import Plan
from pgha.programs.sending import program
from pgha.provision.backups import backup_directories

# The exit status of directory_state.sh for a directory that is missing or empty.
_MISSING = 3


def require_responsive_directories(access: ClusterAccess, plan: Plan) -> None:
    """Raise Refused if the plan starts a container on a host whose backup directory hangs."""
    starts = (s for s in plan.steps if any(map(docker.is_container_start, s.commands())))
    hosts = {host.name: host for host in (access.reach.host(step.node) for step in starts)}
    for directory in backup_directories(access.settings).values():
        command = Command((*program("directory_state.sh"), directory))
        for name, host in hosts.items():
            if host.run(command, timeout_s=DOCKER_S, check=False).status not in (0, _MISSING):
                raise Refused(
                    f"The backup directory {directory} hangs or fails on {name}, so Docker cannot "
                    "start a node there. A node can run without that mount.",
                    next=Remedy(
                        f"repair the storage, or detach its mount point on {name} as in `sudo "
                        f"umount -l {shlex.quote(directory)}`"
                    ).then(AGAIN),
                )
