"""`monitoring`, `dashboard` and `notify`: commands that work with the nodes' monitors."""

from __future__ import annotations

import json
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from pgha.cluster.context import Context
from pgha.cluster.procedures.access.dsn import published_topology
from pgha.cluster.procedures.access.tunnel import Tunnel, forward_port
from pgha.commands.receivers import PLAIN, Receiver, parse_receivers
from pgha.limits import DOCKER_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, Refused
from pgha.protocol import old_images, verbs
from pgha.protocol.results import AlertTest
from pgha.provision.monitoring.grafana import dashboard_file
from pgha.provision.monitoring.prometheus import alerts_file, scrape_file
from pgha.settings.placing import write_private_file
from pgha.settings.topology import Node
from pgha.status.state import ClusterState, NodeState


def write_monitoring_files(
    context: Context, into: Path | str, *, dry_run: bool
) -> tuple[Path, ...]:
    """Write the scrape configuration, the alert rules and the Grafana dashboard.

    An existing file with different contents is moved aside. Raises Refused.
    """
    port, provision = _require_monitor_port(context), context.access.provision
    topology = (
        published_topology(context) if context.settings.monitor_publish else provision.topology
    )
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
    for file, text in files.items():
        write_private_file(file, text, force=True, dry_run=dry_run)
        if not dry_run:
            file.chmod(0o644)  # Prometheus runs as a different user.
    return tuple(files)


def open_dashboard(context: Context, port: int) -> AbstractContextManager[Tunnel]:
    """Forward a local port to the primary's monitor, or else to that of any responding node."""
    access = context.access

    def monitored() -> Node:
        return access.topology.node(_select_monitor_node(access.whole(patient=True)).name)

    return forward_port(context, port, monitored, _require_monitor_port(context))


@dataclass(frozen=True)
class Delivery:
    """The result of sending one test alert or heartbeat.

    node: the node that sent it.
    receiver: the name of the receiving service.
    ok: True if the receiver accepted it, and in a dry run.
    answer: the receiver's response, or the reason why there was none.
    """

    node: str
    receiver: str
    ok: bool
    answer: str


def notify(context: Context, *, dry_run: bool) -> tuple[Delivery, ...]:
    """Have the node that sends alerts test every configured URL.

    Raises Refused or Failed.
    """
    settings = context.settings
    wanted = parse_receivers(settings.notify_url.reveal())
    wanted += (Receiver(PLAIN, settings.heartbeat_url.reveal()),) if settings.heartbeat_url else ()
    if not (wanted and settings.notify):
        why = "NOTIFY is off" if wanted else "NOTIFY_URL is empty"
        raise Refused(f"{why}: the cluster sends no alerts.")
    name = _select_monitor_node(context.access.whole(patient=True)).name
    if dry_run:
        return tuple(Delivery(name, each.label, True, "not sent") for each in wanted)
    command = verbs.Notify().command()
    said = context.access.reach.container(name).run(command, timeout_s=DOCKER_S, check=False)
    answer: AlertTest = json.loads(said.stdout)
    if old_images.predates_several_receivers(answer):
        if answer["ok"]:
            limit = old_images.describe("the image", "to test others").removesuffix(".")
            return (Delivery(name, "URL 1", True, f"accepted; {limit}"),)
        then = {"unset": inv("apply"), "monitor": inv("status")}.get(answer["code"], "")
        raise Failed(f"{name} could not send to NOTIFY_URL: {answer['error']}.", next=then)
    results = answer["deliveries"]
    if [each["key"] for each in results] != [each.key for each in wanted]:
        raise Failed(f"The alert URLs on {name} differ from the env file's.", next=inv("apply"))
    found = tuple(Delivery(name, each["receiver"], each["ok"], each["answer"]) for each in results)
    if failed := " and ".join(each.receiver for each in found if not each.ok):
        details = tuple(f"{each.receiver}: {each.answer}" for each in found)
        then = Remedy("correct the URL in the env file").then(inv("apply"))
        raise Failed(f"Test alert from {name} to {failed} failed.", details=details, next=then)
    return found


def _require_monitor_port(context: Context) -> int:
    if not context.settings.monitor_port:
        raise Refused(
            "MONITOR_PORT is 0, so metrics and the dashboard are disabled.",
            next=Remedy("set MONITOR_PORT=9630").then(inv("apply")),
        )
    return context.settings.monitor_port


def _select_monitor_node(state: ClusterState) -> NodeState:
    """Return a responding node with a monitor, preferably the primary.

    Raises Refused if none.
    """
    found = [node for node in state.answering if node.report and node.report.monitor]
    if not found and state.answering:
        raise Refused("This image has no monitoring support.", next=inv("build").then(inv("apply")))
    if not found:
        raise Refused("No node is responding.", next=inv("status"))
    return next((node for node in found if node is state.primary), found[0])
