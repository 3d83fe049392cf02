"""Collects the facts for `doctor` from all hosts and nodes in parallel, changing nothing.

A failure to collect something is recorded as a fact instead of being raised.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial

from pgha.checks import production
from pgha.checks.ascii_locale import ascii_only_databases_command
from pgha.checks.bucket import check_bucket
from pgha.checks.container_limits import measure_container_limits
from pgha.checks.contents import check_contents
from pgha.checks.drift import (
    NodeFileDigests,
    expected_digests_for_sharing,
    file_digests_command,
    parse_file_digests,
)
from pgha.checks.facts import Facts, HostFacts, NodeFacts
from pgha.checks.findings import warning
from pgha.checks.firewall import check_firewalls, fetch_firewall_states
from pgha.checks.image_age import check_image_age, check_vulnerabilities, with_common_image_ids
from pgha.checks.latency import check_latency
from pgha.checks.networks import check_mtu, network_obstacles
from pgha.checks.proxies import check_proxies
from pgha.checks.public_name import check_public_name
from pgha.checks.published_ports import probe_published_ports
from pgha.checks.publishing import internet_exposure_warnings
from pgha.checks.repository import check_key, check_sharing
from pgha.checks.repository_survey import probe_sharing, try_backup_key
from pgha.checks.site import Site
from pgha.checks.survey import survey
from pgha.checks.updates import check_updates, update_check_command, update_check_failed
from pgha.checks.verdict import status_with_hosts
from pgha.checks.vitals import Vitals, parse_vitals, vitals_command
from pgha.commands.base import Command, Secret
from pgha.commands.docker_output import EngineInfo, canonical_image_ids
from pgha.hosts.bucket import read_protection
from pgha.hosts.engine import fetch_engine_info, find_image
from pgha.hosts.host import Host
from pgha.hosts.reach import Reach
from pgha.hosts.root import NO_PASSWORD
from pgha.limits import DOCKER_S, DOCTOR_S, MIRROR_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, PghaError
from pgha.messages.problem import Problem
from pgha.programs.sending import program
from pgha.provision.backups import backup_directory
from pgha.provision.collations import collations_command, mismatched_databases, parse_collations
from pgha.provision.container import Provision, unit_name
from pgha.provision.contents import read_inventory
from pgha.settings.recommended import missing_lines
from pgha.settings.topology import LOCAL_HOST, Node
from pgha.settings.variables import Settings
from pgha.status.backups import problem_for_repository
from pgha.status.document import Status
from pgha.status.drains import without_drained
from pgha.status.notices import all_notices
from pgha.status.problems import image_problems
from pgha.status.rotation import unfinished_rotation_problems
from pgha.status.state import ClusterState, ContainerStatus, NodeState
from pgha.status.updates import unfinished_update_problems, update_remedy
from pgha.waiting import at_once

# The timeout for examining one host: its connection, its Docker engine and its directories.
HOST_S = 2 * DOCTOR_S + DOCKER_S


def collect_facts(
    reach: Reach,
    provision: Provision,
    state: ClusterState,
    sudo: Secret = NO_PASSWORD,
    warnings: tuple[str, ...] = (),
    escalate: Callable[[Status], Status] = lambda status: status,
) -> Facts:
    """Collect all the facts that `doctor` checks.

    state: the cluster state that `status` has just observed.
    warnings: warnings about the image's Debian suite.
    escalate: replaces the remedies that have already failed.
    """
    topology = provision.topology
    on = {host: tuple(n for n in topology.nodes if n.host == host) for host in topology.hosts}
    seen = at_once(
        {
            host: partial(_examine_host, reach, provision, state, nodes)
            for host, nodes in on.items()
        },
        timeout_s=HOST_S,
    )
    hosts, nodes = list[HostFacts](), list[NodeFacts]()
    for name, answer in seen.items():
        if isinstance(answer, PghaError):
            hosts.append(HostFacts(name, answer))
            nodes += [NodeFacts(n.name, name) for n in on[name]]
        else:
            hosts.append(answer[0])
            nodes += answer[1]
    memory = {h.name: h.engine.memory_bytes for h in hosts if isinstance(h.engine, EngineInfo)}
    nodes = [_with_expected_digests(provision, n, memory) for n in nodes]
    status = escalate(status_with_hosts(reach, state))
    site = _result_or_error(lambda: survey(reach, provision)) if len(memory) == len(hosts) else None
    ids = canonical_image_ids({host.name: host.image for host in hosts if host.image})
    running = (node for node in without_drained(state).nodes if node.running)
    return Facts(
        cluster=topology.cluster,
        image=provision.image,
        single=topology.hosts == (LOCAL_HOST,),
        now_s=time.time(),
        hosts=tuple(replace(host, image_id=ids.get(host.name, "")) for host in hosts),
        nodes=tuple(sorted(nodes, key=lambda node: topology.names.index(node.name))),
        verdict=status.verdict.value,
        problems=status.problems,
        drifted=tuple(image_problems(with_common_image_ids(reach, state))),
        news=(
            *all_notices(state),
            *unfinished_update_problems(state),
            *unfinished_rotation_problems(state),
            *check_vulnerabilities(reach, state),
            *check_image_age(reach, state),
        ),
        networks=network_obstacles(site, provision) if isinstance(site, Site) else site,
        exposure=(
            *_check_exposure(reach, provision, site, sudo),
            *(check_proxies(state, site) if isinstance(site, Site) else ()),
        ),
        testing=warnings,
        ascii_only=_query_primary(
            reach, state, ascii_only_databases_command(provision.settings), _split_lines
        ),
        mis_sorted=_query_primary(
            reach,
            state,
            collations_command(provision.settings),
            lambda t: mismatched_databases(parse_collations(t)),
        ),
        outside=probe_published_ports(provision, [topology.node(n.name) for n in running]),
        public_name=check_public_name(provision),
        suggested_settings=missing_lines(provision.server.values),
        settings_file=provision.server.name or "NAME.postgresql.conf beside the env file",
        contents=_check_database_contents(reach, provision, state),
        repository=_check_repository(reach, provision, state, hosts),
        updates=tuple(dict.fromkeys(_check_package_updates(reach, provision, state, hosts))),
        production=tuple(_check_production(provision.settings, state, site)),
        latency=tuple(_check_round_trips(reach, state)),
    )


def measure_round_trips(reach: Reach, state: ClusterState) -> dict[str, float]:
    """Return the seconds from the primary to each other node and back; NaN for a silent one."""
    topology = state.topology
    if state.primary is None or len(topology.hosts) == 1:
        return {}
    others = {node.name: node.address for node in topology.nodes if node.name != state.primary.name}
    command = Command((*program("round_trips.py"), *others.values()), user="postgres")
    times = map(float, _query_primary(reach, state, command, _split_lines))
    return dict(zip(others, times, strict=False))


def _check_round_trips(reach: Reach, state: ClusterState) -> Iterator[Problem]:
    topology = state.topology
    awaited = topology.majority - 1 if topology.quorum_commit else 0
    if state.primary is not None:
        yield from check_latency(state.primary.name, measure_round_trips(reach, state), awaited)


def _check_production(
    settings: Settings, state: ClusterState, site: Site | PghaError | None
) -> Iterator[Problem]:
    yield from production.check_settings(settings, state)
    yield from production.check_restore_tested(state)
    if isinstance(site, Site) and state.topology.hosts != (LOCAL_HOST,):
        yield from production.check_shared_memory(settings, site)


def _check_database_contents(
    reach: Reach, provision: Provision, state: ClusterState
) -> tuple[Problem, ...]:
    if state.primary is None:
        return ()
    read = partial(read_inventory, reach, provision, state.primary.name, sequences=True)
    return check_contents(provision, _result_or_error(read))


def _check_package_updates(
    reach: Reach, provision: Provision, state: ClusterState, hosts: list[HostFacts]
) -> Iterator[Problem]:
    """Check each image that a node uses or would use for package updates.

    Each image is checked once, on the first host that has it.
    """
    if not provision.settings.update_check:
        return
    tagged = {h.name: h.image_id for h in hosts if isinstance(h.engine, EngineInfo)}
    images = {n.image_id or tagged[n.host]: n for n in reversed(state.nodes) if n.host in tagged}
    images.pop("", None)
    for image, node in images.items():
        host = reach.host(node.name)
        try:
            answer = host.run(
                update_check_command(image), timeout_s=MIRROR_S + DOCKER_S, check=False
            )
        except PghaError as error:
            yield update_check_failed(node.host, error.message)
        else:
            yield check_updates(node.host, answer.status, answer.stdout, update_remedy(state))


def _check_repository(
    reach: Reach, provision: Provision, state: ClusterState, hosts: list[HostFacts]
) -> tuple[Problem, ...]:
    """Check the backup repository from the hosts that have the image."""
    able = {host.name for host in hosts if host.image_id}
    usable = replace(state, nodes=tuple(n for n in state.nodes if n.host in able))
    return tuple(
        problem_for_repository(problem, each.repository)
        for each in (provision.for_each_repository() if able else ())
        for problem in _check_one_repository(reach, each, usable)
    )


def _check_one_repository(
    reach: Reach, provision: Provision, state: ClusterState
) -> Iterator[Problem]:
    settings = provision.repository_settings
    if sharing := probe_sharing(reach, provision, state):
        yield check_sharing(backup_directory(settings), sharing)
    trial = try_backup_key(reach, provision, state)
    yield check_key(provision, trial)
    if settings.backup_repo.startswith("s3://") and not trial.error:
        yield from check_bucket(settings, read_protection(settings))


def _split_lines(text: str) -> tuple[str, ...]:
    return tuple(text.splitlines())


def _query_primary(
    reach: Reach, state: ClusterState, command: Command, parse: Callable[[str], tuple[str, ...]]
) -> tuple[str, ...]:
    """Run a command on the primary and return its parsed output.

    Return nothing if there is no primary or the command fails, because the cluster then has a more
    urgent problem.
    """
    if state.primary is None:
        return ()
    container = reach.container(state.primary.name)
    result = _result_or_error(lambda: container.run(command, timeout_s=DOCTOR_S))
    return () if isinstance(result, PghaError) else parse(result.stdout)


def _check_exposure(
    reach: Reach, provision: Provision, site: Site | PghaError | None, sudo: Secret
) -> Iterator[Problem]:
    """Yield the findings about ports open to the internet, the MTU and the firewall."""
    topology = provision.topology
    for message in internet_exposure_warnings(provision):
        yield warning("publish", None, message, Remedy("edit the env file").then(inv("apply")))
    if not (topology.swarm and isinstance(site, Site)):
        return
    yield from check_mtu(site, provision)
    hosts = topology.hosts if provision.settings.swarm_firewall else ()
    seen = _result_or_error(
        lambda: fetch_firewall_states(reach, topology.cluster, hosts, sudo, wanted=True)
    )
    if isinstance(seen, PghaError):
        yield warning("firewall", None, f"Cannot check nftables: {seen.message}", inv("doctor"))
    else:
        yield from check_firewalls(site, provision, seen)


def _examine_host(
    reach: Reach, provision: Provision, state: ClusterState, nodes: tuple[Node, ...]
) -> tuple[HostFacts, list[NodeFacts]]:
    """Collect the facts about one host and its nodes.

    Raises Unreachable if the host does not respond.
    """
    host = reach.host(nodes[0].name)
    # Connect first, so that connecting does not distort the clock offset.
    host.run(Command(("true",)), timeout_s=DOCTOR_S)
    begun = time.time()
    vitals = _result_or_error(lambda: _fetch_vitals(host, nodes))
    ended = time.time()
    engine = _result_or_error(lambda: fetch_engine_info(host, timeout_s=DOCTOR_S))
    facts = HostFacts(host.name, vitals, engine=engine)
    if isinstance(vitals, Vitals):
        half = (ended - begun) / 2
        facts = replace(facts, offset_s=vitals.now_s - (begun + half), uncertain_s=half)
        if vitals.systemd:
            enabled, active = (
                _nodes_with_unit_state(host, nodes, what) for what in ("is-enabled", "is-active")
            )
            facts = replace(facts, units=enabled, units_off=enabled - active)
    if isinstance(engine, PghaError):
        return facts, [NodeFacts(n.name, host.name) for n in nodes]
    image = find_image(host, provision.image)
    name = provision.image if image else ""
    limits = _result_or_error(
        lambda: measure_container_limits(host, provision.topology.cluster, name)
    )
    facts = replace(facts, image_id=image.id if image else "", image=image, limits=limits)
    return facts, [_examine_node(reach, n, state.node(n.name)) for n in nodes]


def _result_or_error[T](job: Callable[[], T]) -> T | PghaError:
    try:
        return job()
    except PghaError as error:
        return error


def _fetch_vitals(host: Host, nodes: tuple[Node, ...]) -> Vitals:
    paths = [path for node in nodes for path in node.volumes.all()]
    answer = host.run(vitals_command(paths), timeout_s=DOCTOR_S)
    try:
        return parse_vitals(answer.stdout)
    except ValueError as error:
        raise Failed(f"Could not parse the host's system information: {error}.") from error


def _nodes_with_unit_state(
    host: Host, nodes: tuple[Node, ...], systemctl_verb: str
) -> frozenset[str]:
    def holds(node: Node) -> bool:
        words = ("systemctl", "--quiet", systemctl_verb, unit_name(node))
        return host.run(Command(words), timeout_s=DOCTOR_S, check=False).status == 0

    return frozenset(node.name for node in nodes if holds(node))


def _examine_node(reach: Reach, node: Node, node_state: NodeState) -> NodeFacts:
    if node_state.container is ContainerStatus.MISSING:
        return NodeFacts(node.name, node.host, exists=False)
    held: NodeFileDigests | PghaError | None = None
    if node_state.running:
        held = _result_or_error(
            lambda: parse_file_digests(
                reach.container(node.name).run(file_digests_command(), timeout_s=DOCTOR_S).stdout
            )
        )
    door = node_state.report.door if node_state.report else None
    pgpool = door.version if door else ""
    return NodeFacts(node.name, node.host, exists=True, held=held, pgpool=pgpool)


def _with_expected_digests(
    provision: Provision, node: NodeFacts, memory: Mapping[str, int]
) -> NodeFacts:
    """Add the expected digests of a node's files, which depend on the memory of all hosts."""
    if not isinstance(node.held, NodeFileDigests) or node.host not in memory:
        return node
    its = provision.topology.node(node.name)
    return replace(node, wanted=expected_digests_for_sharing(provision, its, memory, node.held))
