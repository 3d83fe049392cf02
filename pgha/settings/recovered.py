"""Builds an env file from a cluster's description, which a node or a repository has. No I/O."""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from pgha.settings.destination import Destination
from pgha.settings.envfile import quote_value
from pgha.settings.new_file import PASSWORDS, render_env_file
from pgha.settings.variables import ALL_NODE_PREFIXES, BY_NAME

_SHARED_BACKUP_VARIABLES = ("BACKUP_SCHEDULE", "BACKUP_REHEARSE")


@dataclass(frozen=True)
class Recovered:
    """The text of an env file, and what the operator must know about it."""

    text: str
    notes: tuple[str, ...]


def _public_variables(description: Mapping[str, Any]) -> dict[str, str]:
    """Return the description's variables. A stolen host may have written it, so filter them."""
    found = description["variables"].items()
    kept = {n: str(v) for n, v in found if n in BY_NAME and not BY_NAME[n].local}
    # After `upgrade`, the node's programs are newer than its copy of the variables.
    return kept | {"POSTGRES_VERSION": str(int(description["major"]))}


def from_node(description: Mapping[str, Any], given: Mapping[str, str]) -> Recovered:
    """Return the env file of a running cluster.

    given: the variables from the operator's environment.
    """
    names = [name for name in description["secrets"] if name in BY_NAME and BY_NAME[name].masked]
    found = {n: str(v) for n, v in description["values"].items() if n in names}
    known = {n: v for n, v in found.items() if not BY_NAME[n].local}
    return _complete({**_public_variables(description), **known, **given}, names, "inv apply")


def from_repository(
    description: Mapping[str, Any], given: Mapping[str, str], hosts: Sequence[Destination]
) -> Recovered:
    """Return the env file of a lost cluster. The repository that was read becomes BACKUP_REPO.

    given: the variables from the operator's environment, and BACKUP_REPO.
    """
    old, names = _public_variables(description), list(description["secrets"])
    own, other = (
        ("BACKUP_2_", "BACKUP_") if description["repository"] == 2 else ("BACKUP_", "BACKUP_2_")
    )

    def repository_of(name: str) -> str:
        prefixes = (each for each in ("BACKUP_2_", "BACKUP_") if name.startswith(each))
        return "" if name in _SHARED_BACKUP_VARIABLES else next(prefixes, "")

    values = {n: v for n, v in old.items() if not repository_of(n)}
    values |= {n.replace(own, "BACKUP_", 1): v for n, v in old.items() if repository_of(n) == own}
    spare = {
        n.replace(other, "BACKUP_2_", 1): v for n, v in old.items() if repository_of(n) == other
    }
    moved, notes = _with_hosts(values, hosts)
    made = _complete({**moved, **given}, [n for n in names if not repository_of(n)], "")
    if "BACKUP_2_REPO" not in spare or "BACKUP_2_REPO" in given:
        return Recovered(made.text, (*notes, *made.notes))
    lost = [n.replace(other, "BACKUP_2_", 1) for n in names if repository_of(n) == other]
    lines = (
        f"# {name}={quote_value(value)}\n" for name, value in spare.items() if "\n" not in value
    )
    notes += (
        f"The other repository, {spare['BACKUP_2_REPO']}, is commented out, and may have later "
        f"commits. Unless it is lost, uncomment it{''.join(f', set {name}' for name in lost)}, "
        "so that the restore can compare the two.",
    )
    return Recovered(f"{made.text}\n{''.join(lines)}", (*notes, *made.notes))


def _with_hosts(
    values: Mapping[str, str], hosts: Sequence[Destination]
) -> tuple[dict[str, str], tuple[str, ...]]:
    """Move the nodes to new hosts, if there is one for each. The nodes keep their names."""
    prefixes = [
        p for p in ALL_NODE_PREFIXES if values.get(f"{p}_NODE", BY_NAME[f"{p}_NODE"].default)
    ]
    prefixes.sort(key=lambda prefix: prefix == "WITNESS")
    is_remote = values.get("MODE", BY_NAME["MODE"].default) == "ha"
    if not is_remote and not hosts:
        return dict(values), ()
    if not is_remote or len(hosts) != len(prefixes):
        where = f"{len(prefixes)} hosts" if is_remote else "the machine that runs pgha"
        return dict(values), (f"The cluster ran on {where}, so the file keeps its old hosts.",)
    moved = {f"{prefix}_SSH": str(host) for prefix, host in zip(prefixes, hosts, strict=True)}
    addresses = [name for name in ("PUBLISH", "SWARM_ALLOW", "SWARM_INTERFACE") if name in values]
    notes = (f"If the addresses have changed, check {' and '.join(addresses)} in the file.",)
    return {**values, **moved}, notes * bool(addresses)


def _complete(values: Mapping[str, str], secret_names: Sequence[str], applying: str) -> Recovered:
    """Give missing passwords new values, and name every secret that was not recovered.

    applying: the command that sets the new passwords; "" if the restore does.
    """
    missing = [name for name in secret_names if name not in values and name in BY_NAME]
    renewed = {name: secrets.token_hex(16) for name in missing if name in PASSWORDS}
    notes = [
        f"{name} cannot be recovered. Add it to the file, then: inv apply"
        for name in missing
        if name not in renewed
    ]
    if renewed:
        how = f"To set them: {applying}" if applying else "The restore sets them."
        notes.append(f"{', '.join(renewed)} cannot be recovered, and have new values. {how}")
    every = {**values, **renewed}
    return Recovered(render_env_file({n: every[n] for n in BY_NAME if n in every}), tuple(notes))
