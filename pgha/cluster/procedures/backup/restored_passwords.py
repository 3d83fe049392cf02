"""Notices the applications' passwords that a restore in place takes back."""

from __future__ import annotations

import contextlib
from dataclasses import replace

from pgha.cluster.context import Context
from pgha.history.sentences import join_names
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError
from pgha.operations import own_passwords, policies
from pgha.operations.execute import Outcome, with_notes
from pgha.operations.rotate.old_secrets import plan_saving
from pgha.protocol import paths
from pgha.protocol.key_ring import key_id
from pgha.provision.actual import ActualNode, read_node
from pgha.status.state import ClusterState


def read_primary(context: Context, state: ClusterState) -> ActualNode | None:
    """Read the logins' verifiers; None if that fails, as it may before a restore."""
    if state.primary is not None:
        access, node = context.access, state.topology.node(state.primary.name)
        with contextlib.suppress(PghaError):
            return read_node(access.reach, access.provision, node, (str(paths.ROTATION),))
    return None


def with_restored_passwords(context: Context, before: ActualNode | None, done: Outcome) -> Outcome:
    """Name the logins that have an earlier password again, and let `doctor` follow them."""
    if not (before and before.verifiers and (after := read_primary(context, done.state))):
        return done
    own = own_passwords.roles_of(context.settings).values()
    revived = {
        login: stored
        for login, stored in after.verifiers.items()
        if login not in own and stored != before.verifiers.get(login)
    }
    if not revived:
        return done
    if (record := own_passwords.latest_record((after,))).serial:
        logins = (*record.logins, *map(key_id, revived.values()))
        plan = plan_saving(
            done.state.topology, replace(record, serial=record.serial + 1, logins=logins)
        )
        quiet = context.without_listener().changing
        quiet.change(policies.RESTORE, lambda _: plan, dry_run=False, hold=False)
    note = (
        f"These roles have the password of that time again: {join_names(sorted(revived))}. URLs "
        f"that were issued later no longer work. Set each one's password: {inv('user.passwords')}"
    )
    return with_notes(done, *done.plan.notes, note)
