"""Runs a web framework's program in the drivers' image, with an env file from `db.create`."""

from __future__ import annotations

from tests.applications.writers import IMAGE
from tests.client.engine import docker


def write_env_file(cluster, name, *flags):
    file = cluster.directory / f"{name}.env"
    cluster.inv("db.create", name, "--write", str(file), *flags)
    return str(file)


def run(cluster, file, *words, network="host"):
    mount = f"{cluster.directory}:{cluster.directory}"
    options = ("--rm", "--network", network, "-v", mount, "--env-file", file)
    if (ca_file := cluster.env.with_suffix(".ca.crt")).exists():
        options += ("-v", f"{ca_file}:/etc/ssl/pgha-db.crt:ro")
    return docker("run", *options, IMAGE, *words)
