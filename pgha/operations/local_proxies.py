"""Compares the hosts' proxies and gateways with the settings. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from functools import cached_property

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_output import ContainerInfo, EngineInfo
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import PghaError
from pgha.messages.problem import Problem
from pgha.operations.plan import Run, Step, unchecked_step
from pgha.protocol.proxy import Peer, ProxyConfig, ProxyState
from pgha.provision import local_proxy
from pgha.provision.container import Provision
from pgha.provision.local_proxy import GATEWAY, PROXY, PROXY_LABEL, container_name, control_command
from pgha.status.document import ProxyStatus
from pgha.status.state import ClusterState
from pgha.status.updates import latest_record, update_remedy, vulnerability_problems


class Use(Enum):
    """What a host is for. A FORMER one is no longer in APP_HOSTS, but a gateway still admits it."""

    DATABASE, APPLICATION, FORMER = range(3)


@dataclass(frozen=True)
class ProxyHost:
    """What a host has.

    containers, states: by kind, PROXY or GATEWAY. Only a container that responds has a state.
    engine: read only if there are application hosts.
    namesakes: the other containers that have the proxy's name on one of its networks.
    lacks_docker: the host responds, but its Docker is missing or stopped.
    """

    name: str
    use: Use
    error: PghaError | None = None
    containers: Mapping[str, ContainerInfo] = field(default_factory=dict)
    states: Mapping[str, ProxyState] = field(default_factory=dict)
    networks: tuple[str, ...] = ()
    engine: EngineInfo | None = None
    namesakes: tuple[str, ...] = ()
    lacks_docker: bool = False

    @property
    def swarm_address(self) -> str:
        return self.engine.swarm.address if self.engine else ""


@dataclass(frozen=True)
class ProxyStep:
    """A step on a host.

    interrupts: it ends sessions, so it needs confirmation.
    """

    host: str
    step: Step
    interrupts: bool = False
    needs_image: bool = False


@dataclass(frozen=True)
class Proxies:
    """The proxies as they were found.

    version: that of the proxy in the current image; "" accepts any.
    may_interrupt: the plan may end sessions, and take access away.
    """

    provision: Provision
    found: Sequence[ProxyHost]
    version: str = ""
    may_interrupt: bool = True

    @cached_property
    def hosts(self) -> list[ProxyHost]:
        """The hosts to manage. Of two names for one host, the first counts."""
        seen, kept = set[str](), list[ProxyHost]()
        for host in self.found:
            keys = {c.id for c in host.containers.values()}
            keys |= {host.engine.swarm.node} - {""} if host.engine else set()
            if not (keys & seen or host.error or self.serves_another_cluster(host)):
                kept.append(host)
            seen |= keys
        return kept

    def serves_another_cluster(self, host: ProxyHost) -> bool:
        """Tell whether a proxy works for a cluster of the same name, as in a recovery drill."""
        if host.use is Use.DATABASE or not (state := host.states.get(PROXY)) or not state.primary:
            return False
        ours = {each.certificate for each in self._states(GATEWAY)}
        theirs = {each.certificate for each in state.config.nodes} - {""}
        return bool(theirs) and not any(own in pinned for own in ours for pinned in theirs)

    def _states(self, kind: str) -> list[ProxyState]:
        return [host.states[kind] for host in self.found if kind in host.states]

    def _wants(self, host: ProxyHost, kind: str) -> bool:
        settings, nodes = self.provision.settings, self.provision.topology.data_nodes
        if kind == PROXY:
            return settings.local_proxy and host.use is not Use.FORMER
        has_clients = settings.local_proxy and any(
            each.use is Use.APPLICATION for each in self.found
        )
        return has_clients and any(node.host == host.name for node in nodes)

    def _step(self, host: ProxyHost, what: str, *commands: Command, fails: str = "") -> ProxyStep:
        nodes = (n.name for n in self.provision.topology.nodes if n.host == host.name)
        run = Run(commands, self.provision.settings.compose_http_timeout, fails=fails)
        step = unchecked_step(f"{what} on {host.name}", next(nodes, host.name), run)
        return ProxyStep(host.name, step)

    def container_steps(self) -> list[ProxyStep]:
        """Return the steps that create, replace and remove containers."""
        steps = (self._container_step(h, kind) for h in self.hosts for kind in (PROXY, GATEWAY))
        return [each for each in steps if each and (self.may_interrupt or not each.interrupts)]

    def _container_step(self, host: ProxyHost, kind: str) -> ProxyStep | None:
        found, state = host.containers.get(kind), host.states.get(kind)
        spec = local_proxy.container_spec(self.provision, kind, host.swarm_address)
        commands = [docker.remove(spec.name, force=True)] * bool(found)
        if not self._wants(host, kind):
            commands.append(docker.volume_remove(spec.name))
            if kind == PROXY:
                commands.append(docker.network_prune({PROXY_LABEL: spec.name}))
            step = self._step(host, f"Remove the {kind}", *commands)
            return replace(step, interrupts=True) if found else None
        if kind == GATEWAY and not host.swarm_address:
            return None
        is_current = state is not None and self.version in ("", state.version)
        if found and is_current and found.labels.get(PROXY_LABEL) == spec.labels[PROXY_LABEL]:
            return None
        if kind == PROXY and spec.attachment.network not in host.networks:
            labels = {PROXY_LABEL: spec.name}
            commands.append(docker.network_create(spec.attachment.network, "", labels))
        runs = bool(found and found.running)
        what = f"{'Replace' if runs else 'Start'} the {kind}"
        step = self._step(host, what, *commands, docker.run_service(spec))
        return replace(step, interrupts=runs, needs_image=host.use is not Use.DATABASE)

    def update_steps(self) -> list[ProxyStep]:
        """Return the steps that configure the running containers, and attach their networks."""
        return [
            step
            for host in self.hosts
            for kind in host.states
            if self._wants(host, kind)
            for step in self._update_steps(host, kind)
        ]

    def _update_steps(self, host: ProxyHost, kind: str) -> Iterator[ProxyStep]:
        topology, name = self.provision.topology, container_name(self.provision, kind)
        has, wanted = host.states[kind].config, self._config(host, kind)
        attached = host.containers[kind].networks
        if has.network != wanted.network and has.network in attached:
            leave = docker.network_disconnect(has.network, name)
            if self.may_interrupt:
                what = f"Detach the proxy from {has.network}"
                yield replace(self._step(host, what, leave), interrupts=True)
            else:
                wanted = replace(wanted, network=has.network)
        join = docker.network_connect(docker.Attachment(topology.frontend_network), name)
        joins = host.use is Use.DATABASE and topology.frontend_network not in attached
        if joins or has != wanted:
            commands = (*[join] * joins, control_command(name, wanted))
            yield self._step(host, f"Configure the {kind}", *commands)
        if wanted.network in host.networks and wanted.network not in attached:
            yield from self._attach_steps(host, name, wanted.network)

    def _attach_steps(self, host: ProxyHost, name: str, network: str) -> Iterator[ProxyStep]:
        """With two containers under one name, half of the writes would go to another database."""
        topology = self.provision.topology
        helper = replace(self.provision, image=host.containers[PROXY].image_id)
        words = ("sh", "-c", '! getent hosts "$0."', topology.alias)
        yield self._step(
            host,
            f"Check that {topology.alias} is unused in {network}",
            helper.run_helper(words, user="postgres", network=network),
            fails=f"Another container is named {topology.alias} in the network {network} on "
            f"{host.name}. Remove it, or set PGPOOL_ALIAS.",
        )
        attachment = docker.Attachment(network, None, (topology.alias, topology.pooler_alias))
        join = docker.network_connect(attachment, name)
        yield self._step(host, f"Attach the proxy to {network}", join, control_command(name))

    def _config(self, host: ProxyHost, kind: str) -> ProxyConfig:
        if kind == GATEWAY:
            return local_proxy.gateway_config(self.provision, host.name, self._clients, self._offer)
        is_near = host.use is Use.DATABASE
        config = local_proxy.proxy_config(self.provision) if is_near else self._offer
        # A proxy of pgha 0.5.0 lists no programs, and would not store the name.
        return replace(config, host=host.name) if host.states[PROXY].programs else config

    @cached_property
    def _offer(self) -> ProxyConfig:
        """The application hosts' configuration. An unreachable gateway stays as it was."""
        known = [replace(h.states[PROXY].config, host="") for h in self.hosts if PROXY in h.states]
        known += filter(None, (each.config.offer for each in self._states(GATEWAY)))
        last = max(known, key=lambda each: each.serial, default=ProxyConfig())
        peers = {each.name: each for each in last.nodes if each.certificate}
        for host in (each for each in self.hosts if GATEWAY in each.states):
            address, port, _ = host.containers[GATEWAY].labels[PROXY_LABEL].split()[1].split(":")
            pinned = host.states[GATEWAY].certificate + host.states[GATEWAY].next_certificate
            peers[host.name] = Peer(host.name, address, int(port), pinned)
        nodes = tuple(peers[n.name] for n in self.provision.topology.data_nodes if n.name in peers)
        wanted = replace(local_proxy.proxy_config(self.provision, nodes), serial=last.serial)
        return wanted if wanted == last else replace(wanted, serial=last.serial + 1)

    @cached_property
    def _clients(self) -> tuple[Peer, ...]:
        """The hosts that the gateways admit. An unreachable one keeps its access."""
        names = {h.name for h in self.found if h.use is Use.APPLICATION or not self.may_interrupt}
        # A host has two entries while its key changes.
        peers = dict[str, list[Peer]]()
        for admitted in (each.config.clients for each in self._states(GATEWAY)):
            peers |= {p.name: [q for q in admitted if q.name == p.name] for p in admitted}
        for host in (h for h in self.hosts if h.use is Use.APPLICATION and PROXY in h.states):
            own = host.states[PROXY].certificate, host.states[PROXY].next_certificate
            peers[host.name] = [Peer(host.name, certificate=each) for each in own if each]
        return tuple(each for name in sorted(names & set(peers)) for each in peers[name])

    def warning(self) -> str:
        """Return what must be confirmed, or ""."""
        steps = (*self.container_steps(), *self.update_steps())
        titles = [each.step.title for each in steps if each.interrupts]
        former = (h for h in self.found if h.use is Use.FORMER and h.error and self.may_interrupt)
        titles += (f"Revoke the access of {host.name}" for host in former)
        return f"These steps disconnect applications: {'; '.join(titles)}." * bool(titles)

    def skipped(self) -> Iterator[Problem]:
        """Yield the application hosts that cannot be managed now, but may have a working proxy."""
        known = {each.node for each in self.unserved()}
        for host in (h for h in self.found if h.use is not Use.DATABASE and h.name not in known):
            why = host.error.message if host.error else ""
            if self.serves_another_cluster(host):
                why = "It serves a running cluster of the same name on other hosts."
                if any(each.error for each in self.found if each.use is Use.DATABASE):
                    why = "The database hosts that know it did not respond in time."
            if why:
                message = f"Skipped the proxy on {host.name}. {why}"
                remedy = Remedy(f"check {host.name} and APP_HOSTS").then(inv("apply"))
                yield Problem("proxy-unchecked", host.name, message, remedy, is_news=True)

    def unserved(self) -> Iterator[Problem]:
        """Yield the application hosts that cannot be read, and certainly have no working proxy."""
        # A gateway admits every host that has a proxy, and exists from the first such host on.
        gateways = (h for h in self.hosts if self._wants(h, GATEWAY))
        is_known = any(GATEWAY in h.states or GATEWAY not in h.containers for h in gateways)
        admitted = {p.name for each in self._states(GATEWAY) for p in each.config.clients}
        for host in (each for each in self.found if each.use is Use.APPLICATION):
            if host.error is None or not self._wants(host, PROXY):
                continue
            if host.lacks_docker:
                message = (
                    f"The proxy on {host.name} is not running: its Docker is missing or stopped."
                )
                yield Problem("proxy-down", host.name, message, inv("apply"))
            elif is_known and host.name not in admitted:
                message = f"{host.name} has never had a proxy. {host.error.message}"
                remedy = Remedy(f"check {host.name} and APP_HOSTS").then(inv("apply"))
                yield Problem("proxy-down", host.name, message, remedy)

    def statuses(self) -> Iterator[ProxyStatus]:
        down = {each.node for each in self.unserved()}
        for host in (each for each in self.found if self._wants(each, PROXY)):
            state = host.states.get(PROXY)
            running = None if host.error and host.name not in down else state is not None
            yield ProxyStatus(host.name, running, (state.primary or None) if state else None)

    def problems(self, state: ClusterState) -> Iterator[Problem]:
        due = {each.host for each in (*self.container_steps(), *self.update_steps())}
        for host in self.hosts:
            for name in host.namesakes:
                message = (
                    f"The container {name} on {host.name} is also named {state.topology.alias}, so "
                    "applications may write to it instead of the cluster."
                )
                remedy = f"on {host.name}: docker stop {name}, then look for such rows in it"
                yield Problem("proxy-name-taken", host.name, message, remedy, subject=name)
            down = [k for k in (PROXY, GATEWAY) if self._wants(host, k) and k not in host.states]
            if down:
                message = f"The {down[0]} on {host.name} is not running."
                # Unlike `apply`, `recovery` works while a node is down.
                is_stopped = down[0] in host.containers and not host.containers[down[0]].running
                remedy = inv("recovery") if is_stopped else inv("apply")
                yield Problem("proxy-down", host.name, message, remedy)
            elif host.name in due:
                message = f"The proxy on {host.name} does not match the env file."
                yield Problem("proxy-outdated", host.name, message, inv("apply"), is_news=True)
            elif PROXY in host.states:
                yield from _unreached_nodes(host.name, host.states[PROXY], state)
                yield from _other_versions(host, state)
        yield from self._vulnerability_problems(state)
        network = self.provision.settings.local_proxy_network
        if network and not any(host.error or network in host.networks for host in self.found):
            message = f"No host has the network {network}, which LOCAL_PROXY_NETWORK names."
            yield Problem(
                "proxy-outdated",
                None,
                message,
                Remedy("create it").then(inv("apply")),
                is_news=True,
            )

    def _vulnerability_problems(self, state: ClusterState) -> Iterator[Problem]:
        # A proxy keeps an image of its own, of which clients reach only these programs.
        programs = {
            f"the {kind} of {host.name}": [
                each for each in found.programs if each.name in ("HAProxy", "OpenSSL")
            ]
            for host in self.hosts
            for kind, found in host.states.items()
        }
        problems = vulnerability_problems(programs, update_remedy(state))
        return (replace(p, is_news=True, subject=PROXY) for p in problems)


def _unreached_nodes(host: str, proxy: ProxyState, state: ClusterState) -> Iterator[Problem]:
    running = {
        n.name for n in state.answering if n.report and n.report.agent and n.report.agent.running
    }
    for peer in (p for p in proxy.config.nodes if p.name in running - {*proxy.reaches}):
        yield Problem(
            "proxy-cut-off",
            host,
            f"The proxy on {host} does not reach {peer.name} at {peer.host}:{peer.port}.",
            "check the network and the firewalls between these hosts",
            subject=peer.name,
        )


def _other_versions(host: ProxyHost, state: ClusterState) -> Iterator[Problem]:
    """Compare versions, since a proxy keeps its image as long as its programs are the same."""
    versions = {n.report.proxy_version for n in state.answering if n.report}
    if len(versions) != 1 or "" in versions or latest_record(state).phase:
        return
    if kinds := [kind for kind, each in host.states.items() if each.version not in versions]:
        message = f"The {kinds[0]} on {host.name} uses another image than the nodes."
        yield Problem("proxy-outdated", host.name, message, inv("apply"), is_news=True)
