"""Situations that new users meet on their first day, outside the lab."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from pgha.images.inputs import base_name, build_inputs
from pgha.settings.load import parse
from tests.client.client import docker
from tests.extent import first_line, in_soak
from tests.integration import forked
from tests.integration.image import IMAGE, PREFIX
from tests.integration.real_cluster import ONE_NODE, ROOT, environment


@first_line
def test_missing_env_flag_is_refused_unless_the_default_cluster_exists(tmp_path):
    own = {"COMPOSE_PROJECT_NAME": f"{PREFIX}-forgotten", "VOLUME_ROOT": str(tmp_path / "data")}

    def inv(*words):
        environ = environment(own)
        return forked.inv(
            ("-r", str(ROOT), *words), cwd=tmp_path, stdin="", limit_s=60, env=environ
        )

    (tmp_path / "env").mkdir()
    (tmp_path / "env" / "prod.env").touch()
    refused = inv("config")
    assert (refused.code, "-e prod" in refused.stderr) == (2, True)
    assert inv("config", "-e", "default").code == 0
    (tmp_path / "data/master/etc/pgpool2").mkdir(parents=True)
    warned = inv("config")
    assert (warned.code, "add -e prod" in warned.stderr) == (0, True)


@first_line
def test_windows_gets_a_one_line_error_that_suggests_wsl():
    hidden = "import sys; sys.modules['termios'] = None; import pgha.tasks.program"
    done = subprocess.run((sys.executable, "-c", hidden), cwd=ROOT, capture_output=True, text=True)
    (line,) = done.stderr.splitlines()
    assert "WSL" in line


@pytest.fixture(scope="module")
def cluster(shapes):
    with shapes.fresh(ONE_NODE) as made:
        yield made


def test_start_uses_the_applied_settings_and_suggests_apply_for_changes(cluster):
    cluster.inv("stop")
    cluster.change(POOLER_PORT="6432", STANDBY_NODE="node-1", EXTRA_PACKAGES="less")
    try:
        assert "inv apply" in cluster.inv("start").stderr
        assert cluster.client.psql("SELECT 1") == "1"
    finally:
        cluster.change(STANDBY_NODE="", EXTRA_PACKAGES="")


def test_apply_adds_a_pooler_that_uses_tls_even_for_a_client_without_it(cluster):
    cluster.change(POOLER_PORT="6432")
    cluster.inv("apply")
    pooler = cluster.client.topology.node("node-0").pooler
    cluster.client.where = f"host={pooler} port=6432 sslmode=disable"
    assert cluster.client.psql("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == "t"


# Signs and serves a repository with the package `signed`, and two that are newer than Debian's.
REPOSITORY = """
set -eu; mkdir -p /srv/pub/repos/apt/dists/trixie-pgdg/main/binary-all; cd /srv/pub/repos/apt
apt-get update; apt-get install -y --no-install-recommends gpg gpg-agent apt-utils
for name in signed pgbouncer pgbackrest; do
    mkdir -p /tmp/$name/DEBIAN
    printf '%s: %s\\n' Package $name Version 99 Architecture all Maintainer t Description t \\
        > /tmp/$name/DEBIAN/control
    dpkg-deb --build /tmp/$name .
done
apt-ftparchive packages . > dists/trixie-pgdg/main/binary-all/Packages
cd dists/trixie-pgdg
gpg --batch --passphrase '' --quick-generate-key test ed25519
apt-ftparchive -o APT::FTPArchive::Release::Suite=trixie-pgdg \\
    -o APT::FTPArchive::Release::Architectures=all release . > /tmp/Release
gpg --clearsign < /tmp/Release > InRelease
gpg --export > /srv/key.gpg; gpg --armor --export | sed 's/$/\\r/' > /srv/key.asc
"""


@pytest.fixture(scope="module")
def repository(tmp_path_factory):
    """A running APT repository; yields its address, and a directory with its keys."""
    name, keys = f"{PREFIX}-apt", tmp_path_factory.mktemp("keys")
    try:
        docker(
            "run",
            "-d",
            "--name",
            name,
            "--entrypoint",
            "python3",
            IMAGE,
            "-m",
            "http.server",
            "-d",
            "/srv",
            "80",
        )
        docker("exec", name, "sh", "-c", REPOSITORY, timeout_s=600)
        docker("cp", f"{name}:/srv/.", str(keys))
        yield docker("exec", name, "hostname", "-i").strip(), keys
    finally:
        docker("rm", "-f", name)


def install_signed_package(address, tmp_path, text, before="true"):
    """Build the image up to its APT sources, install `signed`; return the others' policies."""
    inputs, tag = build_inputs(parse(text, source="-", environ={}), {}), f"{PREFIX}-sources"
    for file in inputs.files:
        (tmp_path / file.path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file.path).write_bytes(file.content)
    (tmp_path / "Dockerfile").write_text(inputs.dockerfile.partition("# No service is started")[0])
    docker("build", "-q", "-t", tag, str(tmp_path), timeout_s=600)
    script = f"{before} && apt-get update --error-on=any && apt-get install signed"
    script += " && apt-cache policy pgbouncer pgbackrest"
    try:
        return docker(
            "run", "--rm", f"--add-host=apt.postgresql.org:{address}", tag, "sh", "-c", script
        )
    finally:
        docker("rmi", "--no-prune", tag)


def test_a_signed_source_needs_its_key_in_either_format(repository, tmp_path):
    address, keys = repository
    source = f"APT_SOURCE='deb [arch=all] http://{address}/pub/repos/apt trixie-pgdg main'\n"
    with pytest.raises(AssertionError, match="is not signed"):
        install_signed_package(address, tmp_path, source)
    for key in ("key.gpg", "key.asc"):
        text = f"{source}APT_SOURCE_KEY={keys / key}"
        assert "Candidate: 99" in install_signed_package(address, tmp_path / key, text)


@pytest.mark.parametrize(("version", "pgbackrest"), [(18, "2"), *in_soak((19, "99"))])
def test_pgdg_is_a_signed_source_for_stable_debian(repository, tmp_path, version, pgbackrest):
    (address, _), text = repository, f"POSTGRES_VERSION={version}\nPGDG=on"
    assert base_name(parse(text, source="-", environ={})).endswith(":trixie")
    with pytest.raises(AssertionError, match="is not signed"):
        install_signed_package(address, tmp_path, text)
    file = "/etc/apt/keyrings/pgdg.asc"
    trust = f"rm {file} && /usr/lib/apt/apt-helper download-file http://{address}/key.asc {file}"
    policies = install_signed_package(address, tmp_path, text, trust)
    assert re.findall(r"Candidate: (\d+)", policies) == ["1", pgbackrest]
