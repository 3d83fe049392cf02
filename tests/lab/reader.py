"""Runs the manual's commands against the lab, as a reader would type them."""

from __future__ import annotations

import re
from pathlib import Path

from lab import Lab
from lab.image import DOCKER_SUITE
from pgha.settings.load import load
from tests.integration.cli.manual import missing_lines, tutorial_steps
from tests.integration.cli.operator_shell import run_in_shell
from tests.integration.image import IMAGE, SOURCE

_END = "END-OF-A-STEP"
# Emulates the reader's machine: it knows the hosts by name, has psql (here from the image), and
# confirms every prompt.
READERS_MACHINE = f"""
ssh() {{ command ssh -F "$SSH_CONFIG" "$@"; }}
pgha() {{
    case $1 in setup | grow | drill | destroy) set -- "$@" --yes ;; esac
    recorded_pgha "$@"
}}
psql() {{
    docker run --rm --network host --volume "$PWD:$PWD:ro" --workdir "$PWD" \\
        --env PGPASSWORD --entrypoint psql {IMAGE} "$@"
}}
"""


def ssh_config(lab: Lab) -> str:
    """Return the reader's SSH configuration, as the lab's guide has them write it."""
    return f'Include "{lab.files.ssh_config}"\nBatchMode yes\n'


def run_as_reader(
    lab: Lab, folder: Path, programs: Path, commands: str, memory_mb: str = "512"
) -> str:
    (folder / "ssh_config").write_text(ssh_config(lab))
    script = READERS_MACHINE + commands.replace("pgha/postgres-cluster:built-17", IMAGE)
    machine = {
        **SOURCE,
        "SSH_CONFIG": str(folder / "ssh_config"),
        "MACHINE_STORAGE_PATH": str(folder / "no-machines"),
        # Three hosts share this machine's memory.
        "MEMORY_MB": memory_mb,
    }
    return run_in_shell(folder, script, machine, programs)


def run_tutorial(lab: Lab, folder: Path, programs: Path) -> None:
    steps = tutorial_steps()
    said = run_as_reader(lab, folder, programs, "".join(f"{s}echo {_END}\n" for s, _ in steps))
    outputs = said.split(_END)[:-1]
    assert [
        line
        for (_, shown), out in zip(steps, outputs, strict=True)
        for line in missing_lines(shown, out)
    ] == []
    assert re.search(r"orders\s+-+\s+3\b", said)
    name = load("prod", environ={}, cwd=folder).compose_project_name
    # Other tests have containers on these hosts.
    left = f"docker ps -aqf name={name}; find /data /etc/systemd -name '*{name}*'"
    for host in ("node-0", "node-1", "node-2"):
        assert lab.on(host, "sh", "-c", left).stdout == ""
        version = lab.on(host, "docker", "info", "-f", "{{.ServerVersion}}").stdout
        print(host, "has Docker", version)
        assert int(version.partition(".")[0]) >= (28 if DOCKER_SUITE else 26)
