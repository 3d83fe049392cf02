"""Loads the certificates that the user supplies from an external CA.

TLS_FILES names a local directory with ca.crt, and either NODE.crt and NODE.key for each node or one
all.crt and all.key. A .crt file that contains its key needs no .key file.

`certificate_validation`, and with it the `cryptography` library, is imported only if TLS_FILES is
set.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from pgha.commands.base import Secret
from pgha.hosts.account import expand_home
from pgha.messages.errors import Usage
from pgha.protocol.certificates import pem
from pgha.protocol.certificates.issuing import IssuedCertificate
from pgha.provision.certificates import certificate_names
from pgha.settings.topology import Topology
from pgha.settings.variables import Settings, Tls

if TYPE_CHECKING:
    from pgha.provision.certificate_validation import PemFile

_ALL = "all"


def user_authority(settings: Settings) -> IssuedCertificate | None:
    """Return the user's CA certificate, or None if pgha manages the cluster's CA.

    The result has no key, because only the user signs with this CA. Raises Usage.
    """
    if not settings.tls_files:
        return None
    from pgha.provision.certificate_validation import authority_text

    return IssuedCertificate(
        authority_text(_read_pem_file(expand_home(settings.tls_files) / "ca.crt")), Secret("")
    )


def user_certificates(
    settings: Settings, topology: Topology, names: Iterable[str]
) -> dict[str, IssuedCertificate]:
    """Return the user's certificate for each of these nodes, keyed by node name.

    Raises Usage if a file is missing or invalid.
    """
    from pgha.provision.certificate_validation import require_name, validated_certificate

    place = expand_home(settings.tls_files)
    ca, found = _read_pem_file(place / "ca.crt"), dict[str, IssuedCertificate]()
    for name in names:
        stem = name if (place / f"{name}.crt").exists() else _ALL
        crt, key = _read_pem_file(place / f"{stem}.crt"), place / f"{stem}.key"
        is_one_file = not key.exists() and any(block.is_key for block in crt.blocks())
        found[name] = validated_certificate(crt, crt if is_one_file else _read_pem_file(key), ca)
        # Without TLS_NAMES, clients may use a name for the node that pgha does not know.
        if settings.tls_names:
            known_as = certificate_names(topology, topology.node(name))
            require_name(crt, found[name], known_as, "the node's names or any of TLS_NAMES")
        if settings.public_name:
            require_name(crt, found[name], (settings.public_name,), "PUBLIC_NAME")
    return found


def require_valid_user_certificates(settings: Settings, topology: Topology) -> None:
    """Raise Usage if TLS_FILES is set and any node's certificate is missing or invalid."""
    if settings.tls is not Tls.OFF and user_authority(settings):
        user_certificates(settings, topology, topology.names)


def _read_pem_file(file: Path) -> PemFile:
    from pgha.provision.certificate_validation import PemFile

    try:
        return PemFile(file, pem.decode_file(file.read_bytes()))
    except OSError as error:
        raise Usage(f"{file} (TLS_FILES): {(error.strerror or str(error)).lower()}.") from error
