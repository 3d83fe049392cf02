"""The command `update`."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.operations.update.result import Update


@cluster_task(
    "update",
    group=Group.OPERATE,
    examples={
        "update --check 'curl -fs https://shop.example/health' -e prod": "Install the image's "
        "updates, and go back if the check fails.",
        "update --hosts --yes -e prod": "Also update the hosts' packages, without asking.",
        "update --back -e prod": "Return to the previous image.",
    },
    help={
        "check COMMAND": "A shell command that succeeds while your application works. It runs on "
        "this machine, repeatedly.",
        "for TIME": "How long to watch the clients while the old primary keeps the old image; at "
        "most 1h. Default: 2m.",
        "hosts": "Also update the hosts' own packages, Docker included, and reboot the hosts that "
        "need it.",
        "retry": "Try an image again that was rejected.",
        "back": "Return to the previous image, or give up an unfinished update.",
    },
)
def update(
    c: Context,
    env: str | None = None,
    check: str | None = None,
    for_: str | None = None,
    hosts: bool = False,
    retry: bool = False,
    back: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Install security updates; go back if they fail a test.

    Builds the image from the newest packages, restores a new backup with it, updates the standbys,
    and switches over. The old primary keeps the old image until your application has been seen to
    work. Otherwise everything returns to the old image, and the exit code is 1.
    """
    if back and (check is not None or for_ or hosts or retry):
        raise Usage("--back goes with none of --check, --for, --hosts and --retry.")

    def work(session: Session) -> Update:
        how = session.options
        with session.cluster() as cluster:
            if back:
                found = cluster.revert_update(dry_run=how.dry_run, confirm=how.confirm)
            else:
                found = cluster.update(
                    check,
                    duration=for_ or "2m",
                    hosts=hosts,
                    retry=retry,
                    dry_run=how.dry_run,
                    confirm=how.confirm,
                )
        _print_result(found, session)
        return found

    return work


def _print_result(found: Update, session: Session) -> None:
    from pgha.tasks.console import outcome_document, plan_document

    printer, outcome = session.printer, found.outcome
    if not printer.caller.as_json:
        return printer.plan(outcome) if session.dry_run else printer.outcome(outcome)
    if session.dry_run:
        document = plan_document(outcome.plan, outcome.state, printer.caller)
    else:
        document = outcome_document(outcome, printer.caller)
    document |= {
        "packages": [asdict(each) for each in found.packages],
        "gap_s": found.gap_s,
        "clients_not_judged": list(found.clients_not_judged),
        "hosts": list(found.hosts),
    }
    return printer.document(document)
