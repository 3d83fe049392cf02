"""Renders the nftables table of SWARM_FIREWALL, and compares it with what each host has."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address, ip_network

from pgha.checks.addresses import PRIVATE, interface_of, is_public, swarm_address
from pgha.checks.findings import fine, warning, wrong
from pgha.checks.site import HostFacts, Site
from pgha.checks.swarm import SWARM_PORT
from pgha.commands.base import Command, Secret
from pgha.commands.swarm_output import NO_SWARM
from pgha.hosts.host import Host
from pgha.hosts.reach import Reach
from pgha.hosts.root import RootAccess, find_root_access
from pgha.limits import DOCKER_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.provision.container import Provision
from pgha.provision.templating import render
from pgha.waiting import run_all_or_raise

NFT = ("env", "PATH=/usr/local/sbin:/usr/sbin:/sbin:/usr/bin", "nft")


@dataclass(frozen=True)
class FirewallNames:
    """The names of one cluster's nftables table, rules file and systemd unit."""

    cluster: str

    @property
    def table(self) -> str:
        return f"pgha-{self.cluster}"

    @property
    def rules(self) -> str:
        return f"/etc/pgha-{self.cluster}.nft"

    @property
    def unit(self) -> str:
        return f"pgha-{self.cluster}.firewall.service"

    @property
    def unit_file(self) -> str:
        return f"/etc/systemd/system/{self.unit}"


@dataclass(frozen=True)
class FirewallState:
    """The state of the cluster's firewall on one host.

    rules: the text of the rules file.
    unit: the text of the systemd unit file.
    booted: whether the host runs systemd.
    enabled: whether the systemd unit is enabled.
    has_nft: whether `nft` is installed.
    loaded: whether the table is loaded; None if that cannot be checked without root.
    root: the method of becoming root on the host, if there is one.
    others: the sources that each other cluster's table admits, by cluster.
    """

    rules: str = ""
    unit: str = ""
    booted: bool = False
    enabled: bool = False
    has_nft: bool = False
    loaded: bool | None = None
    root: RootAccess | None = None
    others: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    def blocking(self, address: str) -> list[str]:
        """Return the other clusters whose tables drop an address: one table's drop is final."""
        return [
            cluster
            for cluster, sources in self.others.items()
            if not any(ip_address(address) in ip_network(each, strict=False) for each in sources)
        ]

    def matches(self, rules: str, names: FirewallNames) -> bool:
        at_boot = not self.booted or (self.enabled and self.unit == unit_text(names))
        return self.rules == rules and at_boot and self.loaded is not False


def unit_text(names: FirewallNames) -> str:
    return render("firewall.service.j2", cluster=names.cluster, rules=names.rules)


def rules_text(site: Site, provision: Provision, host: HostFacts) -> str:
    """Render a host's nftables table.

    If the host joins the Swarm over a private link, the table admits that whole link; otherwise it
    admits only Swarm members.
    """
    settings, cluster = provision.settings, provision.topology.cluster
    addresses = {
        each.name: swarm_address(site, each, settings.swarm_interface) for each in site.hosts
    }
    listed = (member.address for each in site.hosts for member in each.swarm_nodes)
    members = {*addresses.values(), *listed} - {"", "0.0.0.0"}
    private = {each for each in members if ":" not in each and not is_public(each)}
    interface = interface_of(host, addresses[host.name]) if addresses[host.name] in private else ""
    swarms = [each.engine.swarm for each in site.hosts if each.engine and each.engine.swarm.manager]
    own = host.engine.swarm if host.engine else NO_SWARM
    return render(
        "firewall.nft.j2",
        cluster=cluster,
        table=FirewallNames(cluster).table,
        manager_port=own.remotes.get(own.node, "").rpartition(":")[2] or SWARM_PORT,
        data_port=next(iter(swarms), NO_SWARM).data_port,
        interface=interface,
        private=PRIVATE,
        sources=(
            *sorted(members - private if interface else members),
            *map(str, settings.swarm_allow),
        ),
    )


