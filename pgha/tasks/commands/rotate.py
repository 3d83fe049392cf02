"""The command `rotate`."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.operations.rotate.result import Rotation


@cluster_task(
    "rotate",
    group=Group.OPERATE,
    examples={
        "rotate -e prod": "Replace the cluster's own passwords and keys.",
        "rotate --ca -e prod": "Write a CA file that has the old root and a new one.",
        "rotate --ca --finish -e prod": "Once all clients have that file, switch to the new CA.",
    },
    help={
        "ca": "Replace the certificate authority instead, which takes two steps.",
        "finish": "The second step of --ca: issue new certificates, and drop the old root.",
    },
)
def rotate(
    c: Context,
    env: str | None = None,
    ca: bool = False,
    finish: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Replace the cluster's own passwords and keys.

    Replaces the three passwords in the env file, the nodes' keys, the proxies' keys, and Swarm's CA
    and join tokens. It ends the sessions that used them, and verifies that the old values are
    rejected. Then it lists the secrets that only you can replace.
    """
    if finish and not ca:
        raise Usage("--finish goes with --ca. To finish an interrupted rotation, repeat it.")

    def work(session: Session) -> Rotation:
        how = session.options
        with session.cluster() as cluster:
            if ca:
                found = cluster.rotate_ca(finish=finish, dry_run=how.dry_run, confirm=how.confirm)
            else:
                found = cluster.rotate(dry_run=how.dry_run, confirm=how.confirm)
        _print_result(found, session)
        return found

    return work


def _print_result(found: Rotation, session: Session) -> None:
    from pgha.tasks.console import outcome_document

    printer, typed = session.printer, session.printer.caller.typed
    if session.dry_run:
        return printer.plan(found.outcome)
    if printer.caller.as_json:
        remaining = [
            {"secret": each.subject, "message": typed(each.message), "remedy": typed(each.remedy)}
            for each in found.remaining
        ]
        more = {"old_secrets": list(map(asdict, found.old_secrets)), "remaining": remaining}
        return printer.document(outcome_document(found.outcome, printer.caller) | more)
    printer.outcome(found.outcome)
    for result in dict.fromkeys(each.result for each in found.old_secrets):
        names = (each.secret for each in found.old_secrets if each.result == result)
        printer.say(f"{_HEADINGS[result]}: {', '.join(names)}.")
    return printer.to_do("Left for you to do:", found.remaining)


_HEADINGS = {"rejected": "Old values tried and rejected", "replaced": "Replaced, but not tried"}
