"""Finds the risks of a settings change, for which `apply` asks first or refuses.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.apply.changes import ChangeSet, password_changes
from pgha.operations.apply.differences import PCP_LOGIN
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.effects import Impact
from pgha.operations.failover.switchover import lost_slots_warning
from pgha.provision.container import Provision
from pgha.settings.env_warnings import public_passwords
from pgha.status.state import ClusterState


@dataclass(frozen=True)
class ValueOrigins:
    """The variables whose values did not come from the env file.

    file: the env file's name.
    overridden: variables for which the shell has another value than the file.
    unset: variables that neither sets, so that they have their defaults.
    """

    file: str = ""
    overridden: Collection[str] = ()
    unset: Collection[str] = ()

    def shell_override_warning(self, names: Collection[str]) -> str:
        """Return a warning that names the passwords which the shell overrides, or "" if none."""
        found = " and ".join(name for name in names if name in self.overridden)
        return found and f"The cluster will use {found} from your shell, not from {self.file}."


def risk_warnings(
    state: ClusterState,
    provision: Provision,
    pairs: Mapping[str, NodeDiff],
    work: ChangeSet,
    origins: ValueOrigins,
) -> str:
    """Return the warnings that the user must confirm, or "" if nothing is at risk.

    Raises Refused if a password would go back to its default because its line is missing.
    """
    passwords = tuple(_changed_passwords(state, provision, pairs))
    public = set(public_passwords(provision.settings)).intersection(origins.unset)
    if missing := " and ".join(name for name in passwords if name in public):
        raise Refused(
            f"{origins.file} does not set {missing}, so the cluster would revert to the publicly "
            "known default password.",
            details=("Add the cluster's password to the file, or generate new passwords:",),
            next=inv("passwords"),
            unchanged=True,
        )
    found = (origins.shell_override_warning(passwords), switchover_slot_warning(state, work))
    return " ".join(filter(None, found))


def switchover_slot_warning(state: ClusterState, work: ChangeSet) -> str:
    """Return a warning about the logical slots lost if the changes move the primary, or ""."""
    moves = work.impact is Impact.SWITCHOVER
    return lost_slots_warning(state.primary) if state.primary and moves else ""


def _changed_passwords(
    state: ClusterState, provision: Provision, pairs: Mapping[str, NodeDiff]
) -> Iterator[str]:
    """Yield the names of the password variables that change; none in a stopped cluster."""
    if state.primary is None:
        return
    yield from (change.name for change in password_changes(state, provision, pairs))
    pair = pairs[state.primary.name]
    now, after = (files.get(PCP_LOGIN, "") for files in (pair.now.files, pair.wanted.files))
    # The file's format is `*:*:USER:PASSWORD`.
    if now and now.split(":", 3)[-1] != after.split(":", 3)[-1]:
        yield "PCP_PASSWORD"
