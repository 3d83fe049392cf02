"""Plans that install and remove the nftables table of SWARM_FIREWALL.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pgha.checks.addresses import swarm_address
from pgha.checks.firewall import (
    NFT,
    FirewallNames,
    FirewallState,
    all_members_known,
    rules_text,
    unit_text,
)
from pgha.checks.site import Site
from pgha.commands.base import SYNC_ETC, Command, write_file
from pgha.limits import DOCKER_S
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations.plan import Plan, Run, Step, stages, unchecked_step
from pgha.provision.container import Provision

_RELOAD = Command(("systemctl", "daemon-reload"))


def firewall(site: Site, provision: Provision, seen: Mapping[str, FirewallState]) -> Plan:
    """Plan to give every host the nftables table that the settings require.

    Raises Refused.
    """
    names = FirewallNames(provision.topology.cluster)
    _require_admission_by_neighbours(site, provision, seen)
    if not provision.settings.swarm_firewall:
        return plan_firewall_removal(names, seen, "To close them, set SWARM_FIREWALL=on.")
    if not all_members_known(site, provision):
        return Plan("", notes=("The firewall was not checked: a host or Swarm did not respond.",))
    wanted = {host.name: rules_text(site, provision, host) for host in site.hosts}
    due = (host for host, rules in wanted.items() if not seen[host].matches(rules, names))
    steps = tuple(_install_step(host, seen[host], wanted[host], names) for host in due)
    return Plan("Close Swarm's ports to other machines", stages(steps))


def _require_admission_by_neighbours(
    site: Site, provision: Provision, seen: Mapping[str, FirewallState]
) -> None:
    """Raise Refused if another cluster's table would keep a host from joining the Swarm."""
    for host in (h for h in site.hosts if h.engine and h.engine.swarm.state == "inactive"):
        address = swarm_address(site, host, provision.settings.swarm_interface)
        for name, has in seen.items() if address else ():
            if name != host.name and (blocking := has.blocking(address)):
                raise Refused(
                    f"On {name}, the firewall of the cluster {blocking[0]} blocks {host.name}. Add "
                    f"{address} to SWARM_ALLOW in that cluster's env file, and apply that file.",
                    next=AGAIN,
                )


def plan_firewall_removal(
    names: FirewallNames, seen: Mapping[str, FirewallState], advice: str = ""
) -> Plan:
    """Plan to remove the nftables table from every host that has it.

    advice: how to close the ports where no other cluster's table does.

    Raises Refused.
    """
    steps = tuple(_remove_step(host, has, names) for host, has in seen.items() if has.rules)
    opened = ", ".join(host for host, has in seen.items() if has.rules and not has.others)
    note = f"Swarm's ports are open on all interfaces of {opened} again. {advice}".strip()
    title = "Remove pgha's firewall rules for Swarm's ports"
    return Plan(title, stages(steps), notes=(note,) * bool(opened))


def _install_step(host: str, has: FirewallState, rules: str, names: FirewallNames) -> Step:
    if not has.has_nft:
        raise Refused(
            f"SWARM_FIREWALL=on needs nftables, which is missing on {host}.",
            next=Remedy("install it there; ", inv("setup"), " does that too"),
            unchanged=True,
        )
    # Write and load the rules in one command: a file that was never loaded would look finished.
    load = (
        "sh",
        "-c",
        'umask 022; cat > "$0.new" && "$@" -f "$0.new" && mv "$0.new" "$0"',
    )
    commands = [Command((*load, names.rules, *NFT), rules)]
    if has.booted:
        commands += (
            write_file(names.unit_file, unit_text(names)),
            _RELOAD,
            Command(("systemctl", "enable", "--now", names.unit)),
        )
    return _root_step(f"Load the nftables table {names.table} on {host}", host, has, commands)


def _remove_step(host: str, has: FirewallState, names: FirewallNames) -> Step:
    """Return the step that removes the table, its systemd unit and its rules file from a host.

    The rules file is removed last, because it shows the next run that work remains.
    """
    commands = list[Command]()
    if has.unit:
        disable = Command(("systemctl", "disable", "--now", names.unit))
        commands += (disable, Command(("rm", names.unit_file)), _RELOAD)
    if has.loaded:
        commands.append(Command((*NFT, "delete", "table", "inet", names.table)))
    commands.append(Command(("rm", names.rules)))
    return _root_step(f"Remove the nftables table {names.table} from {host}", host, has, commands)


def _root_step(title: str, host: str, has: FirewallState, commands: Sequence[Command]) -> Step:
    if has.root is None:
        raise Refused(
            f"SWARM_FIREWALL needs root on {host}.",
            details=("Set SUDO_PASSWORD, or use root as the host's SSH user.",),
            next=AGAIN,
            unchanged=True,
        )
    return unchecked_step(
        title, host, Run(tuple(map(has.root.of, (*commands, SYNC_ETC))), DOCKER_S)
    )
