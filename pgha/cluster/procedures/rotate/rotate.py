"""`rotate`: replace every secret that pgha has made and that no application holds."""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.env_source import Source
from pgha.cluster.lockouts import read_lockouts
from pgha.cluster.long_run import LongRun
from pgha.cluster.procedures.rotate import remaining
from pgha.cluster.procedures.rotate.passwords import writable_source
from pgha.cluster.procedures.rotate.proof import try_on_all_nodes
from pgha.cluster.procedures.rotate.proxies import rotate_proxies
from pgha.cluster.procedures.rotate.swarm import read_swarm, rotate_swarm
from pgha.cluster.proxy_survey import survey_proxies
from pgha.cluster.rotation_guard import require_current_env_file
from pgha.commands import scram
from pgha.limits import DOCKER_S
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError
from pgha.messages.problem import Problem
from pgha.operations import own_passwords, policies, users
from pgha.operations.execute import after_steps
from pgha.operations.lockouts import Barrier
from pgha.operations.plan import Plan
from pgha.operations.primary import require_primary
from pgha.operations.rotate import keys, old_secrets, sessions
from pgha.operations.rotate import plan as planning
from pgha.operations.rotate.old_secrets import Password
from pgha.operations.rotate.remaining import CHECK, out_of_sight, secrets_to_follow
from pgha.operations.rotate.result import OldSecret, Rotation
from pgha.protocol import paths, verbs
from pgha.protocol.key_ring import key_id
from pgha.protocol.rotation import SECRETS
from pgha.provision.actual import read_actual, with_files_of_root
from pgha.provision.keys import generate_cluster_secrets
from pgha.settings.variables import Settings, Tls
from pgha.status.rotation import unfinished_rotations


@dataclass(frozen=True, repr=False)
class _Work:
    """What a run has found and chosen before its first change.

    values: the new passwords for the env file.
    settings: the settings with all new passwords.
    """

    now: keys.Nodes
    swarm: planning.Swarm | None
    values: dict[str, str]
    settings: Settings
    old_passwords: list[Password]


def rotate(shown: Context, *, dry_run: bool, confirm: Confirm | None) -> Rotation:
    """Run a rotation. See `Cluster.rotate`."""
    source, run = writable_source(shown), LongRun(shown, policies.ROTATE)
    with run.context.changing.locked_for_all(policies.ROTATE.name, dry_run=dry_run):
        work = _prepare(run, source)
        plan = planning.plan_rotation(run.state, shown.settings, work.swarm, _superusers(run))
        if dry_run:
            return Rotation(run.outcome(replace(plan, notes=_notes(source, work, dry_run=True))))
        run.confirm(plan, confirm)
        source.write({})  # A file that cannot be written must stop the command now.
        with after_steps(run.done):
            replaced = _replace(run, shown, source, work)
        left = tuple(_remaining(run, source, work))
    return Rotation(run.outcome(replace(plan, notes=_notes(source, work))), replaced, left)


def _prepare(run: LongRun, source: Source) -> _Work:
    """Read the cluster under its lock. Raises Refused."""
    access, settings = run.access, run.context.settings
    run.state = run.context.changing.settled()
    policies.require_preconditions(policies.ROTATE, run.state, settings.postgres_version)
    planning.require_all_nodes(
        run.state, must_stream=SECRETS not in unfinished_rotations(run.state)
    )
    if settings.local_proxy:
        planning.require_all_proxies(survey_proxies(access), run.state)
    if swarm := read_swarm(access):
        planning.require_whole_swarm(swarm)
    found = read_actual(access.reach, access.provision, old_secrets.FILES_TO_READ)
    now = {
        n.name: with_files_of_root(access.reach, n, found[n.name], old_secrets.FILES_OF_ROOT)
        for n in access.topology.nodes
    }
    in_use, outside = set(_passwords_in_use(run, now)), set(source.environ)
    new = partial(secrets.token_hex, 16)
    values = old_secrets.choose_passwords(settings, outside, in_use, now, new)
    require_current_env_file(access, run.state)  # Its other secrets may be the leaked ones.
    wanted = source.settings_with(values)
    return _Work(now, swarm, values, wanted, old_secrets.old_passwords(wanted, in_use, now))


def _passwords_in_use(run: LongRun, now: keys.Nodes) -> Iterator[Password]:
    """Yield the passwords in the nodes' files, and the env file's if a role has it."""
    settings = run.context.settings
    for name in now:
        values = run.access.world.nodes.query(name, verbs.Describe(), DOCKER_S)["values"]
        yield from ((each, values[each]) for each in own_passwords.VARIABLES if each in values)
    stored = now[require_primary(run.state).name].verifiers
    for variable, role in own_passwords.roles_of(settings).items():
        password = own_passwords.passwords_of(settings)[variable].reveal()
        if scram.matches_verifier(stored.get(role, ""), password):
            yield variable, password


