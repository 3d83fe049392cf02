"""Direct access to a lab's hosts through their Docker engines, bypassing pgha."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from lab import Lab
from pgha.checks.firewall import FirewallNames
from pgha.checks.ports import FREE_THE_DATA_PORT
from pgha.settings.topology import Node, topology
from pgha.waiting import wait_until
from tests.lab.cluster import BaseLabCluster, engine_of

SOON_S = 60.0
RESTARTS_S = 120.0


def leave_swarm(lab: Lab, host: str) -> None:
    """Make a host leave its Swarm, and wait until no Swarm port is open on it any more."""

    def left() -> bool:
        # If Docker cannot leave the Swarm within 15 s, it reports that and stays a member. After a
        # restart it waits for managers that are gone, until it is told to leave again.
        lab.on(host, "docker", "swarm", "leave", "--force", check=False)
        # Docker 26.1 can keep the Swarm's ports open, which breaks the next Swarm's networks.
        if _has_swarm_ports_open(lab, host):
            _restart_engine(lab, host)
        state = lab.on(host, "docker", "info", "--format", "{{.Swarm.LocalNodeState}}").stdout
        return state.strip() == "inactive"

    wait_until(left, timeout_s=RESTARTS_S, what=f"{host} is in no Swarm")


def _has_swarm_ports_open(lab: Lab, host: str) -> bool:
    """Tell whether a host has the port for Swarm's gossip or for overlay networks open."""
    open_ports = lab.on(host, "ss", "-lntu").stdout
    return any(f":{port} " in open_ports for port in (7946, 4789))


def _restart_engine(lab: Lab, host: str) -> None:
    """Restart Docker on a host.

    If it does not stop, systemd kills it after 90 s.
    """
    lab.on(host, "systemctl", "reset-failed", "docker")
    # Run it in the background, since it may take longer than the lab's limit for a command.
    lab.on(host, "systemd-run", "--collect", "sh", "-c", FREE_THE_DATA_PORT)

    def new() -> bool:
        answers = lab.on(host, "docker", "version", check=False).status == 0
        return answers and not _has_swarm_ports_open(lab, host)

    wait_until(new, timeout_s=RESTARTS_S, what=f"{host} has a new engine")


class Hosts:
    """The hosts of a lab cluster, accessed through their Docker engines."""

    def __init__(self, cluster: BaseLabCluster) -> None:
        self.lab = cluster.lab
        self.cluster = cluster
        self.nodes = topology(cluster.settings).nodes
        self.names = tuple(node.host for node in self.nodes)

    def docker(self, host: str, *words: str, check: bool = True) -> str:
        """Run a docker command on a host, and return its output."""
        return engine_of(self.lab, host)(*words, check=check).strip()

    def wipe(self) -> None:
        """Remove the containers, units, firewalls, directories and Swarms from all hosts."""
        with ThreadPoolExecutor() as at_once:
            list(at_once.map(self.wipe_host, self.nodes))

    def wipe_host(self, node: Node) -> None:
        """Wipe one node's host.

        The commands run separately, so that a timeout names the slow one.
        """
        unit = f"pgha-{node.container}.service"
        firewall = FirewallNames(self.cluster.settings.compose_project_name)
        for words in (
            ("systemctl", "disable", "--now", unit),
            ("rm", "-f", f"/etc/systemd/system/{unit}", f"/etc/needrestart/conf.d/{unit}.conf"),
            ("systemctl", "disable", "--now", firewall.unit),
            ("rm", "-f", firewall.unit_file, firewall.rules),
            ("nft", "delete", "table", "inet", firewall.table),
            ("systemctl", "daemon-reload"),
            (
                "docker",
                "rm",
                "-f",
                node.container,
                f"{node.container}-pooler",
                f"{self.cluster.settings.compose_project_name}-proxy",
            ),
            ("rm", "-rf", self.cluster.settings.volume_root),
        ):
            self.lab.on(node.host, *words, check=False)
        leave_swarm(self.lab, node.host)

    @contextmanager
    def sudo_required(self, host: str, password: str) -> Iterator[None]:
        """Let a host's user use Docker only through sudo, which asks for this password."""
        on = self.lab.on
        # sudo checks the password twice for each Docker command. With the default hash, that takes
        # seconds on hosts that share two busy cores, and so the host appears to be unreachable.
        on(
            host,
            "chpasswd",
            "--crypt-method=SHA512",
            "--sha-rounds=1000",
            stdin=f"ops:{password}\n",
        )
        on(host, "gpasswd", "-d", "ops", "docker")
        on(host, "sed", "-i", "s/NOPASSWD: //", "/etc/sudoers.d/ops")
        try:
            yield
        finally:
            on(host, "sed", "-i", "s/) ALL/) NOPASSWD: ALL/", "/etc/sudoers.d/ops")
            on(host, "gpasswd", "-a", "ops", "docker")
            on(host, "usermod", "--password", "*", "ops")

    def join(self, host: str, other: str) -> None:
        """Join `host` to the Swarm of `other` as a worker."""
        token = self.docker(other, "swarm", "join-token", "--quiet", "worker")
        address = self.docker(other, "info", "--format", "{{.Swarm.NodeAddr}}")
        self.docker(host, "swarm", "join", "--token", token, f"{address}:2377")

    def sql(self, host: str, statement: str) -> str:
        """Run SQL from the node's container on this host, through the applications' alias."""
        settings = self.cluster.settings
        node = next(node for node in self.nodes if node.host == host)
        place = f"host={settings.pgpool_alias} port={settings.pgpool_port} connect_timeout=2"
        who = f"user={settings.postgres_user} dbname=postgres"
        words = ("psql", "-XAt", "-v", "ON_ERROR_STOP=1", f"{place} {who}", "-c", statement)
        secret = f"PGPASSWORD={settings.postgres_password.reveal()}"
        return self.docker(host, "exec", "-e", secret, node.container, *words)

    def primary(self) -> str:
        """Return the primary's host, retrying because a busy machine may respond too late."""

        def known() -> str:
            return str(self.cluster.status()["primary"] or "")

        return wait_until(known, timeout_s=SOON_S, what="a primary tells that it is one")

    def assert_nothing_was_created(self) -> None:
        for host in self.names:
            names = self.docker(host, "ps", "-a", "--format", "{{.Names}}")
            networks = self.docker(host, "network", "ls", "--format", "{{.Name}}")
            assert self.cluster.name not in f"{names} {networks}"
