"""Runs a step's commands on Docker hosts: again if the step says so, secrets unseen by observers.

A container on an overlay network cannot start while its host's Swarm is not heard. Docker says so
by a text and the status 1 that everything has: what kept it is found out by asking for the Swarm.
"""

from __future__ import annotations

import json
import re
import time
from dataclasses import replace

from pgha.checks.swarm import trouble
from pgha.cluster.verbs import VerbError
from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.commands.docker_answers import parse_info
from pgha.commands.swarm import own_state
from pgha.commands.swarm_answers import SwarmInfo, parse_own_state
from pgha.errors import CommandFailed, Failed, Unreachable
from pgha.hosts.host import Host, judge
from pgha.limits import AGAIN_PAUSE_S, READY_AGAIN_S, SWARM_S
from pgha.operations.plan import Relay, Run
from pgha.waiting import Deadline

# Docker's words about a container whose network was removed: `inv start` makes that again.
_NO_NETWORK = re.compile(r"network \S+ not found")


def run(host: Host, action: Run) -> None:
    """Every command, in order. Raises what the first one that fails raises."""
    try:
        for command in action.commands:
            _run_again(host, command, action)
    except CommandFailed as error:
        error.message = action.fails or error.message
        raise


def run_verb(host: Host, node: str, action: Run) -> None:
    """The same if the last command is a verb. Raises VerbError with what that says."""
    *before, last = action.commands
    run(host, replace(action, commands=tuple(before)))
    result = host.run(last, timeout_s=action.command_s, check=False)
    if result.status != 0 and result.stdout.startswith("{"):
        raise VerbError(node, json.loads(result.stdout), None)
    judge(host.name, last, result)


def relay(source: Host, host: Host, action: Relay) -> None:
    """Feed what `source` says to the other command. Nobody is shown it."""
    said = _hidden(source, action.ask, action.command_s)
    _run_again(host, replace(action.command, stdin=Secret(said.strip())), action)


def _hidden(host: Host, command: Command, limit_s: float) -> str:
    """What a command prints. Observers and errors get nothing of it."""
    host.observer(host.name, command, None)
    result = host.answer(command, Deadline(limit_s))
    shown = replace(result, stdout="")
    host.observer(host.name, command, shown)
    judge(host.name, command, shown)
    return result.stdout


def _run_again(host: Host, command: Command, action: Run | Relay) -> None:
    # Both begin with the first failure: one try alone may take longer.
    limit = ready = None
    while True:
        at_once = Deadline(READY_AGAIN_S)
        try:
            if isinstance(action, Run) and action.hidden:
                _hidden(host, command, action.command_s)
            else:
                host.run(command, timeout_s=action.command_s)
            return
        except CommandFailed as error:
            if _NO_NETWORK.search(error.stderr):
                error.next = "inv start"
            if not action.again_s:
                raise
            limit = limit or Deadline(action.again_s)
            swarm = _swarm(host)
            why = trouble(host.name, swarm) if isinstance(swarm, SwarmInfo) else swarm
            # Where its Swarm is in order, a failure has another reason, which seldom goes away.
            # But a try that took long has waited for the Swarm, and what it leaves in the engine
            # fails the next one with "network not found".
            insists = isinstance(action, Run) and action.insists
            if why or ready is None or at_once.passed or insists:
                ready = Deadline(min(action.again_s, READY_AGAIN_S))
            if limit.passed or ready.passed:
                why = why or _given_up(host, swarm)
                raise _explained(error, why, _of_worker(host.name, swarm)) from error
        time.sleep(AGAIN_PAUSE_S)


def _explained(error: CommandFailed, why: str, hint: str) -> Failed:
    if not why:
        error.details = (*error.details, *((hint,) if hint else ()))
        return error
    return Failed(why, next="inv status", details=(error.message, *error.details))


def _given_up(host: Host, swarm: SwarmInfo | str) -> str:
    """A Swarm that had lost its majority can take a host that is back for down, for good."""
    if isinstance(swarm, str) or swarm.state != "active" or not swarm.manager:
        return ""
    try:
        told = host.run(own_state(), timeout_s=SWARM_S, check=False)
    except Unreachable:
        return ""  # what Docker said of the container is told then
    if parse_own_state(told.stdout) != "down":
        return ""
    return (
        f"Docker Swarm lists {host.name} as down, although Docker is running there. To rejoin the "
        f"Swarm, run systemctl restart docker on {host.name}."
    )


def _of_worker(name: str, swarm: SwarmInfo | str) -> str:
    """A worker does not know whether its managers are well."""
    if isinstance(swarm, str) or swarm.state != "active" or swarm.manager:
        return ""
    managers = " or ".join(sorted(swarm.remotes.values()))
    return f"Swarm worker {name} cannot start containers until its managers respond ({managers})."


def _swarm(host: Host) -> SwarmInfo | str:
    """What the host's engine says of its Swarm, or in a sentence why it says nothing."""
    try:
        told = host.run(docker.info(), timeout_s=SWARM_S, check=False)
    except Unreachable:
        return f"Swarm is not responding on {host.name}: its managers may have lost quorum."
    engine = parse_info(told.stdout) if told.status == 0 else None
    if engine is None:
        return f"Docker is not responding on {host.name}."
    return engine.swarm
