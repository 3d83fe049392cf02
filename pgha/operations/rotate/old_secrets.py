"""Decides which secrets are old, which passwords replace them, and what the nodes record."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.history.sentences import join_names
from pgha.messages.advice import AGAIN, Remedy
from pgha.messages.errors import Refused
from pgha.operations import own_passwords
from pgha.operations.own_passwords import verifier_in, was_replaced
from pgha.operations.plan import Plan, Run, stages, step_on_running_node
from pgha.operations.rotate import keys
from pgha.protocol import paths
from pgha.protocol.report import parse_json, to_json
from pgha.protocol.rotation import OldSecrets, RotationRecord
from pgha.provision.actual import ActualNode
from pgha.provision.files import (
    AUTHORIZED,
    KNOWN_HOSTS,
    OPERATOR_KEY,
    POOL_KEY,
    POSTGRES_HOME_SSH,
    SSH,
    File,
)
from pgha.settings.env_warnings import public_passwords
from pgha.settings.topology import Topology
from pgha.settings.variables import Settings

_FILE = str(paths.OLD_SECRETS)
_NODE_KEY, _HOST_KEY = f"{POSTGRES_HOME_SSH}/id_ed25519", f"{SSH}/ssh_host_ed25519_key.pub"
FILES_TO_READ = (
    *(keys.AGENT_KEY, keys.ACCEPTED_KEYS, POOL_KEY, _NODE_KEY, _HOST_KEY),
    *(AUTHORIZED, KNOWN_HOSTS, str(paths.ROTATION), str(paths.AUTHORITY)),
)
FILES_OF_ROOT = (_FILE, OPERATOR_KEY)
MOST_REPLACED = 60
# A variable, and a value that it has had.
Password = tuple[str, str]


def _recorded(node: ActualNode) -> OldSecrets:
    """Return what an interrupted rotation has recorded on a node."""
    try:
        return parse_json(node.files.get(_FILE, ""), OldSecrets)
    except ValueError:
        return OldSecrets()


def recorded_passwords(now: keys.Nodes) -> set[Password]:
    return {each for node in now.values() for each in _recorded(node).passwords}


def choose_passwords(
    settings: Settings,
    outside: Collection[str],
    in_use: Collection[Password],
    now: keys.Nodes,
    new: Callable[[], str],
) -> dict[str, str]:
    """Return new values for the passwords in the env file.

    outside: the variables that SECRETS_COMMAND or the environment sets. The operator must have
        replaced those; otherwise this raises Refused.
    in_use: the passwords that the nodes have. After an interruption, they may be the new ones.
    """
    record = own_passwords.latest_record(now.values())
    old = {value for _, value in recorded_passwords(now) or in_use}
    stale = [
        name
        for name, password in own_passwords.passwords_of(settings).items()
        if name in outside
        and (
            password.reveal() in old
            or was_replaced(record, password.reveal())
            or name in public_passwords(settings)
        )
    ]
    if stale:
        raise Refused(
            f"pgha cannot replace {join_names(stale)}, which your password manager or your shell "
            "provides.",
            details=("`openssl rand -hex 16` prints a suitable value. Each needs its own.",),
            next=Remedy("give them new values there").then(AGAIN),
            unchanged=True,
        )
    return {name: new() for name in own_passwords.VARIABLES if name not in outside}


def old_passwords(new: Settings, in_use: Iterable[Password], now: keys.Nodes) -> list[Password]:
    """Return the passwords that must be rejected afterwards."""
    kept = {(name, each.reveal()) for name, each in own_passwords.passwords_of(new).items()}
    return sorted({*in_use, *recorded_passwords(now)} - kept)


def next_record(
    last: RotationRecord, old: Iterable[Password], kept: Iterable[str], at: float, salt: str
) -> RotationRecord:
    """Return the record of a new rotation.

    kept: the secrets that only a person can replace.
    salt: is used unless the last record has one.
    """
    record = RotationRecord(last.serial + 1, at, last.salt or salt)
    replaced = dict.fromkeys((*last.replaced, *(verifier_in(record, value) for _, value in old)))
    unchanged = tuple(verifier_in(record, value) for value in kept)
    return replace(record, replaced=tuple(replaced)[-MOST_REPLACED:], kept=unchanged)


def _old_secrets(node: ActualNode, passwords: Iterable[Password]) -> OldSecrets:
    def joined(earlier: tuple[str, ...], *more: str) -> tuple[str, ...]:
        return tuple(dict.fromkeys((*earlier, *more)))

    known = _recorded(node)
    return OldSecrets(
        tuple(passwords),
        joined(known.agent_keys, *keys.key_ring(node).keys),
        joined(known.pgpool_keys, node.files[POOL_KEY]),
        joined(known.operator_keys, node.files[OPERATOR_KEY]),
        joined(known.node_keys, node.files[_NODE_KEY]),
        joined(known.host_keys, node.files[_HOST_KEY].strip()),
    )


def plan_recording(
    topology: Topology, now: Mapping[str, ActualNode], old: list[Password], record: RotationRecord
) -> Plan:
    """Plan the first part of a rotation, from which on `status` shows it as unfinished."""

    def files(name: str) -> Iterable[File]:
        yield File(_FILE, Secret(json.dumps(to_json(_old_secrets(now[name], old)))), "root")
        yield _record_file(record)

    title = "Record the old secrets"
    return Plan(
        title, stages(tuple(keys.write_step(title, n, files(n.name)) for n in topology.nodes))
    )


def _record_file(record: RotationRecord) -> File:
    return File(str(paths.ROTATION), Secret(json.dumps(to_json(record))))


def plan_saving(topology: Topology, record: RotationRecord) -> Plan:
    title, files = "Update the record of the last rotation", (_record_file(record),)
    return Plan(title, stages(tuple(keys.write_step(title, n, files) for n in topology.nodes)))


def plan_forgetting(topology: Topology) -> Plan:
    """Plan the last part of a rotation."""
    remove = Command(("sh", "-c", 'rm -f "$0" && sync "$1"', _FILE, SSH), user="root")
    steps = (
        step_on_running_node(
            f"Delete the old secrets on {n.name}",
            n.name,
            Run((docker.exec_in(n.container, remove),)),
        )
        for n in topology.nodes
    )
    return Plan("Delete the old secrets", stages(tuple(steps)))
