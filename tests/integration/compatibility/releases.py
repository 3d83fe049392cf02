"""Checks out an earlier release of pgha and runs its commands."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from pgha.images.inputs import image_name
from tests.client.engine import docker
from tests.extent import SOAK
from tests.integration.image import IMAGE, VERSION
from tests.integration.real_cluster import INVOKE, LIMIT_S, ROOT, RealCluster, environment


def check_out(commit: str, place: Path) -> Path:
    """Extract a commit's files into a directory, and return the directory."""
    files = subprocess.run(("git", "archive", commit), cwd=ROOT, capture_output=True)
    assert files.returncode == 0, f"This clone lacks the commit {commit}: {files.stderr!r}"
    subprocess.run(("tar", "-x", "-C", str(place)), input=files.stdout, check=True)
    return place


def released_env(cluster: RealCluster) -> str:
    """Return a cluster's env file without UPDATE_CHECK, which earlier releases reject."""
    return re.sub(r"(?m)^UPDATE_CHECK=.*\n", "", cluster.env.read_text())


def run_inv_in_checkout(checkout: Path, cluster: RealCluster, *words: str) -> None:
    """Run a checkout's `inv` with these arguments on a cluster, and assert that it succeeds."""
    env = cluster.env.with_name("as-released.env")
    env.touch(mode=0o600)
    env.write_text(released_env(cluster))
    done = subprocess.run(
        (*INVOKE, *words, "-e", str(env)),
        cwd=checkout,
        env=environment(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )
    assert done.returncode == 0, done


def build_release(commit: str, checkout: Path, cluster: RealCluster) -> None:
    """Give the cluster the image of a release, which is built only once on a machine."""
    kept, own = f"pgha-test-release:{commit}-{VERSION}", image_name(cluster.settings)
    if docker("image", "ls", "-q", kept).strip():
        docker("tag", kept, own)
    run_inv_in_checkout(checkout, cluster, "build")
    docker("tag", own, kept)


def build_current(cluster: RealCluster) -> None:
    """Give the cluster today's image in place of a release's.

    That has no compiled proxies to reuse, and compiling them takes minutes. The soak run does so.
    """
    if not SOAK:
        docker("tag", IMAGE, image_name(cluster.settings))
    cluster.inv("build")
