"""Follows the guide on leaked secrets, and finds the secrets that a leaving operator could copy."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from dotenv import dotenv_values

from tests.integration.image import IMAGE
from tests.integration.real_cluster import ROOT, RealCluster

GUIDE = ROOT / "docs/guides/secrets.md"
SEARCH, ATTEMPTS = (Path(__file__).with_name(n).read_text() for n in ("search.py", "attempts.py"))


def guide_commands() -> list[list[str]]:
    """Return the arguments of the pgha commands in the guide's code blocks."""
    blocks = "".join(re.findall(r"(?ms)^```\w*\n(.*?)^```$", GUIDE.read_text()))
    return [shlex.split(line) for line in re.findall(r"(?m)^(?:\$ )?pgha (.*) -e prod$", blocks)]


def reload_env_file(cluster: RealCluster) -> None:
    """Make the test's helpers use the passwords that a command has written."""
    settings = cluster.change(**dotenv_values(cluster.env))
    cluster.client.add_password(settings.postgres_user, settings.postgres_password.reveal())


@dataclass
class Loot:
    """What looks like a secret in the hosts' files.

    places: the files that contain each one.
    """

    cluster: RealCluster
    mounts: dict[str, list[str]]
    places: dict[str, set[str]] = field(default_factory=dict, repr=False)

    def search(self) -> Loot:
        found = Loot(self.cluster, self.mounts)
        for host, sources in self.mounts.items():
            volumes = (f"--volume={each}:/found/{each}:ro" for each in sources)
            run = ("run", "--rm", "--network=none", "--entrypoint=python3", *volumes, IMAGE)
            for secret, file in json.loads(self.cluster.engine(host)(*run, "-c", SEARCH)):
                found.places.setdefault(secret, set()).add(f"{host}:{file}")
        for name, value in dotenv_values(self.cluster.env).items():
            if value and name.endswith(("PASSWORD", "KEY", "SECRET", "URL")):
                found.places.setdefault(value, set()).add(f"the env file:{name}")
        return found

    def files_named(self) -> set[str]:
        return {Path(file).name for files in self.places.values() for file in files}

    def still_there(self) -> set[str]:
        """Name those that are still to be found: by their variable, or else by their files."""
        now, found = self.search().places, set[str]()
        for files in (now[secret] for secret in self.places if secret in now):
            variables = {f.partition(":")[2] for f in files if f.startswith("the env file:")}
            found |= variables or files
        return found

    def accepted(self, *roles: str) -> Iterator[str]:
        """Try every secret in every way on the nodes, and yield the ways in which one works."""
        topology, settings = self.cluster.client.topology, self.cluster.settings
        for node in topology.data_nodes:
            asked = {"secrets": list(self.places), "roles": roles, "pooler": node.pooler}
            asked |= {"port": settings.pooler_port}
            run = ("exec", "-i", "-uroot", node.container, "python3", "-c", ATTEMPTS)
            said = self.cluster.engine(node.name)(*run, stdin=json.dumps(asked), timeout_s=900)
            yield from said.splitlines()
