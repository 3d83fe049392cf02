"""The user's PostgreSQL settings are validated in the image, and take effect on the nodes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from pgha.hosts.local import LocalHost
from pgha.provision.container import Provision
from pgha.provision.server_check import check_server_settings
from pgha.settings.server_settings import parse
from pgha.settings.topology import topology
from tests.client.client import docker
from tests.extent import repetitions
from tests.integration.image import IMAGE
from tests.integration.real_cluster import RealCluster

VALID_SETTINGS = """\
work_mem = 7MB
shared_preload_libraries = 'pg_stat_statements'
pg_stat_statements.max = 1234
max_connections = 80
wal_level = logical
recovery_init_sync_method = fsync
"""
IN_FORCE = {
    "work_mem": "7MB",
    "shared_preload_libraries": "/usr/lib/pgha_commit/pgha_commit.so, pg_stat_statements",
    "pg_stat_statements.max": "1234",
    "max_connections": "80",
    "wal_level": "logical",
    "recovery_init_sync_method": "fsync",
    # pgha's own values, which override the user's file.
    "synchronous_commit": "on",
    "allow_alter_system": "off",
}
# Mistakes that only PostgreSQL can detect: a name, a value, a library, an extension's value.
INVALID_SETTINGS = """\
wrk_mem = 7MB
work_mem = 7MBB
shared_preload_libraries = 'pg_cron'
pg_stat_statements.max = 1234
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[RealCluster]:
    """A cluster that has an env file, but is not initialized yet."""
    own = RealCluster("settings", tmp_path)
    try:
        yield own
    finally:
        own.tear_down()


def write(cluster: RealCluster, text: str) -> None:
    cluster.env.with_name("settings.postgresql.conf").write_text(text)


def effective_settings(cluster: RealCluster, node: str) -> dict[str, str]:
    names = ", ".join(f"'{name}'" for name in IN_FORCE)
    sql = f"SELECT name, current_setting(name) FROM pg_settings WHERE name IN ({names})"
    words = ("psql", "-XAtq", "-h", "/var/run/postgresql", "-p", "5433", "-d", "postgres")
    told = docker("exec", "--user", "postgres", cluster.container(node), *words, "-c", sql)
    return dict(line.split("|") for line in told.splitlines())


def test_init_reports_invalid_postgresql_settings_before_creating_anything(cluster) -> None:
    write(cluster, INVALID_SETTINGS)
    said = cluster.inv("init", check=3).stderr
    for line, about in ((1, '"wrk_mem"'), (2, '"work_mem": "7MBB"'), (3, "no library pg_cron")):
        (told,) = [each for each in said.splitlines() if f"postgresql.conf:{line}: " in each]
        assert about in told
    assert not (cluster.directory / "volumes").exists()

    write(cluster, "shared_preload_libraries = pg_stat_statements\npg_stat_statements.max = many\n")
    assert 'postgresql.conf:2: invalid value for parameter "pg_stat_statements.max"' in (
        cluster.inv("init", check=3).stderr
    )


# Settings that PostgreSQL parses without an error, but that prevent its start or all logins.
NO_BOOT = {
    "ssl_ciphers = 'NOSUCH'": "could not set the cipher list",
    # The nodes' keys are not RSA keys.
    "ssl_ciphers = 'ECDHE-RSA-AES256-GCM-SHA384'": "all logins fail",
    "huge_pages = on": "huge pages on localhost",
    "ssl_ecdh_curve = 'nosuch'": "nosuch",
    "ssl_dh_params_file = '/etc/debian_version'": "could not load DH parameters",
    "ssl_min_protocol_version = TLSv1.3": "could not set SSL protocol version range",
    "session_preload_libraries = 'pgxs'": "all logins fail",
}


def settings_errors(cluster: RealCluster, text: str) -> tuple[str, ...]:
    server, nodes = parse(text, "p.conf"), topology(cluster.settings)
    reach = SimpleNamespace(host=lambda node: LocalHost())
    return check_server_settings(reach, Provision(cluster.settings, nodes, IMAGE, server))


@pytest.mark.parametrize("line", repetitions(NO_BOOT, 3))
def test_setting_that_breaks_startup_or_logins_is_reported_with_its_line(
    cluster, line: str
) -> None:
    if "huge" in line and re.search(r"HugePages_Total: +[1-9]", Path("/proc/meminfo").read_text()):
        pytest.skip("this machine has huge pages")
    (told,) = settings_errors(
        cluster, f"ssl_max_protocol_version = TLSv1.2\n{line}\nwork_mem = 7MB\n"
    )
    assert told.startswith("p.conf:2: ")
    assert NO_BOOT[line] in told


@pytest.mark.parametrize("tls", ["on", "off"])
def test_valid_settings_pass_the_check(cluster, tls: str) -> None:
    cluster.change(TLS=tls, POSTGRES_USER="boss")
    own = "ssl_ca_file = '/etc/pgpool2/pgha/ca.crt'\nssl_min_protocol_version = TLSv1.3\n"
    own += "session_preload_libraries = auto_explain\nidle_session_timeout = 1\n"
    assert settings_errors(cluster, VALID_SETTINGS + own) == ()


class TestInitializedCluster:
    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
        """Two data nodes that were created with VALID_SETTINGS."""
        own = RealCluster("settings", tmp_path_factory.mktemp("settings"), WITNESS_NODE="")
        try:
            write(own, VALID_SETTINGS)
            own.inv("init")
            own.wait_for_verdict("healthy")
            yield own
        finally:
            own.tear_down()

    def test_user_settings_are_in_effect_on_every_data_node(self, cluster) -> None:
        assert [effective_settings(cluster, n) for n in ("node-0", "node-1")] == [IN_FORCE] * 2

    def test_doctor_reports_settings_that_are_not_applied(self, cluster) -> None:
        for text, differs in ((VALID_SETTINGS, False), (VALID_SETTINGS.replace("7M", "8M"), True)):
            write(cluster, text)
            found = cluster.inv("doctor", "--json", check=None).json["findings"]
            assert any("settings.conf" in each["message"] for each in found) == differs

    def test_apply_refuses_a_setting_that_names_a_file_missing_on_the_nodes(self, cluster) -> None:
        for node in topology(cluster.settings).data_nodes:
            copy = ("cp", "/etc/pgpool2/pgha/ca.crt", "/var/lib/pgha/volume/pgdata/clients.crt")
            docker("exec", "--user", "postgres", node.container, *copy)
        assert settings_errors(cluster, "ssl_ca_file = 'clients.crt'\n") == ()
        write(cluster, "work_mem = 7MB\nssl_ca_file = 'absent.crt'\n")
        refused = cluster.inv("apply", "--yes", check=3)
        assert "postgresql.conf:2: ssl_ca_file: could not load root certificate" in refused.stderr

    def test_standby_starts_although_its_primary_has_a_higher_max_connections(self, cluster):
        """`apply` changes the settings one node at a time, and a node may die in between."""
        write(cluster, VALID_SETTINGS)
        volumes = topology(cluster.settings).node("node-1").volumes
        Path(volumes.etc_pgpool, "pgha", "settings.conf").write_text("max_connections = 70\n")
        cluster.kill("node-1")
        cluster.inv("start")
        cluster.wait_for_verdict("healthy")
        assert effective_settings(cluster, "node-1")["max_connections"] == "80"
