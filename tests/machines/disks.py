"""Builds the guests' disks, and keeps them in build/machines until their inputs change.

A guest has no way out, so it brings what a rented server would download: its second disk is an apt
repository with Docker, and its third is the storage of an image registry with the node image.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from pgha.images.base import BASE_S, KEYS, mmdebstrap_command
from pgha.images.inputs import STABLE
from pgha.provision.templating import read_template

CACHE = Path(__file__).parents[2] / "build/machines"
# Each guest runs its own registry.
IMAGE_NAME, IMAGE_TAG = "localhost:5000/pgha", "test"

_CONFIGURE = Path(__file__).with_name("configure.sh")
_INSTALLED = (
    *("linux-image-cloud-amd64", "systemd-sysv", "udev", "dbus", "libpam-systemd", "apparmor"),
    *("openssh-server", "sudo", "python3", "iproute2", "procps", "e2fsprogs", "docker-registry"),
)
_OCI = "application/vnd.oci.image"


@dataclass(frozen=True)
class Disks:
    """The files from which a guest boots. No guest writes to them."""

    kernel: Path
    initrd: Path
    root: Path
    packages: Path
    registry: Path


def ensure_disks(image: str) -> Disks:
    """Return the disks, and build those that are missing or out of date.

    image: the node image on this machine, which the guests' registries will serve.
    """
    system = _cached("system", _CONFIGURE.read_text() + " ".join(_INSTALLED), _build_system)
    image_id = _run("docker", "image", "inspect", "--format", "{{.Id}}", image)
    registry = _cached("registry", image_id, lambda out, work: _build_registry(image, out, work))
    return Disks(
        kernel=system / "vmlinuz",
        initrd=system / "initrd.img",
        root=system / "root.raw",
        packages=system / "packages.raw",
        registry=registry / "registry.raw",
    )


def _cached(kind: str, inputs: str, build: Callable[[Path, Path], None]) -> Path:
    """Return the folder that `build` fills for these inputs, and remove those of other inputs."""
    folder = CACHE / f"{kind}-{hashlib.sha256(inputs.encode()).hexdigest()[:12]}"
    if folder.exists():
        return folder
    for outdated in CACHE.glob(f"{kind}-*"):
        shutil.rmtree(outdated)
    (unfinished := folder.with_suffix(".unfinished")).mkdir(parents=True)
    # apt works as an unprivileged user, who may be unable to enter the checkout.
    with tempfile.TemporaryDirectory(prefix="pgha-machines-", dir="/var/tmp") as work:
        Path(work).chmod(0o755)
        build(unfinished, Path(work))
    return unfinished.rename(folder)


def _build_system(out: Path, work: Path) -> None:
    """Build a Debian without Docker, and the repository from which `setup` installs it."""
    root, packages, keys = work / "root", work / "packages", work / "keys"
    keys.mkdir()
    (keys / KEYS).write_text(read_template(KEYS))
    program, *arguments = mmdebstrap_command(STABLE, str(root), keys=str(keys)).words
    options = (
        "--architectures=amd64",
        f"--include={','.join(_INSTALLED)}",
        f'--customize-hook=sh {_CONFIGURE} "$1" {packages}',
    )
    # In a mount namespace of its own, an interrupted build leaves nothing mounted.
    _run("unshare", "--mount", program, *options, *arguments)
    # mmdebstrap leaves this machine's copies of both files.
    (root / "etc/resolv.conf").write_text("")
    (root / "etc/hostname").unlink()
    for name in ("vmlinuz", "initrd.img"):
        (found,) = (root / "boot").glob(f"{name}-*")
        shutil.copy(found, out / name)
    _make_disk(root, out / "root.raw", "12G")
    _make_disk(packages, out / "packages.raw", "1G")


def _build_registry(image: str, out: Path, work: Path) -> None:
    """Store the image as a registry would (Distribution's "filesystem" storage driver).

    The layers stay uncompressed, which spares an emulated CPU most of the work of a pull.
    """
    storage = work / "storage/docker/registry/v2"
    repository = storage / "repositories" / IMAGE_NAME.partition("/")[2]

    def store(content: bytes, kind: str, *links: str) -> dict[str, object]:
        digest = hashlib.sha256(content).hexdigest()
        _write(storage / "blobs/sha256" / digest[:2] / digest / "data", content)
        for link in links or ("_layers/sha256/{}",):
            _write(repository / link.format(digest) / "link", f"sha256:{digest}".encode())
        return {"mediaType": f"{_OCI}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    _run("docker", "image", "save", "--output", work / "image.tar", image)
    with tarfile.open(work / "image.tar") as saved:
        (listed,) = json.load(saved.extractfile("manifest.json"))
        config, layers = saved.extractfile(listed["Config"]), listed["Layers"]
        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{_OCI}.manifest.v1+json",
            "config": store(config.read(), "config.v1+json"),
            "layers": [store(saved.extractfile(name).read(), "layer.v1.tar") for name in layers],
        }
    links = "_manifests/revisions/sha256/{}", f"_manifests/tags/{IMAGE_TAG}/current"
    store(json.dumps(manifest).encode(), "manifest.v1+json", *links)
    _make_disk(work / "storage", out / "registry.raw", "2G")


def _write(file: Path, content: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)


def _make_disk(folder: Path, disk: Path, size: str) -> None:
    """Copy a folder into a sparse file with an ext4 file system, labelled with the file's name."""
    _run("mke2fs", "-q", "-t", "ext4", "-L", disk.stem, "-d", folder, disk, size)


def _run(*words: str | Path) -> str:
    done = subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=BASE_S)
    return done.stdout
