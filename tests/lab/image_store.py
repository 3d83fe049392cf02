"""Gives new lab hosts this machine's images in a second; `docker load` takes half a minute each.

An image's layers never change, so the hosts' engines can share their files by hard links.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab import Lab
from lab.image import DOCKER_SUITE
from tests.client.engine import docker

_DATA_VOLUME = '{{range .Mounts}}{{if eq .Destination "/var/lib/docker"}}{{.Source}}{{end}}{{end}}'
_METADATA = "image/overlay2"


def preload(lab: Lab, hosts: Iterable[str], images: Mapping[str, str]) -> None:
    """Put images on hosts that have none yet, and perhaps no Docker.

    images: the name of each image on this machine, by the name that it gets on the hosts.

    With another storage driver they are loaded instead, and a bare host stays without them.
    """
    driver, root = docker("info", "-f", "{{.Driver}} {{.DockerRootDir}}").split()
    found = {name: json.loads(docker("image", "inspect", own))[0] for name, own in images.items()}

    def fill(host: str) -> None:
        container = f"{lab.name}-{host}"
        has_docker = lab.on(host, "sh", "-c", "command -v dockerd", check=False).status == 0
        if driver == "overlay2" and not DOCKER_SUITE:
            _link(found, Path(root), _data_directory(lab, host))
            if has_docker:
                docker("exec", container, "systemctl", "restart", "docker")
        elif has_docker:
            script = 'docker save "$1" | docker exec -i "$0" docker load --quiet'
            for name, own in images.items():
                subprocess.run(("sh", "-c", script, container, own), check=True)
                lab.on(host, "docker", "tag", own, name)

    with ThreadPoolExecutor() as at_once:
        list(at_once.map(fill, hosts))


def preload_from_host(lab: Lab, source: str, target: str, name: str) -> None:
    """Put an image of one host on another that has neither images nor Docker.

    With another storage driver the target stays without it.
    """
    if lab.on(source, "docker", "info", "-f", "{{.Driver}}").stdout.strip() == "overlay2":
        (image,) = json.loads(lab.on(source, "docker", "image", "inspect", name).stdout)
        _link({name: image}, _data_directory(lab, source), _data_directory(lab, target))


def _data_directory(lab: Lab, host: str) -> Path:
    """Return the path on this machine of a host's /var/lib/docker."""
    return Path(docker("inspect", "-f", _DATA_VOLUME, f"{lab.name}-{host}").strip())


def _link(images: Mapping[str, dict], source: Path, target: Path) -> None:
    """Copy the images' metadata from one engine's data directory to another, and link the files."""
    for folder in ("overlay2/l", f"{_METADATA}/imagedb/content/sha256"):
        (target / folder).mkdir(parents=True, exist_ok=True)
    for layer in {layer for image in images.values() for layer in _chain_ids(image)}:
        record = f"{_METADATA}/layerdb/sha256/{layer}"
        shutil.copytree(source / record, target / record)
        name = (source / record / "cache-id").read_text()
        old, new = source / "overlay2" / name, target / "overlay2" / name
        shutil.copytree(old, new, ignore=shutil.ignore_patterns("diff", "work", "merged"))
        subprocess.run(("cp", "-al", old / "diff", new), check=True)
        (target / "overlay2/l" / (old / "link").read_text()).symlink_to(f"../{name}/diff")
    names = dict[str, dict[str, str]]()
    for name, image in images.items():
        configuration = f"{_METADATA}/imagedb/content/{image['Id'].replace(':', '/')}"
        shutil.copy(source / configuration, target / configuration)
        names.setdefault(name.rpartition(":")[0], {})[name] = image["Id"]
    (target / _METADATA / "repositories.json").write_text(json.dumps({"Repositories": names}))


def _chain_ids(image: dict) -> Iterator[str]:
    """Yield the ID of each layer together with those below it (OCI image spec, "Layer ChainID")."""
    chain = ""
    for layer in image["RootFS"]["Layers"]:
        both = hashlib.sha256(f"sha256:{chain} {layer}".encode()).hexdigest()
        chain = both if chain else layer.removeprefix("sha256:")
        yield chain
