"""Runs a step's commands on Docker hosts, with retries, and hides secret output from observers.

A container on an overlay network cannot start while its host has no contact with the Swarm. Docker
reports that only with a message and the generic exit status 1, so the cause is found by querying
the Swarm's state.
"""

from __future__ import annotations

import json
import re
import time
from dataclasses import replace

from pgha.checks.swarm import swarm_problem
from pgha.cluster.verbs import VerbError
from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.commands.docker_output import parse_info
from pgha.commands.swarm import own_state
from pgha.commands.swarm_output import SwarmInfo, parse_own_state
from pgha.hosts.host import Host, raise_for_status
from pgha.limits import RETRY_PAUSE_S, SWARM_READY_RETRY_S, SWARM_S
from pgha.messages.advice import inv
from pgha.messages.errors import CommandFailed, Failed, Unreachable
from pgha.operations.plan import Relay, Run
from pgha.waiting import Deadline

# Docker's error for a container whose network was removed. `inv start` recreates the network.
_NO_NETWORK = re.compile(r"network \S+ not found")


def run(host: Host, action: Run) -> None:
    """Run the action's commands in order, and raise the error of the first one that fails."""
    try:
        for command in action.commands:
            _run_with_retries(host, command, action)
    except CommandFailed as error:
        error.message = action.fails or error.message
        raise


def run_verb(host: Host, node: str, action: Run) -> None:
    """Run the action's commands, the last of which is a verb.

    Raises VerbError if that verb fails.
    """
    *before, last = action.commands
    run(host, replace(action, commands=tuple(before)))
    result = host.run(last, timeout_s=action.command_s, check=False)
    if result.status != 0 and result.stdout.startswith("{"):
        raise VerbError(node, json.loads(result.stdout), None)
    raise_for_status(host.name, last, result)


def relay(source: Host, host: Host, action: Relay) -> None:
    """Run a command on `source`, and pass its output as secret stdin to a command on `host`."""
    output = _run_with_hidden_output(source, action.ask, action.command_s)
    _run_with_retries(host, replace(action.command, stdin=Secret(output.strip())), action)


def _run_with_hidden_output(host: Host, command: Command, limit_s: float) -> str:
    """Run a command and return its stdout, which is kept from observers and error messages."""
    host.observer(host.name, command, None)
    result = host.answer(command, Deadline(limit_s))
    shown = replace(result, stdout="")
    host.observer(host.name, command, shown)
    raise_for_status(host.name, command, shown)
    return result.stdout


def _run_with_retries(host: Host, command: Command, action: Run | Relay) -> None:
    # Both deadlines start at the first failure, because a single attempt may outlast them.
    limit = ready = None
    while True:
        at_once = Deadline(SWARM_READY_RETRY_S)
        try:
            if isinstance(action, Run) and action.hidden:
                _run_with_hidden_output(host, command, action.command_s)
            else:
                host.run(command, timeout_s=action.command_s)
            return
        except CommandFailed as error:
            if _NO_NETWORK.search(error.stderr):
                error.next = inv("start")
            if not action.again_s:
                raise
            limit = limit or Deadline(action.again_s)
            swarm = _read_swarm_info(host)
            why = swarm_problem(host.name, swarm) if isinstance(swarm, SwarmInfo) else swarm
            # If the host's Swarm is healthy, the failure has another cause, which seldom goes away.
            # But a slow attempt was waiting for the Swarm, and what it leaves behind in the engine
            # makes the next attempt fail with "network not found".
            insists = isinstance(action, Run) and action.insists
            if why or ready is None or at_once.passed or insists:
                ready = Deadline(min(action.again_s, SWARM_READY_RETRY_S))
            if limit.passed or ready.passed:
                why = why or _explain_host_listed_as_down(host, swarm)
                raise _explain_failure(error, why, _swarm_worker_hint(host.name, swarm)) from error
        time.sleep(RETRY_PAUSE_S)


def _explain_failure(error: CommandFailed, why: str, hint: str) -> Failed:
    if not why:
        error.details = (*error.details, *((hint,) if hint else ()))
        return error
    return Failed(why, next=inv("status"), details=(error.message, *error.details))


def _explain_host_listed_as_down(host: Host, swarm: SwarmInfo | str) -> str:
    """Return an explanation if the Swarm lists this running manager as down, or else "".

    A Swarm that had lost its majority can keep listing a recovered host as down forever.
    """
    if isinstance(swarm, str) or swarm.state != "active" or not swarm.manager:
        return ""
    try:
        result = host.run(own_state(), timeout_s=SWARM_S, check=False)
    except Unreachable:
        return ""  # The caller then reports Docker's original error about the container.
    if parse_own_state(result.stdout) != "down":
        return ""
    return (
        f"Docker Swarm lists {host.name} as down, although Docker is running there. To rejoin the "
        f"Swarm, run systemctl restart docker on {host.name}."
    )


def _swarm_worker_hint(name: str, swarm: SwarmInfo | str) -> str:
    """Return a hint to check the Swarm managers if the host is a worker, or else "".

    A worker cannot tell whether its managers are healthy.
    """
    if isinstance(swarm, str) or swarm.state != "active" or swarm.manager:
        return ""
    managers = " or ".join(sorted(swarm.remotes.values()))
    return f"Swarm worker {name} cannot start containers until its managers respond ({managers})."


def _read_swarm_info(host: Host) -> SwarmInfo | str:
    """Return the Swarm state that the host's Docker reports, or a sentence on why it does not."""
    try:
        result = host.run(docker.info(), timeout_s=SWARM_S, check=False)
    except Unreachable:
        return f"Swarm is not responding on {host.name}: its managers may have lost quorum."
    engine = parse_info(result.stdout) if result.status == 0 else None
    if engine is None:
        return f"Docker is not responding on {host.name}."
    return engine.swarm
