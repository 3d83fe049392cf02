"""Keeps a forgotten `-e` from silently selecting the built-in default cluster."""

from __future__ import annotations

import os
from collections.abc import Callable

from pgha.cluster.env_source import Source
from pgha.commands import docker
from pgha.limits import LOCAL_DOCKER_S
from pgha.messages.errors import Unreachable, Usage
from pgha.settings.variables import Mode, Settings


def require_explicit_env(
    settings: Settings, source: Source, warn: Callable[[str], None] | None
) -> None:
    """Raise Usage if a command fell back to the built-in env file although the project has others.

    Call it only for a command that named no env file. If the default cluster exists, this only
    warns.
    """
    names = sorted(path.stem for path in source.cwd.glob("env/*.env"))
    if source.path == source.own or not names:
        return
    if not _default_cluster_exists(settings):
        raise Usage(
            "No env file was selected. Set PGHA_ENV, or add one of these options to the command:",
            details=(
                *(f"-e {name}  (env/{name}.env)" for name in names),
                "-e default  (the built-in settings)",
            ),
        )
    if warn is not None:
        warn(
            "No env file was selected, so pgha is using its default settings (cluster "
            f"{settings.compose_project_name}). To use one of your env files, add "
            f"{' or '.join(f'-e {name}' for name in names)}."
        )


def _default_cluster_exists(settings: Settings) -> bool:
    """Tell whether the default cluster exists.

    MODE=ha counts as existing: it can only come from the environment, which then describes a
    cluster on purpose.
    """
    from pgha.hosts.local import LocalHost
    from pgha.provision.container import CLUSTER_LABEL

    if settings.mode is Mode.HA or os.path.isdir(settings.master_volume_etc_pgpool):
        return True
    containers = docker.ps({CLUSTER_LABEL: settings.compose_project_name})
    try:
        return bool(
            LocalHost().run(containers, timeout_s=LOCAL_DOCKER_S, check=False).stdout.strip()
        )
    except Unreachable:
        # A slow Docker engine may have the cluster, so the command must not be refused.
        return True