def _superusers(run: LongRun) -> tuple[str, ...]:
    """Return the clients that are logged in with the superuser's password."""
    role = run.context.settings.postgres_user
    found = read_lockouts(run.access, run.state, (Barrier("", "", lambda c: c.role == role),))
    return tuple(name for effect in found if effect.loses_data for name in effect.objects)


def _replace(run: LongRun, shown: Context, source: Source, work: _Work) -> tuple[OldSecret, ...]:
    topology, found = run.access.topology, list[OldSecret]()
    new = generate_cluster_secrets(replace(work.settings, tls=Tls.OFF), topology)

    def carry_out(title: str, plan: Plan) -> None:
        with run.step(title):
            run.change(lambda _: plan)

    carry_out(planning.RECORD, _plan_recording(run, work))
    carry_out(planning.SSH_KEYS, keys.plan_ssh_keys(run.access.provision, work.now, new))
    rings = {name: keys.key_ring(node) for name, node in work.now.items()}
    carry_out(planning.AGENT_KEY, keys.plan_agent_key(topology, rings, new.agents))
    with run.step(planning.PASSWORDS):
        # Write the file first: a password that only the nodes knew would be lost.
        source.write(work.values)
        for context in (shown, run.context):
            context.adopt_passwords(work.settings)
        run.change(users.cluster_passwords(work.settings), hold=True)
    with run.step(planning.SESSIONS):
        _end_ssh_sessions(run)
        run.change(partial(sessions.plan_database_sessions, work.settings))
    carry_out(planning.PGPOOL_KEY, keys.plan_pgpool_key(topology, new.pgpool))
    if work.settings.local_proxy:
        with run.step(planning.PROXY_KEYS):
            found.append(rotate_proxies(run))
    if work.swarm:
        with run.step(planning.SWARM):
            found += rotate_swarm(run.access, work.swarm)
    with run.step(planning.PROOF):
        primary = require_primary(run.access.whole(patient=True)).name
        tried = try_on_all_nodes(run.access, verbs.TryOldSecrets(primary))
        run.log("Replaced the cluster's own passwords and keys")
        run.change(lambda _: old_secrets.plan_forgetting(topology))
    return (*tried, *found)


def _plan_recording(run: LongRun, work: _Work) -> Plan:
    primary = work.now[require_primary(run.state).name]
    values = remaining.read_values_in_effect(run.context, run.state)
    record = old_secrets.next_record(
        own_passwords.latest_record(work.now.values()),
        work.old_passwords,
        secrets_to_follow(values, primary.files.get(str(paths.AUTHORITY), "")),
        time.time(),
        secrets.token_hex(16),
    )
    record = replace(record, logins=tuple(map(key_id, primary.verifiers.values())))
    return old_secrets.plan_recording(run.access.topology, work.now, work.old_passwords, record)


def _end_ssh_sessions(run: LongRun) -> None:
    """End every SSH session in the containers, after closing those of this command."""
    reach = run.access.reach
    for node in run.access.topology.nodes:
        run.access.world.nodes.forget(node.name)
        reach.container(node.name).close()
        reach.host(node.name).run(
            keys.signal_command(node, "TERM", "sshd-session"), timeout_s=DOCKER_S
        )


def _remaining(run: LongRun, source: Source, work: _Work) -> Iterator[Problem]:
    try:
        yield from remaining.read_ssh_access(run.access)
        yield from remaining.read_still_open(run.context, run.access.whole(patient=True)) or ()
    except PghaError as error:  # The rotation is complete, so its result must still be shown.
        message = f"This list is incomplete. {error.message}"
        yield Problem(CHECK, None, message, inv("doctor"), subject="unknown")
    copies = remaining.env_files_with(source, [value for _, value in work.old_passwords])
    yield from out_of_sight(work.settings, work.swarm, run.access.topology.swarm, list(copies))


def _notes(source: Source, work: _Work, *, dry_run: bool = False) -> tuple[str, ...]:
    notes = list[str]()
    if work.values:
        told = source.told(work.values, dry_run=dry_run)
        notes.append(f"{told} Every operator needs this version of the file.")
    if outside := [each for each in own_passwords.VARIABLES if each not in work.values]:
        verb = "would get" if dry_run else "has"
        notes.append(f"The cluster {verb} the {', '.join(outside)} that you have set.")
    return tuple(notes)
