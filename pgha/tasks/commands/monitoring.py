"""The commands `notify`, `monitoring` and `dashboard`: alerts, Prometheus, and the web page."""

from __future__ import annotations

import threading
from dataclasses import asdict

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.interrupts import Interrupted
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task


@cluster_task(
    "notify",
    group=Group.INSPECT,
    examples={"notify --test -e prod": "Check that alerts are delivered."},
    help={"test": "Send a test message."},
)
def notify(
    c: Context,
    test: bool = False,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Send a test to NOTIFY_URL and HEARTBEAT_URL.

    The monitor that sends real alerts calls each URL in NOTIFY_URL, and HEARTBEAT_URL. Their
    responses are shown.
    """

    def work(session: Session) -> str:
        if not test:
            again = session.printer.caller.again("--test")
            raise Usage("This command only sends test alerts. Add --test.", next=again)
        with session.cluster() as cluster:
            found = cluster.test_alerts(dry_run=session.dry_run)
        node = found[0].node
        title = f"{node} {'would send' if session.dry_run else 'sent'} a test alert to each URL."
        _print_result(session, title, node=node, deliveries=[asdict(each) for each in found])
        for each in () if json else found:
            session.printer.say(f"  {each.receiver}: {each.answer}")
        return node

    return work


@cluster_task(
    "monitoring",
    group=Group.INSPECT,
    examples={"monitoring -e prod": "Write the Prometheus and Grafana files into monitoring/."},
    help={"into DIRECTORY": "The output directory. Default: monitoring/."},
)
def monitoring(
    c: Context,
    into: str | None = None,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Write files for Prometheus and Grafana.

    Writes a scrape configuration, alert rules with suggested fixes, and a dashboard. Any file that
    you have edited is moved aside.
    """

    def work(session: Session) -> object:
        with session.cluster() as cluster:
            files = cluster.monitoring(into or session.root / "monitoring", dry_run=session.dry_run)
        names = [str(file) for file in files]
        title = f"{'Would write' if session.dry_run else 'Wrote'} {', '.join(names)}."
        _print_result(session, title, files=names)
        if not json and not cluster.settings.monitor_publish:
            network = cluster.topology.frontend_network
            session.printer.say(f"Attach Prometheus to network {network}, or set MONITOR_PUBLISH.")
        return files

    return work


@cluster_task(
    "dashboard",
    group=Group.INSPECT,
    examples={"dashboard -e prod": "Open the dashboard in your browser."},
    help={"port PORT": "The port on 127.0.0.1. Default: any free port."},
)
def dashboard(c: Context, port: str = "0", env: str | None = None, json: bool = False) -> Work:
    """Open the cluster's dashboard over SSH, until Ctrl-C.

    It shows the nodes, problems with suggested commands, backups, and graphs of recent hours.
    """
    if not (str(port).isascii() and str(port).isdecimal()):
        raise Usage("--port takes a number, such as 8080.")

    def work(session: Session) -> object:
        with session.cluster() as cluster, cluster.dashboard(int(port)) as opened:
            url = f"http://{opened.host}:{opened.port}/"
            try:
                session.printer.text("url", url)
                session.printer.say_if_terminal("Press Ctrl-C to stop.")
                if session.printer.out.isatty():
                    import webbrowser

                    webbrowser.open(url)
                threading.Event().wait()
            except Interrupted:
                session.printer.stop_progress()
        return opened

    return work


def _print_result(session: Session, title: str, **more: object) -> None:
    if session.printer.caller.as_json:
        session.printer.document({"ok": True, "dry_run": session.dry_run, "title": title, **more})
    else:
        session.printer.say(title)
