"""`logs` and `report`: what the nodes have said, and one file to send with a question."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.plain_text import visible
from pgha.tasks.interrupts import Interrupted
from pgha.tasks.session import Ended, Session, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.logs.messages import Logs

SINCE = "From when on: 10m, 2h, 3d, or a time with its zone."


@cluster_task(
    "logs",
    group=Group.INSPECT,
    examples={
        "logs -e prod": "Read the last hour of all nodes.",
        "logs --follow -e prod": "Watch a failover as it happens.",
        "logs --since 2d --grep deadlock -e prod": "Find messages, with their statements.",
    },
    help={
        "since TIME": f"{SINCE} Default: 1h, with --follow 1m.",
        "follow": "Go on with what comes, until Ctrl-C.",
        "node NODE": "Only that node and its pooler.",
        "grep PATTERN": "Only messages that match this regular expression, in any case.",
    },
)
def logs(
    c: Context,
    since: str | None = None,
    follow: bool = False,
    node: str | None = None,
    grep: str | None = None,
    env: str | None = None,
    json: bool = False,
) -> Work:
    """Show the logs of all nodes, in order of time.

    Each line has its time in UTC, its node and its part, such as postgres, pgpool or agent. Stopped
    and removed containers are read too. A node that cannot be read is named; the exit code is 1
    only if that leaves nothing.
    """

    def once(session: Session) -> object:
        with session.cluster() as cluster:
            found = cluster.logs(since or "1h", node=node, grep=grep)
            asked = {node} if node else {*cluster.topology.names}
        _print(session, found)
        if not found.messages and asked == {name for name, _ in found.missing}:
            return Ended(found, 1)
        if not found.messages and not json:
            session.printer.say("No message was found. --since 7d looks further back.")
        return found

    def following(session: Session) -> None:
        with session.cluster() as cluster:
            try:
                for found in cluster.follow_logs(since or "1m", node=node, grep=grep):
                    _print(session, found)
            except Interrupted:
                return

    return following if follow else once


def _print(session: Session, found: Logs) -> None:
    printer = session.printer
    if printer.caller.as_json:
        printer.document(found.as_dict())
        return
    printer.out.writelines(f"{visible(line)}\n" for each in found.messages for line in each.lines)
    printer.out.flush()
    for remark in found.remarks:
        printer.say(remark)


@cluster_task(
    "report",
    group=Group.INSPECT,
    examples={"report -e prod": "Write a file to send with a question."},
    help={
        "to FILE": "The file, or its folder. Default: pgha-report-CLUSTER-TIME.txt, here.",
        "since TIME": f"For the logs. {SINCE} Default: 1d.",
        "include-data": "Keep statements and unknown messages too. They may contain users' data.",
    },
)
def report(
    c: Context,
    to: str | None = None,
    since: str | None = None,
    env: str | None = None,
    json: bool = False,
    include_data: bool = False,
) -> Work:
    """Write one file for support, without secrets.

    It has the version, the settings, what status, doctor, history and backups say, and the last
    logs. Only text that is known to be free of users' data is kept; names and addresses stay.
    A part that cannot be had is named in the file.
    """

    def work(session: Session) -> object:
        with session.cluster() as cluster:
            session.printer.aside("Asking the nodes…")
            written = cluster.report(to, since=since or "1d", include_data=include_data)
        if json:
            missing = [{"part": part, "error": why} for part, why in written.missing.items()]
            session.printer.document({"ok": True, "file": str(written.path), "missing": missing})
            return written
        for part, why in written.missing.items():
            session.printer.say(f"Without {part}: {why}")
        session.printer.text("file", str(written.path))
        kept = "users' data, names and addresses" if include_data else "names and addresses"
        session.printer.say(f"Secrets are out, {kept} are in: read it before you send it.")
        return written

    return work
