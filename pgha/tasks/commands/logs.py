"""The commands `logs` and `report`: the nodes' logs, and a diagnostic file for support."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.plain_text import visible
from pgha.tasks.interrupts import Interrupted
from pgha.tasks.session import Session, TaskResult, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.logs.messages import Logs

SINCE_HELP = "Start time: an age (10m, 2h, 3d) or a timestamp with time zone."


@cluster_task(
    "logs",
    group=Group.INSPECT,
    examples={
        "logs -e prod": "Show all nodes' logs from the last hour.",
        "logs --follow -e prod": "Watch a failover as it happens.",
        "logs --since 2d --grep deadlock -e prod": "Find messages, with their statements.",
    },
    help={
        "since TIME": f"{SINCE_HELP} Default: 1h (1m if you use --follow).",
        "follow": "Keep printing new messages, until Ctrl-C.",
        "node NODE": "Show only this node and its PgBouncer.",
        "grep PATTERN": "Show only messages that match this regular expression, ignoring case.",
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
    """Show the logs of all nodes, in chronological order.

    Each line shows the time in UTC, the node and the component, such as postgres, pgpool or agent.
    Stopped and removed containers are read too. Unreadable nodes are reported; the exit code is 1
    only if no logs could be read.
    """

    def once(session: Session) -> object:
        with session.cluster() as cluster:
            found = cluster.logs(since or "1h", node=node, grep=grep)
            asked = {node} if node else {*cluster.topology.names}
        _print_logs(session, found)
        if not found.messages and asked == {name for name, _ in found.missing}:
            return TaskResult(found, 1)
        if not found.messages and not json:
            session.printer.say("No messages found. Try a longer period, such as --since 7d.")
        return found

    def following(session: Session) -> None:
        with session.cluster() as cluster:
            try:
                for found in cluster.follow_logs(since or "1m", node=node, grep=grep):
                    _print_logs(session, found)
            except Interrupted:
                return

    return following if follow else once


def _print_logs(session: Session, found: Logs) -> None:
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
    examples={"report -e prod": "Write a diagnostic file for a support request."},
    help={
        "to FILE": "The output file or directory. Default: ./pgha-report-CLUSTER-TIME.txt.",
        "since TIME": "Include logs since this time: an age (10m, 2h, 3d) or a timestamp with "
        "time zone. Default: 1d.",
        "include-data": "Include SQL and unrecognized log messages, which may contain user data.",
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
    """Write a diagnostic report, without secrets.

    Contains the version, the settings, recent logs, and the output of status, doctor, history and
    backups. Only text known to be free of user data is included; names and addresses are not
    masked. The file lists any section that could not be collected.
    """

    def work(session: Session) -> object:
        with session.cluster(slow=True) as cluster:
            session.printer.say_if_terminal("Querying the nodes…")
            written = cluster.report(to, since=since or "1d", include_data=include_data)
        if json:
            missing = [{"part": part, "error": why} for part, why in written.missing.items()]
            session.printer.document({"ok": True, "file": str(written.path), "missing": missing})
            return written
        for part, why in written.missing.items():
            session.printer.say(f"Could not collect {part}: {why}")
        session.printer.text("file", str(written.path))
        kept = "user data, names and addresses" if include_data else "names and addresses"
        session.printer.say(
            f"The report omits secrets but contains {kept}. Review it before sharing."
        )
        return written

    return work
