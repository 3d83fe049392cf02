"""Compares the DNS records of PUBLIC_NAME with the hosts' addresses."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping, Set
from functools import partial
from ipaddress import ip_address

from pgha.checks.findings import fine, warning, wrong
from pgha.limits import DOCTOR_S
from pgha.messages.errors import PghaError, Unreachable
from pgha.messages.problem import Problem
from pgha.provision.container import Provision
from pgha.waiting import at_once

_CHECK = "public-name"


def check_public_name(provision: Provision) -> tuple[Problem, ...]:
    """Resolve PUBLIC_NAME and the hosts from this machine, and return the findings."""
    name, nodes = provision.settings.public_name, provision.topology.nodes
    if not name:
        return ()
    hosts = {n.name: n.public_host for n in nodes if n.outside and not n.outside.unknown}
    jobs = {host: partial(_resolve, host) for host in (name, *hosts.values())}
    answers = at_once(jobs, timeout_s=DOCTOR_S)
    if isinstance(records := answers[name], PghaError):
        remedy = f"create an A record of {name} for each of {', '.join(hosts.values())}"
        return (wrong(_CHECK, None, records.message, remedy),)
    found = {host: answer for host, answer in answers.items() if not isinstance(answer, PghaError)}
    addresses = {n.name: found.get(hosts.get(n.name, ""), frozenset()) for n in nodes}
    return tuple(check_records(name, records, addresses))


def _resolve(name: str) -> frozenset[str]:
    try:
        return frozenset(str(each[4][0]) for each in socket.getaddrinfo(name, None))
    except OSError as error:
        raise Unreachable(f"Could not resolve {name}: {error.strerror}.") from error


def check_records(name: str, records: Set[str], nodes: Mapping[str, Set[str]]) -> Iterator[Problem]:
    """Compare the addresses of a DNS name with each node's addresses, empty if unknown."""
    ipv4 = {node: sorted(a for a in own if ":" not in a) for node, own in nodes.items()}
    missing = {node: own for node, own in ipv4.items() if records.isdisjoint(own)}
    foreign = sorted(records - {address for own in ipv4.values() for address in own})
    if not missing and not foreign:
        yield fine(_CHECK, None, f"{name} resolves to all {len(nodes)} hosts.")
    elif len(foreign) == len(missing) and all(
        _could_belong_to_host(own, foreign) for own in missing.values()
    ):
        message = (
            f"{name} resolves to {', '.join(foreign)}, and pgha could not confirm that these "
            f"addresses belong to {', '.join(missing)}. The DNS records may still be correct if a "
            "host is down or behind NAT."
        )
        yield warning(_CHECK, None, message, "compare the records with the hosts' public addresses")
    else:
        for node, own in missing.items():
            remedy = f"add an A record for {name} pointing to {own[0] if own else node}"
            yield wrong(_CHECK, node, f"{name} has no DNS record for {node}.", remedy)
        for address in foreign:
            message = f"{name} resolves to {address}, which is not the address of any node."
            yield wrong(_CHECK, None, message, f"remove the record that points {name} to {address}")


def _could_belong_to_host(host_addresses: list[str], unmatched: list[str]) -> bool:
    """Tell whether the unmatched addresses could belong to a host, for example behind NAT."""
    public = all(":" not in address and ip_address(address).is_global for address in unmatched)
    return not host_addresses or (public and ip_address(host_addresses[0]).is_private)
