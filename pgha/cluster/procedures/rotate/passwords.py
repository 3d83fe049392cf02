"""`passwords`: give the cluster the env file's passwords, after replacing the default ones."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.env_source import Source
from pgha.commands import docker, pgpool
from pgha.limits import DOCKER_S
from pgha.messages.errors import Refused, Usage
from pgha.operations import own_passwords, policies, users
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan
from pgha.provision.actual import ActualNode, read_node
from pgha.provision.files import POOL_PASSWD
from pgha.settings.variables import Settings
from pgha.status.state import ClusterState
from pgha.waiting import Deadline, run_all_or_raise


def writable_source(context: Context) -> Source:
    """Return the env file for new passwords. Raises Usage, or Refused if the shell overrides it."""
    source = context.source
    if source is None:
        raise Usage("Cannot save new passwords: no env file is in use.")
    if shell := " ".join(name for name in own_passwords.VARIABLES if name in source.overridden):
        raise Refused(
            f"Your shell exports {shell}, which overrides {source.shown}.",
            next=f"unset {shell}",
            unchanged=True,
        )
    return source


def renew_cluster_passwords(context: Context, *, dry_run: bool) -> Outcome:
    """Replace default passwords in the env file, then apply the file's passwords to the nodes."""
    source = writable_source(context)
    settings, values = source.renewed(context.settings)

    def operation(state: ClusterState) -> Plan:
        plan = users.cluster_passwords(settings)(state)
        if plan.stages:
            plan = _plan_real_changes(context.access, settings, state)
        if not dry_run:
            # Write the file first: if the command were interrupted, a password known only to the
            # nodes would be lost.
            source.write(values)
            context.adopt_passwords(settings)
        return replace(plan, notes=(*plan.notes, source.told(values, dry_run=dry_run)))

    done = context.changing.change(policies.PASSWORDS, operation, dry_run=dry_run)
    if done.done and done.state.primary is not None:
        context.changing.remember(policies.PASSWORDS.name, done.state.primary.name, done.plan)
    return done


def _plan_real_changes(access: ClusterAccess, settings: Settings, state: ClusterState) -> Plan:
    assert state.primary is not None
    files = (*own_passwords.files_to_read(settings), POOL_PASSWD)
    jobs = {
        n.name: partial(
            read_node, access.reach, access.provision, state.topology.node(n.name), files
        )
        for n in state.answering
    }
    nodes = run_all_or_raise(jobs, timeout_s=2 * DOCKER_S).values()
    due = own_passwords.differing(settings, nodes, state.primary.name)
    own_passwords.require_none_replaced(settings, due, own_passwords.latest_record(nodes))
    if own_passwords.is_interrupted(nodes):
        plan = users.cluster_passwords(settings)(state)
        return replace(plan, title="Finish an interrupted change of the cluster's passwords")
    stale = {each for node in nodes for each in _stale_in_pgpool(access, settings, node)}
    if variables := [each for each in own_passwords.VARIABLES if each in due or each in stale]:
        return users.cluster_passwords(settings, variables)(state)
    return Plan("No password was changed: the cluster already has those of the env file")


def _stale_in_pgpool(access: ClusterAccess, settings: Settings, node: ActualNode) -> Iterator[str]:
    """Yield the variables whose password a node's Pgpool-II does not have."""
    roles, wanted = own_passwords.roles_of(settings), own_passwords.passwords_of(settings)
    encrypt = pgpool.encrypt_passwords(*(wanted[variable] for variable in roles))
    command = docker.exec_in(access.topology.node(node.name).container, encrypt)
    said = access.reach.host(node.name).answer(command, Deadline(DOCKER_S))
    try:
        entries = pgpool.parse_encrypted(said.stdout, len(roles))
    except ValueError:
        entries = ("",) * len(roles)  # The step that stores them shows the cause.
    stored = node.files.get(POOL_PASSWD, "").splitlines(keepends=True)
    for (variable, role), entry in zip(roles.items(), entries, strict=True):
        if pgpool.passwd_line(role, entry) not in stored:
            yield variable
