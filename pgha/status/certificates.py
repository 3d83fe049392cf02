"""The nodes' TLS certificates, as `inv certificates` and `status` report them.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.protocol.report import Certificate
from pgha.status.backups import format_utc_time
from pgha.status.state import ClusterState, NodeState

if TYPE_CHECKING:
    from rich.console import Console

DAY_S = 86_400.0
# Warn this long before a certificate expires. By then its renewal is a month overdue.
EXPIRY_WARNING_S = 30 * DAY_S


@dataclass(frozen=True)
class Certificates:
    """The TLS certificates of a cluster's nodes.

    nodes: the name and the certificate of each responding node.
    authority: the CA certificate with which clients verify every node, as PEM.
    """

    nodes: tuple[tuple[str, Certificate], ...]
    authority: str

    def __str__(self) -> str:
        return f"Certificates: {', '.join(name for name, _ in self.nodes) or 'none'}."

    def as_dict(self) -> dict[str, Any]:
        """Return the JSON document of `certificates --json` (docs/reference/json.md)."""
        return {
            "authority": self.authority,
            "nodes": [
                {
                    "name": name,
                    "names": list(certificate.names),
                    "ends": format_utc_time(certificate.ends),
                    "error": certificate.error or None,
                }
                for name, certificate in self.nodes
            ],
        }


def node_certificates(state: ClusterState) -> Iterator[tuple[str, Certificate]]:
    for node in state.answering:
        if node.report and node.report.certificate:
            yield node.name, node.report.certificate


def has_expired_certificate(node: NodeState | None) -> bool:
    return bool(
        node and node.report and node.report.certificate and node.report.certificate.expired
    )


def expired_certificate_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each expired certificate, which clients and other nodes reject."""
    for name, certificate in node_certificates(state):
        if certificate.expired:
            problem = _expiry_problem(name, certificate, "expired")
            yield replace(
                problem, message=f"{problem.message} Clients that verify it cannot connect."
            )


def expiring_certificate_problems(state: ClusterState, now_s: float) -> Iterator[Problem]:
    """Yield a warning for each certificate that expires soon, because its renewal is failing."""
    for name, certificate in node_certificates(state):
        if certificate.ends - now_s < EXPIRY_WARNING_S and not certificate.expired:
            verb = "expires" if certificate.ends > now_s else "expired"
            yield replace(_expiry_problem(name, certificate, verb), is_news=True)


def _expiry_problem(name: str, certificate: Certificate, verb: str) -> Problem:
    why = f": {certificate.error}" if certificate.error else ""
    ends = f"{verb} {format_utc_time(certificate.ends)}" if certificate.ends else "cannot be read"
    message = f"{name}'s certificate {ends}{why}."
    if certificate.issuer:
        message = f"The CA certificate {certificate.issuer} in {name}'s chain {ends}."
    renew = Remedy("renew the certificates in TLS_FILES").then(inv("apply"))
    return Problem(
        "certificate-ends", name, message, renew if certificate.supplied else inv("certificates")
    )


def print_certificates(certificates: Certificates, console: Console) -> None:
    """Print a table of the nodes' certificates, followed by any renewal errors."""
    from rich.table import Table

    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in ("node", "valid until", "valid for"):
        table.add_column(head)
    for name, each in certificates.nodes:
        table.add_row(name, format_utc_time(each.ends), " ".join(each.names))
    console.print(table, soft_wrap=not console.is_terminal)
    for name, each in certificates.nodes:
        if each.error:
            console.print(f"{name}: {each.error}", highlight=False)
