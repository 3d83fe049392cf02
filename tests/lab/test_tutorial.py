"""The tutorial works: one shell runs its blocks, as they stand, against the hosts of a lab."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import Lab
from lab.layout import USER
from pgha.settings.load import load
from tests.extent import first_line
from tests.integration.image import IMAGE, SOURCE
from tests.integration.real_cluster import LIMIT_S, environment
from tests.integration.test_documents import SET_UP, TUTORIAL, blocks
from tests.integration.wheel import installed
from tests.lab.cluster import OnLab
from tests.lab.hosts import Hosts

# The reader's machine knows the hosts by name, and has psql, which this one takes from the image.
# The reader says yes.
READERS_MACHINE = f"""
set -eu -o pipefail
ssh() {{ command ssh -F "$SSH_CONFIG" "$@"; }}
pgha() {{
    case $1 in setup | destroy) set -- "$@" --yes ;; esac
    command pgha "$@"
}}
psql() {{
    docker run --rm --network host --volume "$PWD:$PWD:ro" --workdir "$PWD" \\
        --entrypoint psql {IMAGE} "$@"
}}
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
"""


class OfTheTutorial(OnLab):
    """The cluster of the env file that the reader wrote; enough of it to remove it."""

    def __init__(self, lab: Lab, env: Path) -> None:
        self.lab, self.env = lab, env
        self.settings = load(str(env), environ={}, cwd=env.parent)


def ssh_config(lab: Lab) -> str:
    hosts = "".join(f"Host {each.host}\n  HostName {each.address}\n" for each in lab.status())
    return (
        f"{hosts}Host *\n  User {USER}\n  IdentityFile {lab.files.key}\n  IdentitiesOnly yes\n"
        f"  UserKnownHostsFile {lab.files.known_hosts}\n  BatchMode yes\n"
    )


@pytest.fixture
def folder(fresh: Hosts, tmp_path: Path) -> Iterator[Path]:
    """The reader's. The lab's hosts have only the image, before and afterwards."""
    fresh.wipe()
    try:
        yield tmp_path
    finally:
        for env in (tmp_path / "env").glob("*.env"):
            Hosts(OfTheTutorial(fresh.lab, env)).wipe()
        fresh.lab.on("node-0", "rm", "-rf", "/shared/backups")


@first_line
def test_the_blocks_lead_from_three_hosts_to_an_application(fresh: Hosts, folder: Path) -> None:
    follow(fresh.lab, folder, Path(sys.executable).parent)


def test_so_they_do_from_a_wheel_on_hosts_without_docker(bare: Lab, tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    follow(bare, tmp_path / "shop", installed(tmp_path))


def follow(lab: Lab, folder: Path, programs: Path) -> None:
    (folder / "ssh_config").write_text(ssh_config(lab))
    typed = [b.text for b in blocks("sh") if b.document == TUTORIAL and b.commands != SET_UP]
    script = READERS_MACHINE + "".join(typed)
    machine = {
        **SOURCE,
        "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
        "SSH_CONFIG": str(folder / "ssh_config"),
        "MACHINE_STORAGE_PATH": str(folder / "no-machines"),
        # Three hosts share this machine's memory.
        "MEMORY_MB": "512",
    }
    done = subprocess.run(
        ("bash", "-c", script),
        cwd=folder,
        env=environment(machine),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=2 * LIMIT_S,
    )
    print(done.stdout)
    assert done.returncode == 0
    assert re.search(r"orders\s+-+\s+3\b", done.stdout)
    name = load("prod", environ={}, cwd=folder).compose_project_name
    # Other tests have containers on these hosts.
    left = f"docker ps -aqf name={name}; find /data /etc/systemd -name '*{name}*'"
    for host in ("node-0", "node-1", "node-2"):
        assert lab.on(host, "sh", "-c", left).stdout == ""
