"""Steps for the nodes' PgBouncers, each of which has its own container.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.limits import LOGIN_S
from pgha.operations.conditions import Condition, always_true
from pgha.operations.plan import Run, Stage, Step, step_on_running_node, unchecked_step, verb
from pgha.programs.sending import program
from pgha.protocol import paths, verbs
from pgha.provision.container import Provision
from pgha.settings.topology import Node
from pgha.status.state import ClusterState

# How long a switchover waits for running transactions. It terminates those that take longer.
TRANSACTION_WAIT_S = 1.0
# How long clients may stay at a pooler that is being drained, and how long their transactions may
# last after that.
CLIENTS_S, TRANSACTIONS_S = 10, 60
# The time for the clients, plus a margin for Docker itself.
_DRAIN_S = CLIENTS_S + TRANSACTIONS_S + 60.0
# Waits until a line of a pooler's user list contains the input. A dropped role keeps a line, with
# a key of zeros (pgha/node/pooler/users.py).
_UNTIL_LISTED = (
    'read -r it; until printf "%s\\n" "$it" | grep -Ff - "$1" | grep -qvF "$2"; do sleep 0.1; done'
)
# Waits until no line with a real key begins with the input.
_UNTIL_UNLISTED = (
    'IFS= read -r it; export it; until awk -v zero="$2" '
    """'index($0, ENVIRON["it"]) == 1 && !index($0, zero) {exit 1}' "$1"; do sleep 0.1; done"""
)
_ZERO_KEY = f':{"A" * 43}="'


def run_pooler(provision: Provision, node: Node) -> Step:
    """Return the step that starts the node's pooler, replacing any existing one.

    A pooler has no state to lose, but its clients' sessions end.
    """
    made = docker.remove(node.pooler, force=True), docker.run_service(provision.pooler(node))
    return step_on_running_node(
        f"Start {node.name}'s PgBouncer",
        node.name,
        Run(made),
        Condition(
            f"{node.name}'s PgBouncer is up", (node.name,), lambda s: _pooler_responds(s, node.name)
        ),
    )


def run_pooler_if_enabled(
    provision: Provision, shared: Mapping[str, object], node: Node
) -> Step | None:
    """Return the step that starts a rebuilt node's pooler if the other nodes have one, or None.

    shared: the other nodes' node.json.
    """
    wanted = node.pooler and "pooler_port" in shared
    return replace(run_pooler(provision, node), may_fail=True) if wanted else None


def start_pooler_steps(
    state: ClusterState, provision: Provision, names: Iterable[str]
) -> tuple[Step, ...]:
    """Return steps that start the stopped poolers of the named nodes.

    The steps may fail, so that no pooler prevents the cluster from starting.
    """
    nodes = map(provision.topology.node, names)
    return tuple(
        replace(run_pooler(provision, n), may_fail=True)
        for n in nodes
        # Do not replace a running pooler: its clients would lose their sessions.
        if n.pooler and not state.node(n.name).pooler and not _pooler_responds(state, n.name)
    )


def drain_pooler_step(node: Node, port: str, *, is_last: bool = False) -> Step:
    """Return the step that makes a pooler reject new clients, and exit when its own are done.

    is_last: new clients have no other pooler, so do not wait for idle clients.
    """
    name, console = f"{node.container}-pooler", f"{paths.POOLER}/.s.PGSQL.{port}"
    timeouts = str(0 if is_last else CLIENTS_S), str(TRANSACTIONS_S)
    words = (*program("drain_pooler.py"), console, *timeouts)
    drain = docker.exec_detached(name, Command(words, user="postgres"))
    commands = docker.never_restart(name), drain, docker.wait(name)
    title = f"Drain client connections from {node.name}'s PgBouncer"
    return unchecked_step(title, node.name, Run(commands, each_s=_DRAIN_S))


def remove_pooler_step(node: Node) -> Step:
    """Return the step that removes the node's pooler container."""
    gone = docker.remove(f"{node.container}-pooler", force=True)
    return unchecked_step(f"Remove {node.name}'s PgBouncer", node.name, Run((gone,)))


def _pooler_responds(state: ClusterState, name: str) -> bool:
    """Tell whether the node reports that its pooler responds."""
    report = state.node(name).report
    return report is not None and report.pooler is True


def pause_pooler_steps(state: ClusterState, leaves: str = "") -> tuple[Step, ...]:
    """Return steps that let the poolers' transactions finish, and queue new ones.

    The agents resume the poolers afterwards.

    leaves: the primary that is being demoted, or "" if the primary only restarts.
    """
    pause = verb(verbs.PauseClients(wait_s=TRANSACTION_WAIT_S, leaves=leaves))
    return tuple(
        replace(
            step_on_running_node(f"Pause {n.name}'s PgBouncer", n.name, pause, always_true()),
            may_fail=True,
        )
        for n in state.answering
        if n.pooler or _pooler_responds(state, n.name)
    )


def wait_for_login_steps(state: ClusterState, role: str, verifier: Secret | None = None) -> Stage:
    """Return the steps that wait until each running pooler has fetched a role's password.

    verifier: the expected one; None accepts any, for a role that has just been created.
    """
    text = verifier.reveal() if verifier else _start_of_line(role)
    return _wait_for_user_lists(
        state,
        _UNTIL_LISTED,
        Secret(f"{text}\n"),
        goal=f"load {role}'s password",
        failure=f"did not load the password within {LOGIN_S:g} s",
    )


def wait_for_logout_steps(state: ClusterState, role: str) -> Stage:
    """Return the steps that wait until no running pooler has a password for a role.

    A pooler then disconnects the role's clients by itself.
    """
    return _wait_for_user_lists(
        state,
        _UNTIL_UNLISTED,
        f"{_start_of_line(role)}\n",
        goal=f"reject {role}",
        failure=f"still accepts {role} after {LOGIN_S:g} s",
    )


def _start_of_line(role: str) -> str:
    """Return the text before a role's password in a pooler's user list."""
    return '"' + role.replace('"', '""') + '" "'


def _wait_for_user_lists(
    state: ClusterState, until: str, text: str | Secret, *, goal: str, failure: str
) -> Stage:
    """Return the steps that run the script `until` on each running pooler's user list."""
    script = ("sh", "-c", until, "sh", str(paths.POOLER_USERS), _ZERO_KEY)
    wait = Command(("timeout", f"{LOGIN_S:g}", *script), text, "postgres")
    return tuple(
        step_on_running_node(
            f"Wait for PgBouncer on {node.name} to {goal}",
            node.name,
            Run(
                (docker.exec_in(state.topology.node(node.name).container, wait),),
                fails=f"PgBouncer on {node.name} {failure}.",
            ),
        )
        for node in state.answering
        if node.pooler and (node is state.primary or state.streams(node.name))
    )
