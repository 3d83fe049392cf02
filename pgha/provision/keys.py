"""What `init` makes by chance: SSH keys, the key of Pgpool-II's password file, a time stamp."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from pgha.commands.base import Secret
from pgha.commands.scram import verifier
from pgha.protocol.certificates.making import Issued, make_authority
from pgha.provision.certificates import certificates
from pgha.provision.own_certificates import own_authority, own_certificates
from pgha.settings.load import Settings
from pgha.settings.topology import Topology
from pgha.settings.variables import Tls

_SALT_BYTES = 16


@dataclass(frozen=True)
class KeyPair:
    """An ed25519 key: OpenSSH's armoured private text, and `ssh-ed25519 AAAA…`."""

    private: Secret
    public: str


@dataclass(frozen=True)
class Birth:
    """All that is decided once in a cluster's life.

    operator, host and node: each container's own, by the node's name. With the first one operators
    come into it, with the last one it asks others for WAL. agents: proves that a
    message is of this cluster's agent. pgpool: encrypts passwords in Pgpool-II's password file.
    stamp: when, in UTC, fit for a directory's name. superuser, replication: what PostgreSQL stores
    of these passwords. authority: signs the nodes' certificates (None: there is no TLS).
    copy_mark: the name of the file that tells a copy made by `restore --into`; "": it is none.
    """

    stamp: str
    operator: Mapping[str, KeyPair]
    host: Mapping[str, KeyPair]
    node: Mapping[str, KeyPair]
    agents: Secret
    pgpool: Secret
    superuser: Secret
    replication: Secret
    authority: Issued | None = None
    certificates: Mapping[str, Issued] = field(default_factory=dict)
    copy_mark: str = ""


def make_birth(settings: Settings, topology: Topology) -> Birth:
    """New keys for all of a cluster's nodes."""
    now = datetime.now(UTC)
    authority, made = None, dict[str, Issued]()
    if settings.tls is not Tls.OFF:
        authority = own_authority(settings) or make_authority(topology.cluster, now)
        made = issued(settings, authority, topology, topology.names)
    return Birth(
        stamp=_stamp_now(),
        operator={name: _key_pair() for name in topology.names},
        host={name: _key_pair() for name in topology.names},
        node={name: _key_pair() for name in topology.names},
        agents=Secret(secrets.token_hex(32)),
        pgpool=Secret(secrets.token_urlsafe(32)),
        superuser=new_verifier(settings.postgres_password),
        replication=new_verifier(settings.replication_password),
        authority=authority,
        certificates=made,
    )


def issued(
    settings: Settings, authority: Issued | None, topology: Topology, names: Iterable[str]
) -> dict[str, Issued]:
    """These nodes' certificates: from the operator's files, or new ones. Raises Usage."""
    if settings.tls_files and authority is not None:
        return own_certificates(settings, topology, names)
    return certificates(authority, topology, names, datetime.now(UTC))


def with_new_keys(birth: Birth, settings: Settings, topology: Topology, name: str) -> Birth:
    """The same, now, with new keys of one node."""
    certificate = issued(settings, birth.authority, topology, (name,))
    return replace(
        birth,
        stamp=_stamp_now(),
        operator={**birth.operator, name: _key_pair()},
        host={**birth.host, name: _key_pair()},
        node={**birth.node, name: _key_pair()},
        certificates={**birth.certificates, **certificate},
    )


def _stamp_now() -> str:
    """The time, in UTC, as a directory's name."""
    return datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")


def new_verifier(password: Secret) -> Secret:
    """What PostgreSQL stores of a password (SCRAM-SHA-256), with a new salt."""
    return Secret(verifier(password.reveal(), secrets.token_bytes(_SALT_BYTES)))


def _key_pair() -> KeyPair:
    """An ed25519 key."""
    # Paramiko reads ed25519 keys but makes none; it brings this library.
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    key = Ed25519PrivateKey.generate()
    private = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.OpenSSH,
        serialization.NoEncryption(),
    )
    public = key.public_key().public_bytes(
        serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
    )
    return KeyPair(Secret(private.decode()), public.decode())
