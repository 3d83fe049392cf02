"""Compares the passwords of the cluster's own roles with the settings. Does no I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable
from datetime import UTC, datetime

from pgha.commands import scram
from pgha.commands.base import Secret
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.protocol import paths
from pgha.protocol.report import parse_json
from pgha.protocol.rotation import RotationRecord
from pgha.provision.actual import ActualNode
from pgha.provision.files import password_files
from pgha.settings.variables import Settings

SUPERUSER, REPLICATION, PCP = "POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD"
VARIABLES = (SUPERUSER, REPLICATION, PCP)


def passwords_of(settings: Settings) -> dict[str, Secret]:
    own = settings.postgres_password, settings.replication_password, settings.pcp_password
    return dict(zip(VARIABLES, own, strict=True))


def roles_of(settings: Settings) -> dict[str, str]:
    """Return the roles in PostgreSQL, by the variable of their password."""
    return {REPLICATION: settings.replication_user, SUPERUSER: settings.postgres_user}


def files_to_read(settings: Settings) -> tuple[str, ...]:
    own = (file.path for file in password_files(settings))
    return (*own, str(paths.PASSWORDS_BEGUN), str(paths.ROTATION))


def differing(settings: Settings, nodes: Collection[ActualNode], primary: str) -> tuple[str, ...]:
    """Return the variables whose password a node's file or a role on the primary does not have."""
    wanted, found = passwords_of(settings), set[str]()
    for node in nodes:
        for file in password_files(settings):
            if node.files.get(file.path) != file.content.reveal():
                found.add(REPLICATION if file.path == str(paths.PGPASS) else PCP)
        for variable, role in roles_of(settings).items() if node.name == primary else ():
            if not scram.matches_verifier(node.verifiers.get(role, ""), wanted[variable].reveal()):
                found.add(variable)
    return tuple(each for each in VARIABLES if each in found)


def is_interrupted(nodes: Iterable[ActualNode]) -> bool:
    """Tell whether a change of the passwords has begun but not finished."""
    return any(str(paths.PASSWORDS_BEGUN) in node.files for node in nodes)


def latest_record(nodes: Iterable[ActualNode]) -> RotationRecord:
    """Return the record of the last rotation. A damaged copy is ignored."""
    found = [RotationRecord()]
    for node in nodes:
        with contextlib.suppress(ValueError):
            found.append(parse_json(node.files.get(str(paths.ROTATION), ""), RotationRecord))
    return max(found, key=lambda each: each.serial)


def verifier_in(record: RotationRecord, value: str) -> str:
    """Return the form in which a record lists a secret."""
    return scram.verifier(value, bytes.fromhex(record.salt))


def was_replaced(record: RotationRecord, password: str) -> bool:
    return bool(record.replaced) and verifier_in(record, password) in record.replaced


def rotation_date(record: RotationRecord) -> str:
    return f"{datetime.fromtimestamp(record.at, UTC):%Y-%m-%d}"


def require_none_replaced(
    settings: Settings, variables: Iterable[str], record: RotationRecord
) -> None:
    """Raise Refused if an outdated env file would bring back a password that may have leaked."""
    wanted = passwords_of(settings)
    if old := [each for each in variables if was_replaced(record, wanted[each].reveal())]:
        raise Refused(
            f"Your env file is outdated. It has the {' and '.join(old)} that `rotate` replaced, "
            f"last on {rotation_date(record)}.",
            next=Remedy("get the current env file from a colleague, or with ", inv("recover-env")),
            unchanged=True,
        )
