"""`monitoring`, `dashboard` and `notify`: the operator's side of the nodes' monitors."""

from __future__ import annotations

import json
from contextlib import AbstractContextManager
from datetime import UTC, datetime
from pathlib import Path

from pgha.cluster.context import Context
from pgha.cluster.procedures.dsn import published
from pgha.cluster.procedures.tunnel import Tunnel, listening
from pgha.commands.base import Command
from pgha.errors import Failed, Refused
from pgha.limits import DOCKER_S
from pgha.provision.monitoring.grafana import dashboard_file
from pgha.provision.monitoring.prometheus import alerts_file, scrape_file
from pgha.settings.placing import place
from pgha.settings.topology import Node
from pgha.status.state import ClusterState, NodeState


def write_files(context: Context, into: Path | str, *, dry_run: bool) -> tuple[Path, ...]:
    """Write the three files; one that differs is moved aside. Raises Refused."""
    port, provision = _port(context), context.access.provision
    topology = published(context) if context.settings.monitor_publish else provision.topology
    targets = [
        (n.name, f"{n.public_host}:{port + n.outside.shift}")
        if context.settings.monitor_publish and n.outside
        else (n.name, f"{n.name}:{port}")
        for n in topology.nodes
    ]
    texts = {
        "scrape.yml": scrape_file(topology, targets),
        "alerts.yml": alerts_file(
            topology, provision.env, auto_failover=context.settings.auto_failover
        ),
        "dashboard.json": dashboard_file(topology.cluster),
    }
    files = {Path(into, f"{topology.cluster}.{end}"): text for end, text in texts.items()}
    stamp = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%fZ")
    for file, text in files.items():
        place(file, text, stamp=stamp, force=True, dry_run=dry_run)
        if not dry_run:
            file.chmod(0o644)  # Prometheus runs as a user of its own.
    return tuple(files)


def open_dashboard(context: Context, port: int) -> AbstractContextManager[Tunnel]:
    """Lead a local port to a monitor: the primary's, else any that answers."""
    access = context.access

    def monitored() -> Node:
        return access.topology.node(_with_monitor(access.whole(patient=True)).name)

    return listening(context, port, monitored, _port(context))


def notify(context: Context, *, dry_run: bool) -> str:
    """Have the node that sends messages send one now; return its name. Raises Refused, Failed."""
    if not (context.settings.notify_url and context.settings.notify):
        why = "NOTIFY is off" if context.settings.notify_url else "NOTIFY_URL is empty"
        raise Refused(f"{why}: the cluster tells nobody.")
    name = _with_monitor(context.access.whole(patient=True)).name
    if not dry_run:
        command = Command(("pgha-node", "notify"), user="postgres")
        said = context.access.reach.container(name).run(command, timeout_s=DOCKER_S, check=False)
        answer = json.loads(said.stdout)
        if not answer["ok"]:
            then = "inv apply" if answer["code"] == "unset" else ""
            raise Failed(f"{name} could not send to NOTIFY_URL: {answer['error']}.", next=then)
    return name


def _port(context: Context) -> int:
    if not context.settings.monitor_port:
        raise Refused(
            "MONITOR_PORT is 0: the nodes serve no metrics and no page.",
            next="set MONITOR_PORT=9630, then inv apply",
        )
    return context.settings.monitor_port


def _with_monitor(state: ClusterState) -> NodeState:
    """Raises Refused if no node has one."""
    found = [node for node in state.answering if node.report and node.report.monitor]
    if not found and state.answering:
        raise Refused("The nodes run no monitor yet.", next="inv build, then inv apply")
    if not found:
        raise Refused("No node answers.", next="inv status")
    return next((node for node in found if node is state.primary), found[0])
