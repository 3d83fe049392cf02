"""Creates a cluster's own certificate authority (CA), and issues node certificates.

The `cryptography` library is imported only inside the functions that need it, so that a node's
agent does not load its X.509 part.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import TYPE_CHECKING

from pgha.commands.base import Secret

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

# Browsers limit a certificate's lifetime to 398 days, and some libraries have adopted that limit.
CERTIFICATE_LIFETIME = timedelta(days=397)
AUTHORITY_LIFETIME = timedelta(days=20 * 365)
# Certificates are backdated by this much, because clients' clocks differ.
BACKDATE = timedelta(days=1)


@dataclass(frozen=True)
class IssuedCertificate:
    """A certificate and its private key.

    certificate: the certificate, as PEM.
    key: the private key, as PEM.
    """

    certificate: str
    key: Secret


@dataclass(frozen=True)
class CertificateInfo:
    """The facts that are read from a certificate.

    ends: the expiry time.
    names: the host names and IP addresses for which the certificate is valid.
    begins: the start of its validity.
    """

    ends: datetime
    names: frozenset[str]
    begins: datetime = field(default=datetime.min.replace(tzinfo=UTC), compare=False)


def create_authority(cluster: str, now: datetime, *, succeeds: bool = False) -> IssuedCertificate:
    """Create a CA that can sign the certificates of a cluster's nodes, but no other CA.

    succeeds: clients will have it beside an earlier CA. It then gets a name of its own, because
        some of them look a root up by its name alone.
    """
    from cryptography import x509

    key = _new_key()
    suffix = f" {now:%Y%m%dT%H%M%SZ}" * succeeds
    name = _common_name(f"pgha {cluster}"[: _MAX_COMMON_NAME_LENGTH - len(suffix)] + suffix)
    usage = _key_usage(signs_certificates=True)
    builder = (
        _new_builder(name, name, key, now, AUTHORITY_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
    )
    return _sign_certificate(builder, key, key)


def create_identity(names: Iterable[str]) -> IssuedCertificate:
    """Create a self-signed certificate for peers to pin. It is valid whatever their clocks say."""
    from cryptography import x509

    key, name = _new_key(), _common_name(f"pgha proxy {x509.random_serial_number():x}")
    builder = _new_builder(name, name, key, datetime(1970, 1, 2, tzinfo=UTC), timedelta(2_900_000))
    alternatives = x509.SubjectAlternativeName(map(_alternative_name, names))
    builder = builder.add_extension(alternatives, critical=False)
    no_ca = x509.BasicConstraints(ca=False, path_length=None)
    return _sign_certificate(builder.add_extension(no_ca, critical=True), key, key)


def issue(
    authority: IssuedCertificate, name: str, names: Iterable[str], now: datetime
) -> IssuedCertificate:
    """Issue a node's certificate.

    name: the node's name.
    names: the host names and IP addresses by which clients may connect to the node.
    """
    from cryptography import x509
    from cryptography.x509.oid import ExtendedKeyUsageOID

    parent = x509.load_pem_x509_certificate((own_root(authority) or authority.certificate).encode())
    signer, key = _read_key(authority.key), _new_key()
    above = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    purposes = x509.ExtendedKeyUsage(
        [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    )
    builder = (
        _new_builder(
            _common_name(name[:_MAX_COMMON_NAME_LENGTH]),
            parent.subject,
            key,
            now,
            CERTIFICATE_LIFETIME,
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(purposes, critical=False)
        .add_extension(above, critical=False)
        .add_extension(
            x509.SubjectAlternativeName(list(map(_alternative_name, names))), critical=False
        )
    )
    return _sign_certificate(builder, key, signer)


def split_certificates(text: str) -> tuple[str, ...]:
    """Return the certificates of a PEM file, each as PEM."""
    return tuple(re.findall(r"(?s)-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----\n", text))


def own_root(authority: IssuedCertificate) -> str:
    """Return the root that belongs to the CA's key; "" if there is none.

    ca.crt has two roots while the CA changes.
    """
    from cryptography import x509

    public = _read_key(authority.key).public_key() if authority.key.reveal() else None
    roots = split_certificates(authority.certificate)
    return next(
        (r for r in roots if x509.load_pem_x509_certificate(r.encode()).public_key() == public), ""
    )


def parse_certificate(certificate: str) -> CertificateInfo:
    """Return a PEM certificate's expiry time and names.

    Raises ValueError if the text is not a certificate.
    """
    from cryptography import x509

    found = x509.load_pem_x509_certificate(certificate.encode())
    try:
        of_type = x509.SubjectAlternativeName
        names = found.extensions.get_extension_for_class(of_type).value
    except x509.ExtensionNotFound:
        return CertificateInfo(found.not_valid_after_utc, frozenset(), found.not_valid_before_utc)
    values = (str(name.value) for name in names)
    return CertificateInfo(found.not_valid_after_utc, frozenset(values), found.not_valid_before_utc)


# The maximum length of a common name (RFC 5280, appendix A.1, ub-common-name).
_MAX_COMMON_NAME_LENGTH = 64


def _new_builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: EllipticCurvePrivateKey,
    now: datetime,
    lifetime: timedelta,
) -> x509.CertificateBuilder:
    from cryptography import x509

    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now.astimezone(UTC) - BACKDATE)
        .not_valid_after(now.astimezone(UTC) + lifetime)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _sign_certificate(
    builder: x509.CertificateBuilder, key: EllipticCurvePrivateKey, signer: EllipticCurvePrivateKey
) -> IssuedCertificate:
    from cryptography.hazmat.primitives import hashes, serialization

    certificate = builder.sign(signer, hashes.SHA256())
    text = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    pem = certificate.public_bytes(serialization.Encoding.PEM)
    return IssuedCertificate(pem.decode(), Secret(text.decode()))


def _new_key() -> EllipticCurvePrivateKey:
    from cryptography.hazmat.primitives.asymmetric import ec

    return ec.generate_private_key(ec.SECP256R1())


def _read_key(key: Secret) -> EllipticCurvePrivateKey:
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

    found = serialization.load_pem_private_key(key.reveal().encode(), None)
    if not isinstance(found, EllipticCurvePrivateKey):
        raise ValueError("The CA's private key is not an ECDSA key, so pgha cannot sign with it.")
    return found


def _common_name(text: str) -> x509.Name:
    from cryptography import x509
    from cryptography.x509.oid import NameOID

    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _alternative_name(name: str) -> x509.GeneralName:
    from cryptography import x509

    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    from cryptography import x509

    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
