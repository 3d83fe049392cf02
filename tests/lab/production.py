"""The cluster that most tests on lab hosts share, with every way in for clients."""

from __future__ import annotations

import re
import sys
from pathlib import Path

from lab import Lab
from lab.layout import SHARED
from tests.client.proxy import PROXY_SETTINGS
from tests.lab.cluster import CLIENTS_HOST, LabChaosCluster
from tests.lab.reader import run_as_reader
from tests.monitoring.watchers import Watchers

# Applications run on a data node's host, and on a host that is not in the Swarm.
NEAR, WEB = "node-1", "node-4"
# A deployment tool's network, which exists only on NEAR.
TOOLS_NETWORK = "coolify"
TLS_NAME = "db.example.com"


class Production(LabChaosCluster):
    """Three nodes with systemd units, poolers, proxies, published ports, backups and alerts.

    url: what `db.create shop` printed for containers.
    """

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.addresses = {each.host: each.address for each in lab.status()}
        outside = self.addresses[CLIENTS_HOST]
        settings = {
            **PROXY_SETTINGS,
            "PUBLISH": f"eth0,{self.addresses['node-1']},eth0",
            "ALLOW": f"{outside},postgres@{outside}",
            "TLS": "required",
            "TLS_NAMES": TLS_NAME,
            "POOLER_PORT": "6432",
            "LOCAL_PROXY": "on",
            "LOCAL_PROXY_NETWORK": TOOLS_NETWORK,
            "LOCAL_PROXY_PORT": "7432",
            "APP_HOSTS": WEB,
            "SWARM_FIREWALL": "on",
            "IMAGE_DISTRIBUTION": "ssh",
            "BACKUP_REPO": f"{SHARED}/production",
            "BACKUP_KEY": "a-key-of-a-test",
            "NOTIFY_URL": Watchers(lab).notify_url,
        }
        super().__init__(lab, "prod", directory, **settings)

    def set_up(self) -> None:
        self.engine(NEAR)("network", "create", TOOLS_NETWORK)
        self.inv("setup", "--yes")
        self.start_client()
        done = self.inv("db.create", "shop", "--inside")
        self.url = re.search(r"DATABASE_URL='?([^\s']+)", done.stdout)[1]
        self.inv("psql", "shop", "--user", "shop", "-c", "CREATE TABLE orders (id serial)")

    def run(self, commands: str) -> str:
        """Run shell commands as the operator does, for whom `-e prod` is this cluster."""
        commands = commands.replace("-e prod", f"-e {self.env}")
        return run_as_reader(self.lab, self.directory, Path(sys.executable).parent, commands)
