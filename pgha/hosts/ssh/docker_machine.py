"""Reads a machine's SSH parameters from docker-machine's store.

Sources: docker/machine, libmachine/drivers/base.go and drivers/{generic,virtualbox}.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.hosts.ssh.openssh import (
    DEFAULT_KEYS,
    GLOBAL_KNOWN_HOSTS,
    USER_KNOWN_HOSTS,
    Hop,
    LocalEnvironment,
)

# The SSH user of these drivers if config.json names none. All other drivers use root.
_USERS = {"virtualbox": "docker", "amazonec2": "ubuntu"}


@dataclass(frozen=True)
class MachineConfig:
    """The SSH parameters in a machine's config.json.

    address: the address to connect to.
    port: the SSH port.
    user: the account to log in as.
    key: the private key file; None to use the user's default keys and the SSH agent.
    """

    address: str
    port: int
    user: str
    key: Path | None


def config_path(store: Path, name: str) -> Path:
    """Return the path of a machine's config.json in docker-machine's store."""
    return store / "machines" / name / "config.json"


def parse_config(text: str, file: Path) -> MachineConfig:
    """Parse the text of a machine's config.json, whose path is `file`.

    Raises ValueError with the reason if the text is invalid.
    """
    try:
        whole = json.loads(text)
    except ValueError as error:
        raise ValueError(f"it is not valid JSON ({error})") from None
    driver = whole.get("Driver") if isinstance(whole, dict) else None
    if not isinstance(driver, dict):
        raise ValueError("it has no Driver")
    kind = whole.get("DriverName")
    # VirtualBox forwards the SSH port to the local loopback address, so IPAddress is not used.
    address = "127.0.0.1" if kind == "virtualbox" else _string_field(driver, "IPAddress")
    if not address:
        raise ValueError("its Driver has no IPAddress")
    port = driver.get("SSHPort") or 22
    if not isinstance(port, int) or isinstance(port, bool) or not 0 < port < 65536:
        raise ValueError("its SSHPort is not a valid port")
    key = _string_field(driver, "SSHKeyPath")
    if not key:
        # The generic driver leaves SSHKeyPath empty if it was given no key.
        key = _string_field(driver, "SSHKey") if kind == "generic" else str(file.parent / "id_rsa")
    return MachineConfig(
        address,
        port,
        _string_field(driver, "SSHUser") or _USERS.get(str(kind), "root"),
        Path(key) if key else None,
    )


def _string_field(driver: dict[str, object], name: str) -> str:
    value = driver.get(name)
    if value is None:
        return ""
    if not isinstance(value, str):
        raise ValueError(f"its {name} is not a string")
    return value


def read_config(store: Path, name: str) -> MachineConfig | None:
    """Return a machine's SSH parameters, or None if the store has no such machine.

    Raises OSError, and ValueError with the reason if config.json is invalid.
    """
    file = config_path(store, name)
    try:
        stored = parse_config(file.read_text(), file)
    except FileNotFoundError, NotADirectoryError:
        return None
    # A store copied from another computer has that computer's paths, but the key is next to
    # config.json.
    if (
        stored.key
        and not stored.key.exists()
        and (beside := file.parent / stored.key.name).exists()
    ):
        return replace(stored, key=beside)
    return stored


def direct_hop(stored: MachineConfig, here: LocalEnvironment, known_hosts: Path | None) -> Hop:
    """Return a direct hop to a machine in the store, ignoring the SSH configuration."""

    def at_home(files: tuple[str, ...]) -> tuple[Path, ...]:
        return tuple(here.home / file.removeprefix("~/") for file in files)

    address, port = stored.address, stored.port
    own = (known_hosts,) if known_hosts else at_home(USER_KNOWN_HOSTS)
    defaults = at_home(DEFAULT_KEYS)
    return Hop(
        address=address,
        port=port,
        user=stored.user,
        known_as=address if port == 22 else f"[{address}]:{port}",
        known_hosts=(*own, *map(Path, GLOBAL_KNOWN_HOSTS)),
        keys=(stored.key,) if stored.key else defaults,
        optional=() if stored.key else defaults,
        only_keys=stored.key is not None,
        agent=here.environ.get("SSH_AUTH_SOCK", ""),
    )


def ssh_command(stored: MachineConfig, known_hosts: tuple[str, ...]) -> tuple[str, ...]:
    """Return the `ssh` command line with which a user can log in to the machine.

    known_hosts: the ssh options that select the known_hosts file.
    """
    key = ("-o", "IdentitiesOnly=yes", "-i", str(stored.key)) if stored.key else ()
    place = ("-p", str(stored.port), f"{stored.user}@{stored.address}")
    return ("ssh", "-F", "none", *known_hosts, *key, *place)
