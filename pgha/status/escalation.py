"""Replaces a remedy that has failed with the next stronger remedy.

Pure. Commands and `status` both call `next_remedy`, so they give the same advice.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from pgha.messages.advice import AGAIN
from pgha.messages.errors import PghaError, Refused, Unreachable
from pgha.messages.problem import Problem
from pgha.protocol.report import Role
from pgha.status.backups import NEW_REHEARSAL, REHEARSE
from pgha.status.state import ClusterState

START, FAILOVER, RECOVERY = "inv start", "inv failover", "inv recovery"
BACKUP, FULL_BACKUP = "inv backup", "inv backup --full"
RESTORE = "inv restore --to latest --in-place"
# A failed attempt is ignored after this long, because it no longer says anything about the cluster.
ATTEMPT_EXPIRY_S = 3600.0
# How a node reports a failed start. Copying its data again leaves its settings as they are.
_FAILED_START = "exited during startup"
_NO_ADVICE = ("", "inv status", "inv status --watch")


@dataclass(frozen=True)
class Attempt:
    """A failed attempt at a remedy.

    command: the command line, spelled as in a problem's remedy.
    node: the node on which the command failed; "" if unknown.
    error: the error message.
    advice: the next step that the error suggested; "" if it had no specific advice.
    situation: the result of `situation_fingerprint` after the failure.
    at: the time of the failure, in seconds since 1970.
    repeated: the command had already failed before.
    """

    command: str
    node: str
    error: str
    advice: str
    situation: str
    at: float
    repeated: bool = False


def situation_fingerprint(state: ClusterState, settings: str) -> str:
    """Return a summary of the cluster that changes when a failed remedy is worth retrying.

    settings: the fingerprint of the cluster's settings.
    """
    nodes = (f"{node.name}:{node.container}" for node in state.nodes)
    return " ".join((state.primary.name if state.primary else "-", *nodes, settings))


def attempt_from_error(
    command: str, error: PghaError, situation: str, now: float
) -> Attempt | None:
    """Return the record of a failed command, or None if a retry may well succeed."""
    if isinstance(error, Unreachable) or error.next == AGAIN or error.again is not None:
        return None
    redirected = isinstance(error, Refused) and error.next in (START, FAILOVER)
    if not error.failed_on and not (redirected and command in (START, FAILOVER)):
        return None
    advice = "" if error.next in (*_NO_ADVICE, command) else error.next
    return Attempt(command, error.failed_on, error.message, advice, situation, now)


def relevant_attempts(
    attempts: Iterable[Attempt], situation: str, now: float
) -> tuple[Attempt, ...]:
    """Return the attempts that were made in the same situation and have not expired."""
    return tuple(
        a for a in attempts if a.situation == situation and 0 <= now - a.at < ATTEMPT_EXPIRY_S
    )


def next_remedy(failed: Attempt, attempts: Sequence[Attempt], state: ClusterState) -> str:
    """Return the mildest remedy that is stronger than `failed` and has not failed as well."""
    last = next((each for each in reversed(attempts) if each.node), failed)
    ladder = _stronger_remedies(replace(failed, node=failed.node or last.node), state)
    if failed.advice and failed.advice not in (START, FAILOVER, RECOVERY, *ladder):
        return (
            failed.advice if "inv " in failed.advice else f"{failed.advice}, then {failed.command}"
        )
    candidates = (failed.advice, *ladder) if failed.advice else ladder
    untried = (each for each in candidates if _last_attempt_at_remedy(each, attempts) is None)
    return next(untried, "") or _manual_repair_advice(last, state)


def _stronger_remedies(failed: Attempt, state: ClusterState) -> tuple[str, ...]:
    """Return the commands that do more than the failed command, the mildest first."""
    name, verb = failed.node, failed.command.split()[1]
    if verb == "backup":
        return (FULL_BACKUP,)
    if failed.command == REHEARSE:
        return () if failed.repeated else (NEW_REHEARSAL,)
    if state.primary is None:
        return (START, *_failover_commands(state, name))
    if not name or verb == "failover":
        return ()
    if name == state.primary.name:
        return (f"inv restart --node {name}",)
    rejoin = f"{RECOVERY} --node {name}"
    return (f"{rejoin} --force",) if verb == "recovery" else (rejoin, f"{rejoin} --force")


def _failover_commands(state: ClusterState, failed_on: str) -> tuple[str, ...]:
    """Return the `failover` commands to try, excluding the node `failed_on` as a named target.

    Without a running standby, `failover` needs `--to` to know which node to promote.
    """
    others = [node.name for node in state.topology.data_nodes if node.name != failed_on]
    able = (n for n in others if state.node(n).has_data and n not in state.topology.never_primary)
    named = tuple(f"{FAILOVER} --to {name}" for name in able)
    return (FAILOVER, *named) if state.having(Role.STANDBY) else named


def _manual_repair_advice(failed: Attempt, state: ClusterState) -> str:
    """Return advice on a manual repair, for when every automatic remedy has failed."""
    name = failed.node
    logs = f"inv logs --node {name}" if name else "inv logs"
    data = state.topology.node(name).volumes.postgres_data if name else None
    where = f"; its data is in {data}/pgdata" if data and "backup" not in failed.command else ""
    step = f"correct the cause by hand (details: {logs}{where}), then {failed.command}"
    if failed.command == REHEARSE:
        return step
    if failed.command.startswith(BACKUP):
        return f"{step}. To leave this repository as it is, set BACKUP_REPO to a new location"
    if _FAILED_START in failed.error:
        step += ". If the cause is a setting, correct it and run inv apply"
    if state.primary is None and _has_backups(state):
        return f"{step}. Only if no node's data can be repaired: {RESTORE}"
    if name and state.topology.swarm and state.primary and state.primary.name != name:
        return f"{step}. If the host is faulty: inv replace {name} NEW_HOST"
    return step


def _has_backups(state: ClusterState) -> bool:
    return any(node.report and node.report.backups for node in state.nodes)


def _last_attempt_at_remedy(
    remedy: str, attempts: Iterable[Attempt], node: str | None = None
) -> Attempt | None:
    """Return the last failed attempt at this remedy, or None.

    node: the node that the remedy is meant to help.
    """

    def matches(attempt: Attempt) -> bool:
        if attempt.command == RECOVERY and remedy == f"{RECOVERY} --node {attempt.node}":
            return True
        if remedy == RECOVERY:
            return attempt.command.startswith(RECOVERY) and node in (None, attempt.node)
        # A command that failed with --force or --full would also fail without that flag.
        return attempt.command in (remedy, f"{remedy} --force", f"{remedy} --full")

    return next(filter(matches, reversed(tuple(attempts))), None)


def escalate_problems(
    problems: Iterable[Problem], attempts: Sequence[Attempt], state: ClusterState
) -> tuple[Problem, ...]:
    """Replace the failed remedies of all problems, giving each failure's reason only once."""
    found, given = list[Problem](), set[str]()
    for problem in problems:
        new = escalate_problem(problem, attempts, state)
        reason = new.message.removeprefix(problem.message).partition(" has failed")[0]
        found.append(replace(new, message=problem.message) if reason in given else new)
        given.add(reason)
    return tuple(found)


def escalate_problem(problem: Problem, attempts: Sequence[Attempt], state: ClusterState) -> Problem:
    """Return the problem with a stronger remedy and the reason, if its remedy has failed."""
    commands = problem.remedy.split(", then ")
    tried = (_last_attempt_at_remedy(command, attempts, problem.node) for command in commands)
    failed = next(filter(None, tried), None)
    if failed is None:
        return problem
    remedy = next_remedy(failed, attempts, state)
    if remedy == failed.advice and remedy not in (
        START,
        FAILOVER,
        *_stronger_remedies(failed, state),
    ):
        # pgha cannot detect that the operator has followed this advice, so the remedy includes the
        # retry.
        remedy += "" if failed.command in remedy else f", then {failed.command}"
    reason = failed.error.rstrip(".")
    cause = "" if reason.rpartition(": ")[2] in problem.message else f": {reason}"
    message = f"{problem.message} `{failed.command}` has failed{cause}."
    return replace(problem, message=message, remedy=remedy)
