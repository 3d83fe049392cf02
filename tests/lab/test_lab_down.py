"""The removal of a lab."""

import time
from pathlib import Path

import pytest

from lab import Lab
from pgha.messages.errors import Refused
from tests.client.client import docker
from tests.integration.image import PREFIX

WAIT_S = 60.0


def test_down_leaves_nothing(tmp_path: Path) -> None:
    lab = Lab(f"{PREFIX}-brief", root=tmp_path)
    try:
        assert lab.up(2)
        containers = docker("ps", "-aq", "--no-trunc", "-f", f"name=^{lab.name}-").split()
        assert len(containers) == 3
        volumes = docker(
            *("inspect", "-f", "{{range .Mounts}}{{.Name}} {{end}}", *containers)
        ).split()
    finally:
        began = time.monotonic()
        lab.down()
    assert time.monotonic() - began < WAIT_S
    assert set(volumes).isdisjoint(docker("volume", "ls", "-q").split())
    assert lab.name not in docker("ps", "-a", "--format", "{{.Names}}")
    assert lab.name not in docker("network", "ls", "--format", "{{.Name}}")
    left = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert left == []
    groups = [p for each in containers for p in Path("/sys/fs/cgroup").glob(f"*/docker/{each}")]
    assert groups == []
    assert not lab.down()
    with pytest.raises(Refused, match="There is no lab"):
        lab.status()
