"""Lists the secrets that a rotation leaves to a person."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from pgha.history.sentences import join_names
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.operations.databases.logins import Logins
from pgha.operations.own_passwords import rotation_date, verifier_in
from pgha.operations.rotate.plan import Swarm
from pgha.protocol.certificates.issuing import split_certificates
from pgha.protocol.key_ring import key_id
from pgha.protocol.rotation import RotationRecord
from pgha.settings.repositories import repositories
from pgha.settings.variables import BY_NAME, Settings

CHECK = "rotation"
BACKUP_KEYS = ("BACKUP_KEY", "BACKUP_2_KEY")
_NEW_REPOSITORY = "set a new {0}_KEY and a new, empty {0}_REPO in the env file"
_NEW_S3_KEY = "create a new access key, set {0}_S3_KEY and {0}_S3_SECRET"
_NEW_URL = "create a new URL at the receiver, set {0}"
# The variables that the nodes hold: what each gives access to, and what to do before `apply`.
_ON_THE_NODES = {
    **{
        f"{prefix}_{name}": (opens.format(prefix), change.format(prefix))
        for prefix in ("BACKUP", "BACKUP_2")
        for name, opens, change in (
            ("KEY", "opens every backup in {0}_REPO, new ones too", _NEW_REPOSITORY),
            ("S3_SECRET", "can read and delete the backups", _NEW_S3_KEY),
        )
    },
    "NOTIFY_URL": ("can send false alerts", _NEW_URL.format("NOTIFY_URL")),
    "HEARTBEAT_URL": ("can hide an outage", _NEW_URL.format("HEARTBEAT_URL")),
}
# The variables of which the nodes must keep no trace, so that `doctor` cannot follow them.
_ELSEWHERE = {
    "SUDO_PASSWORD": "run `passwd` on each host, and set the new password",
    "SSH_PASSPHRASE": "replace the SSH key that it protects, on each host",
    "SECRETS_COMMAND": "revoke the person's access to the password manager",
    "APT_SOURCE": "change the password in its URL, and set the new one",
}


@dataclass(frozen=True)
class Findings:
    """What the cluster has now.

    values: the secret variables, as `values_in_effect` returns them.
    roots: the content of ca.crt; "" without TLS.
    old_copies: the nodes that keep keys from before the last rotation in `aside/`.
    roles: the applications' roles that have a password.
    verifiers: each login's stored password.
    """

    values: Mapping[str, str] = field(repr=False)
    roots: str = ""
    old_copies: tuple[str, ...] = ()
    roles: Sequence[Logins] = ()
    verifiers: Mapping[str, str] = field(default_factory=dict, repr=False)


def _item(subject: str, message: str, remedy: str) -> Problem:
    return Problem(CHECK, None, message, remedy, subject=subject)


def _value(settings: Settings, name: str) -> str:
    value = BY_NAME[name].value_in(settings)
    return str(value.reveal() if hasattr(value, "reveal") else value)


def values_in_effect(settings: Settings, on_node: Mapping[str, str]) -> dict[str, str]:
    """Return the secret variables as a node has them, since the env file may not be applied yet."""
    return {name: on_node.get(name) or _value(settings, name) for name in _ON_THE_NODES}


def _secrets_in(name: str, value: str) -> list[str]:
    """Return a variable's secrets. NOTIFY_URL may have several."""
    return value.split() if name.endswith("_URL") else [value] * bool(value)


def secrets_to_follow(values: Mapping[str, str], roots: str) -> Iterator[str]:
    """Yield the secrets that a record lists, so that `doctor` can tell when they are replaced."""
    for name, value in values.items():
        yield from _secrets_in(name, value)
    yield from split_certificates(roots)


def is_from_before(record: RotationRecord, secret: str) -> bool:
    """Tell whether a variable's secret, or a root certificate, existed at the last rotation."""
    return bool(record.kept) and verifier_in(record, secret) in record.kept


def unchanged_variables(values: Mapping[str, str], record: RotationRecord) -> list[str]:
    """Return the variables that have had their value since the last rotation."""
    return [
        name
        for name, value in values.items()
        if any(is_from_before(record, each) for each in _secrets_in(name, value))
    ]


def still_open(settings: Settings, record: RotationRecord, found: Findings) -> Iterator[Problem]:
    """Yield what is left since the last rotation, as far as pgha can tell."""
    since = f"the rotation of {rotation_date(record)}"
    for name in unchanged_variables(found.values, record):
        opens, change = _ON_THE_NODES[name]
        revoke = "" if name in BACKUP_KEYS else ", and revoke the old one"
        remedy = Remedy(change).then(inv("apply"), revoke)
        yield _item(name, f"{name} has not changed since {since}. It {opens}.", remedy)
    yield from _role_items(record, since, found)
    if any(old := [is_from_before(record, root) for root in split_certificates(found.roots)]):
        yield _authority_item(settings, since, has_new_root=not all(old))
    if found.old_copies:
        message = (
            f"Old keys and passwords are kept in aside/ on {join_names(found.old_copies)}, beside "
            "old data."
        )
        yield _item("aside", message, inv("prune", older_than="0d"))


