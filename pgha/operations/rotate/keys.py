"""Plans the replacement of the keys that the nodes use among themselves.

Each plan is safe from any point at which an earlier one was interrupted, so a rotation is finished
by repeating it with fresh keys.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.operations.apply.reload import write_files_command
from pgha.operations.conditions import Condition, report_satisfies
from pgha.operations.plan import Plan, Run, Stage, Step, stages, step_on_running_node
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.protocol.key_ring import KeyRing, key_id
from pgha.protocol.report import Report
from pgha.provision.actual import ActualNode
from pgha.provision.container import Provision
from pgha.provision.files import AUTHORIZED, KNOWN_HOSTS, File, ssh_files
from pgha.provision.keys import ClusterSecrets
from pgha.settings.topology import Node, Topology
from pgha.time_scale import scaled

Nodes = Mapping[str, ActualNode]
AGENT_KEY, ACCEPTED_KEYS = str(paths.AGENT_KEY), str(paths.ACCEPTED_KEYS)
# Every stored password is decrypted by a program of its own.
PGPOOL_KEY_S = scaled(120.0)


def write_step(
    title: str, node: Node, files: Iterable[File], *then: Command, ensures: Condition | None = None
) -> Step:
    """Return the step that writes files in order, and then runs commands on the node's host."""
    run = Run((write_files_command(node.container, tuple(files)), *then))
    return step_on_running_node(f"{title} on {node.name}", node.name, run, ensures)


def key_ring(node: ActualNode) -> KeyRing:
    return KeyRing.parse(node.files[AGENT_KEY], node.files.get(ACCEPTED_KEYS, ""))


def plan_agent_key(topology: Topology, rings: Mapping[str, KeyRing], key: Secret) -> Plan:
    """Plan to replace the agents' key. Each step writes one file, and waits until it is in use."""
    both = {name: ring.accepting(key.reveal()) for name, ring in rings.items()}
    signing = {name: ring.signing_with(key.reveal()) for name, ring in both.items()}
    last = {name: ring.without_old_keys() for name, ring in signing.items()}

    def step(title: str, node: Node, path: str, ring: KeyRing) -> Step:
        text = ring.signing if path == AGENT_KEY else "".join(f"{k}\n" for k in ring.accepted)
        uses = report_satisfies(
            f"the agent on {node.name} has loaded its keys",
            node.name,
            lambda report: report.agent is not None and report.agent.keys == ring.ids,
        )
        return write_step(title, node, (File(path, Secret(text)),), ensures=uses)

    def stage(title: str, path: str, after: Mapping[str, KeyRing]) -> Stage:
        return tuple(step(title, node, path, after[node.name]) for node in topology.nodes)

    return Plan(
        "Replace the agents' key",
        stages(
            stage("Accept the new key", ACCEPTED_KEYS, both),
            stage("Sign with the new key", AGENT_KEY, signing),
            stage("Drop the old key", ACCEPTED_KEYS, last),
        ),
    )


def signal_command(node: Node, signal: str, name: str) -> Command:
    return docker.exec_in(
        node.container, Command((*program("signal_named.sh"), signal, name), user="root")
    )


def plan_ssh_keys(provision: Provision, now: Nodes, new: ClusterSecrets) -> Plan:
    """Plan to replace each node's three SSH keys. In between, its peers know both of each."""
    trust, switch, drop = list[Step](), list[Step](), list[Step]()
    for node in provision.topology.nodes:
        files = [f for f in ssh_files(provision, new, node) if not f.path.endswith("sshd_config")]
        lists = [file for file in files if file.path in (AUTHORIZED, KNOWN_HOSTS)]
        both = (
            replace(f, content=Secret(_as_lines(now[node.name].files[f.path]) + f.content.reveal()))
            for f in lists
        )
        own, reload = (f for f in files if f not in lists), signal_command(node, "HUP", "sshd")
        trust.append(write_step("Accept the new SSH keys", node, both))
        switch.append(write_step("Use the new SSH keys", node, own, reload))
        drop.append(write_step("Drop the old SSH keys", node, lists))
    return Plan("Replace the SSH keys", stages(tuple(trust), tuple(switch), tuple(drop)))


def _as_lines(text: str) -> str:
    return "".join(f"{line}\n" for line in text.splitlines())


def plan_pgpool_key(topology: Topology, key: Secret) -> Plan:
    """Plan to restart every Pgpool-II with a new key.

    They restart at the same time, so that no client loses its session twice. The agents queue new
    connections meanwhile.
    """

    def is_back(report: Report) -> bool:
        has_key = report.agent is not None and report.agent.pgpool_key == key_id(key.reveal())
        return has_key and bool(report.door and report.door.running and report.door.primary)

    def step(node: Node) -> Step:
        serves = report_satisfies(f"Pgpool-II on {node.name} has a new key", node.name, is_back)
        file = File(str(paths.NEXT_PGPOOL_KEY), key)
        made = write_step("Restart Pgpool-II with a new key", node, (file,), ensures=serves)
        return replace(made, timeout_s=PGPOOL_KEY_S)

    return Plan("Replace Pgpool-II's key", stages(tuple(map(step, topology.nodes))))
