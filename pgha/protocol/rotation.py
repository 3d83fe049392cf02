"""What the nodes keep of a rotation of secrets (docs/internals/rotate.md)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypedDict

# What a node's report says is unfinished.
SECRETS, AUTHORITY = "secrets", "authority"
# The results of trying an old secret. It is untested if the new one did not work there either.
REJECTED, ACCEPTED, UNTESTED = "rejected", "accepted", "untested"


@dataclass(frozen=True, repr=False)
class OldSecrets:
    """The secrets that a node had before an unfinished rotation, so that they can be tried.

    passwords: pairs of a variable and a value.
    operator_keys, node_keys: private SSH keys.
    host_keys: public SSH keys.
    """

    passwords: tuple[tuple[str, str], ...] = ()
    agent_keys: tuple[str, ...] = ()
    pgpool_keys: tuple[str, ...] = ()
    operator_keys: tuple[str, ...] = ()
    node_keys: tuple[str, ...] = ()
    host_keys: tuple[str, ...] = ()


@dataclass(frozen=True)
class RotationRecord:
    """What the last rotation found. Of the nodes' copies, the one with the highest serial counts.

    at: when it began, in seconds since 1970.
    salt: that of all the verifiers below, in hexadecimal.
    replaced: SCRAM verifiers of the passwords that rotations have replaced, the newest last.
    kept: SCRAM verifiers of the secrets that only a person can replace.
    logins: digests of the verifiers that the applications' logins had.
    """

    serial: int = 0
    at: float = 0.0
    salt: str = ""
    replaced: tuple[str, ...] = ()
    kept: tuple[str, ...] = ()
    logins: tuple[str, ...] = ()


class AttemptResult(TypedDict):
    """The outcome of trying the old values of one secret at one place."""

    secret: str
    where: str
    result: str
