"""Plans that give a node new settings without restarting its container.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from pgha.commands import docker, pgpool, session
from pgha.commands.base import Command, Stdin
from pgha.limits import DATA_S, HALT_S
from pgha.operations.apply.differences import POOL_RULES
from pgha.operations.apply.logins import login_test_steps
from pgha.operations.apply.rolling import NodeUpdate
from pgha.operations.conditions import (
    Condition,
    container_runs,
    has_role,
    is_primary,
    services_stopped,
)
from pgha.operations.plan import (
    Plan,
    Run,
    Stage,
    Step,
    stages,
    step_on_running_node,
    unchecked_step,
    verb,
)
from pgha.operations.poolers import pause_pooler_steps
from pgha.operations.primary import require_primary
from pgha.operations.startstop import halt
from pgha.operations.steps import confirm, follow, route_pgpool, serve
from pgha.programs.sending import program
from pgha.protocol import paths, verbs
from pgha.protocol.report import Role
from pgha.protocol.verbs import RESTART_REASON
from pgha.provision.actual import ActualNode, previous_container_name
from pgha.provision.container import Provision
from pgha.provision.files import File, prepare_call
from pgha.provision.local_proxy import GATEWAY, PROXY, container_name
from pgha.settings.topology import Kind
from pgha.status.state import ClusterState


def write_files_command(container: str, files: tuple[File, ...]) -> Command:
    """Return the command that writes files durably in a running container."""
    return docker.exec_in(container, prepare_call((), files, None).command("root"))


def write_and_reload_command(
    container: str, files: tuple[File, ...], action: str, *args: str
) -> Command:
    """Return one command that writes the files and then runs `action`, such as a reload."""
    return _node_files_command(container, action, args, prepare_call((), files, None).stdin, "root")


def _node_files_command(
    container: str, action: str, words: Sequence[str], stdin: Stdin, user: str
) -> Command:
    line = session.privileged(*program("node_files.py"), action, str(paths.NODE), *words)
    return docker.exec_in(container, Command(line, stdin, user))


def plan_reload(
    provision: Provision, due: Mapping[str, NodeUpdate], login_tests: Stage = ()
) -> Plan:
    """Plan to write and reload files, which clients do not notice.

    Agents restart one at a time, so that a majority of them always gets the primary's heartbeats.

    login_tests: the steps that verify the new settings afterwards.
    """
    steps = {name: _reload_step(provision, name, each) for name, each in due.items()}
    at_once = tuple(step for name, step in steps.items() if not due[name].agent)
    in_turn = (step for name, step in steps.items() if due[name].agent)
    return Plan("Reload the settings on the nodes", stages(at_once, *in_turn, login_tests))


def _reload_step(provision: Provision, name: str, renewal: NodeUpdate) -> Step:
    container = provision.topology.node(name).container
    agent = str(paths.AGENT) if renewal.agent else ""
    rules = str(pgpool.PID_FILE) if any(f.path == POOL_RULES for f in renewal.files) else ""
    places = (rules, str(paths.POSTMASTER_PID))
    command = write_and_reload_command(container, renewal.files, "reload", agent, *places)
    return step_on_running_node(
        f"Update the settings on {name}",
        name,
        Run((command,), fails=f"{name} failed to load the new settings."),
    )


def plan_pgpool_restart(
    provision: Provision,
    name: str,
    renewal: NodeUpdate,
    state: ClusterState,
    *,
    test_login: bool = False,
) -> Plan:
    """Plan the restart of one node's Pgpool-II with new settings.

    Its clients connect to the other nodes meanwhile. Pgpool-II stops before the files are written,
    so that a running Pgpool-II has always read the files on disk.

    test_login: verify a login afterwards.
    """
    primary = _primary_name(state)
    stop = replace(halt(name, "doors"), action=verb(verbs.Halt("doors", RESTART_REASON), HALT_S))
    begin = route_pgpool(name, primary, state.attached)
    login = login_test_steps(provision, state, (name,)) if test_login else None
    title = f"Restart Pgpool-II on {name} with its new settings"
    return Plan(title, stages(stop, _reload_step(provision, name, renewal), begin, login))


def plan_primary_restart(provision: Provision, renewal: NodeUpdate, state: ClusterState) -> Plan:
    """Plan a restart of PostgreSQL on the primary, in the same term and without a switchover.

    This is needed to lower a limit such as max_connections. A standby must not have a lower limit
    than the primary, so no standby can get the new value and take over first.
    """
    name = _primary_name(state)
    term = state.node(name).timeline or 0
    container = provision.topology.node(name).container
    # Clients wait during the shutdown, so write most of the dirty pages beforehand.
    flush = Run((_node_files_command(container, "checkpoint", (), None, "postgres"),), DATA_S)
    leads = has_role(name, Role.PRIMARY)
    ready = Step(f"Checkpoint {name}", name, leads, flush, leads)
    again = _postgres_restart_stages(provision, name, renewal, state, is_primary(name, term))
    return Plan(
        f"Restart PostgreSQL on the primary, {name}",
        stages(ready, pause_pooler_steps(state), *again),
    )


def plan_primary_restart_rollback(
    provision: Provision, name: str, earlier: NodeUpdate, state: ClusterState
) -> Plan:
    """Plan the rollback of `plan_primary_restart`, at whichever step that failed.

    If another node has become the primary meanwhile, only restore the files of `name`, which may
    then come back only as a follower.
    """
    title = f"Roll back the changes on {name}"
    if state.term > (state.node(name).timeline or 0):
        return Plan(title, stages(_reload_step(provision, name, earlier)))
    return Plan(
        title, _postgres_restart_stages(provision, name, earlier, state, container_runs(name))
    )


def _postgres_restart_stages(
    provision: Provision, name: str, renewal: NodeUpdate, state: ClusterState, needs: Condition
) -> tuple[Stage, ...]:
    term = state.node(name).timeline or 0
    end = Step(
        f"Stop PostgreSQL on {name}",
        name,
        needs,
        verb(verbs.Halt("all", reason=RESTART_REASON), HALT_S),
        services_stopped(name),
    )
    begin = serve(name, term, f"Start PostgreSQL on {name}")
    # Only the other nodes can tell that they have elected a primary meanwhile.
    names = tuple(node.name for node in state.answering)
    same_term = Condition("no other primary was elected", names, lambda s: s.term <= state.term)
    serves = replace(begin.ensures, nodes=names, hopeless=lambda s: not same_term.holds(s))
    opens = confirm(name, term)
    begin, opens = replace(begin, ensures=serves), replace(opens, needs=opens.needs & same_term)
    # A witness's pg_receivewal exits with the primary, and its held agent does not start it again.
    # The standbys alone may be no majority: one that has paused its replay does not reconnect.
    witnesses = (node.name for node in state.answering if node.kind is Kind.WITNESS)
    follows = (follow(n, name, term) for n in witnesses if state.streams(n) or not state.primary)
    # If no primary runs, no node is streaming, so attach the standbys by their role.
    up = state.attached or state.to_attach(name, (n.name for n in state.having(Role.STANDBY)))
    steering = tuple(
        replace(route_pgpool(n.name, name, up), if_needed=True) for n in state.answering
    )
    settle = replace(_reload_step(provision, name, renewal), needs=services_stopped(name))
    return stages(end, settle, begin, (*follows, opens), steering)


def update_stopped_node_step(
    provision: Provision, now: ActualNode, name: str, renewal: NodeUpdate, cluster_wide: bool
) -> Step:
    """Return the step that writes a stopped node's files, and removes an outdated container.

    cluster_wide: a setting changes for all nodes, so the container is removed in any case.
    """
    node = provision.topology.node(name)
    gone = [node.container] if now.made and (renewal.anew or cluster_wide) else []
    gone += [previous_container_name(node.container)] if now.before else []
    call = prepare_call((), renewal.files, None)
    removal = (docker.remove(*gone),) if gone else ()
    run = Run((*removal, provision.helper(node, call.words, call.stdin)))
    return unchecked_step(f"Update the settings on {name}", name, run)


def remove_networks_stages(provision: Provision) -> tuple[Stage, ...]:
    """Return the stages that remove the networks, whose subnets are fixed at creation.

    `start` creates them again.
    """
    topology = provision.topology
    names = tuple(name for name, _ in topology.networks)
    proxies = docker.remove(*(container_name(provision, k) for k in (PROXY, GATEWAY)), force=True)
    hosts = {node.host: node.name for node in topology.nodes if topology.local_proxy}
    return stages(
        tuple(
            unchecked_step(f"Remove the proxy on {h}", n, Run((proxies,))) for h, n in hosts.items()
        ),
        unchecked_step(
            "Remove the networks to change their subnets",
            topology.home,
            Run((docker.network_remove(*names),)),
        ),
    )


def _primary_name(state: ClusterState) -> str:
    return require_primary(state, "No further changes were made.").name


write = write_files_command  # Its name in earlier releases.