def _role_items(record: RotationRecord, since: str, found: Findings) -> Iterator[Problem]:
    def is_old(login: str) -> bool:
        return login in found.verifiers and key_id(found.verifiers[login]) in record.logins

    old = [each for each in found.roles if is_old(each.old) or is_old(each.new)]
    for name in (each.name for each in old if not each.can_log_in):
        message = f"The role {name} cannot log in, but would have its old password if it could."
        yield _item("roles", message, inv("user.password", name))
    if not (roles := [each for each in old if each.can_log_in]):
        return
    remedy = begin = inv("user.rotate", all=True)
    if under_way := [each for each in roles if each.is_under_way]:
        finish = inv("user.rotate", all=True, finish=True)
        remedy = Remedy("give the applications their second URLs").then(finish)
        # A second URL that was issued before the rotation is as old as the first.
        if under_way != roles or any(is_old(each.new) for each in under_way):
            remedy = remedy.then(begin)
    names = join_names([each.name for each in roles])
    yield _item("roles", f"These roles have a password from before {since}: {names}.", remedy)


def _authority_item(settings: Settings, since: str, *, has_new_root: bool) -> Problem:
    if settings.tls_files:
        message = f"The nodes have the same CA as at {since}, and perhaps the same private keys."
        remedy = Remedy("put certificates from a new CA into TLS_FILES").then(inv("apply"))
        return _item("TLS_FILES", message, remedy)
    message = f"The CA is older than {since}. Its key, and a node's, can impersonate the cluster."
    return _item("ca.key", message, finish_ca() if has_new_root else inv("rotate", ca=True))


def finish_ca(file: str = "the new CA file") -> Remedy:
    return Remedy(f"give every client {file}").then(inv("rotate", ca=True, finish=True))


def ssh_access(shells: Mapping[str, str], keys: Collection[str]) -> Iterator[Problem]:
    """Yield the item on the hosts' logins.

    shells: the `ssh` command for each host.
    keys: the comments of the keys in the operator's authorized_keys on those hosts.
    """
    if not shells:
        return
    listed = f" These keys can log in as you do: {', '.join(sorted(keys))}." * bool(keys)
    message = (
        f"Whoever can log in to {join_names(list(shells))} can read the new secrets.{listed} Check "
        "the other accounts too, and rotate again if you remove an access now."
    )
    edits = (
        re.sub("^ssh", "ssh -t", each) + " vi .ssh/authorized_keys" for each in shells.values()
    )
    yield _item("SSH", message, "\n".join(edits))


def out_of_sight(
    settings: Settings, swarm: Swarm | None, in_swarm: bool, copies: Sequence[str]
) -> Iterator[Problem]:
    """Yield what pgha cannot follow up.

    swarm: None if none of the cluster's hosts manages its Swarm.
    copies: the other env files that have one of the old passwords.
    """
    for number, own in repositories(settings).items():
        name = BACKUP_KEYS[number - 1]
        how = (
            f"open with the present {name}, even after it changes"
            if own.backup_key
            else "are not encrypted"
        )
        message = f"The backups in {own.backup_repo} {how}."
        remedy = (
            "revoke the access to that storage, and delete them once you have enough newer ones"
        )
        yield _item("backups", message, remedy)
    for name, remedy in _ELSEWHERE.items():
        value = _value(settings, name)
        if value and (name != "APT_SOURCE" or re.search(r"://[^/\s]+@", value)):
            yield _item(name, f"pgha cannot replace what {name} gives access to.", remedy)
    for env in copies:
        message = f"The cluster of {env} has one of the old passwords too."
        yield _item(
            "copies", message, f"rotate its secrets too, or destroy it: -e {shlex.quote(env)}"
        )
    if in_swarm and swarm is None:
        message = "None of the cluster's hosts manages the Swarm, so its CA was not replaced."
        yield _item("Swarm", message, "on a manager: docker swarm ca --rotate")
    if swarm and swarm.authority.is_external:
        message = "The Swarm has an external CA, so only its join tokens were replaced."
        yield _item("Swarm", message, "docker swarm ca --rotate --ca-cert FILE --external-ca …")
    if swarm and swarm.authority.autolocks:
        message = "The key that unlocks the Swarm's managers is the old one."
        yield _item("Swarm", message, f"on {swarm.manager}: docker swarm unlock-key --rotate")