def all_members_known(site: Site, provision: Provision) -> bool:
    """Tell whether all Swarm members' addresses are known, so the firewall blocks no member."""
    wanted = provision.settings.swarm_interface
    joined = any(host.engine and host.engine.swarm.state != "inactive" for host in site.hosts)
    listed = not joined or any(host.swarm_nodes for host in site.hosts)
    return listed and all(swarm_address(site, host, wanted) for host in site.hosts)


def check_firewalls(
    site: Site, provision: Provision, firewalls: Mapping[str, FirewallState]
) -> Iterator[Problem]:
    """Yield `doctor`'s findings about each host's firewall."""
    if not provision.settings.swarm_firewall:
        message = (
            "Swarm listens on every interface. Unless your own firewall closes ports 2377, 7946 and"
            " 4789, outsiders can inject packets into the cluster's networks."
        )
        yield warning("firewall", None, message, Remedy("SWARM_FIREWALL=on").then(inv("apply")))
        return
    names = FirewallNames(provision.topology.cluster)
    for host in site.hosts if all_members_known(site, provision) else ():
        if firewalls[host.name].matches(rules_text(site, provision, host), names):
            unverified = "configured. Could not verify that nftables loaded them (requires root)"
            state = "loaded in nftables" if firewalls[host.name].loaded else unverified
            yield fine("firewall", host.name, f"Firewall rules for Swarm's ports are {state}.")
        elif host.engine and host.engine.swarm.state != "inactive":
            message = "The nftables table that closes Swarm's ports is missing or out of date."
            yield wrong("firewall", host.name, message, inv("apply"))


def fetch_firewall_states(
    reach: Reach, cluster: str, hosts: Iterable[str], sudo: Secret, *, wanted: bool
) -> dict[str, FirewallState]:
    """Read the firewall state of each host.

    Raises the error of the first host that does not respond.
    """
    jobs = {
        h: partial(_fetch_firewall_state, reach.host(h), FirewallNames(cluster), sudo, wanted)
        for h in hosts
    }
    return run_all_or_raise(jobs, timeout_s=2 * DOCKER_S)


def parse_other_tables(text: str, cluster: str) -> dict[str, tuple[str, ...]]:
    """Parse lines such as `/etc/pgha-shop.nft: ip saddr 192.0.2.7 return` into sources."""
    found = dict[str, tuple[str, ...]]()
    for other, rule in re.findall(r"^/etc/pgha-(\S+)\.nft:(.*)", text, re.MULTILINE):
        sources = re.findall(r"[0-9a-f]*[.:][0-9a-f.:/]+", rule.partition("saddr")[2])
        found[other] = (*found.get(other, ()), *sources)
    return {other: sources for other, sources in found.items() if other != cluster}


def _fetch_firewall_state(
    host: Host, names: FirewallNames, sudo: Secret, wanted: bool
) -> FirewallState:
    def read_file(file: str) -> str:
        return host.run(Command(("cat", file)), timeout_s=DOCKER_S, check=False).stdout

    def succeeds(*words: str, by: RootAccess | None = None) -> bool:
        command = (by or RootAccess()).of(Command(words))
        return host.run(command, timeout_s=DOCKER_S, check=False).status == 0

    tables = Command(("sh", "-c", "grep -Hs ' return$' /etc/pgha-*.nft"))
    said = host.run(tables, timeout_s=DOCKER_S, check=False).stdout
    others = parse_other_tables(said, names.cluster)
    if not (rules := read_file(names.rules)) and not wanted:
        return FirewallState(others=others)
    root = find_root_access(host, sudo)
    return FirewallState(
        rules,
        read_file(names.unit_file),
        booted=succeeds("test", "-d", "/run/systemd/system"),
        enabled=succeeds("systemctl", "--quiet", "is-enabled", names.unit),
        has_nft=succeeds(*NFT, "--version"),
        loaded=succeeds(*NFT, "list", "table", "inet", names.table, by=root) if root else None,
        root=root,
        others=others,
    )
