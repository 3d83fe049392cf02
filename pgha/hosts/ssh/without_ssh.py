"""Reads the SSH configuration with Paramiko if no `ssh` program is installed."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import paramiko

from pgha.hosts.ssh import openssh
from pgha.hosts.ssh.openssh import Jump, ResolvedConfig
from pgha.messages.errors import Unreachable


def load_config_lookup(file: Path) -> Callable[[Jump, tuple[Jump, ...]], ResolvedConfig]:
    """Return a lookup function that imitates `ssh -G`, with limited support for Match.

    Raises Unreachable if the configuration file cannot be read.
    """
    try:
        configuration = paramiko.SSHConfig.from_path(str(file))
    except FileNotFoundError:
        configuration = paramiko.SSHConfig()
    except (paramiko.SSHException, OSError, UnicodeDecodeError) as error:
        raise Unreachable(f"{file} cannot be read: {error}.") from None

    def lookup(jump: Jump, through: tuple[Jump, ...]) -> ResolvedConfig:
        found: dict[str, str | list[str]] = {**configuration.lookup(jump.name)}
        found |= {"user": jump.user} if jump.user else {}
        found |= {"port": str(jump.port)} if jump.port else {}
        found |= {"proxyjump": openssh.format_proxy_jump(through)} if through else {}
        return {
            key: tuple(value) if isinstance(value, list) else (value,)
            for key, value in found.items()
            # Paramiko returns None for `ProxyCommand none`.
            if value is not None
        }

    return lookup
