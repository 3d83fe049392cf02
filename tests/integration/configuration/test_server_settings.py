"""The user's PostgreSQL settings are validated in the image, and take effect on the nodes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from pgha import Cluster
from pgha.hosts.local import LocalHost
from pgha.provision.container import Provision
from pgha.provision.server_check import check_server_settings
from pgha.settings.server_settings import parse
from pgha.settings.topology import topology
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import repetitions
from tests.integration.image import IMAGE
from tests.integration.interruptions import Interrupter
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
    "ssl_ecdh_curve = 'nosuch'": "nosuch",
    "ssl_dh_params_file = '/etc/debian_version'": "could not load DH parameters",
    "ssl_min_protocol_version = TLSv1.3": "could not set SSL protocol version range",
    # The nodes' keys are not RSA keys.
    "ssl_ciphers = 'ECDHE-RSA-AES256-GCM-SHA384'": "all logins fail",
    "session_preload_libraries = 'pgxs'": "all logins fail",
    "huge_pages = on": "huge pages on localhost",
}


def settings_errors(cluster: RealCluster, text: str) -> tuple[str, ...]:
    server, nodes = parse(text, "p.conf"), topology(cluster.settings)
    reach = SimpleNamespace(host=lambda node: LocalHost())
    return check_server_settings(reach, Provision(cluster.settings, nodes, IMAGE, server))


@pytest.mark.parametrize("line", NO_BOOT)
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


def test_apply_refuses_a_setting_that_names_a_file_missing_on_the_nodes(cluster) -> None:
    cluster.inv("init")
    for node in topology(cluster.settings).data_nodes:
        copy = ("cp", "/etc/pgpool2/pgha/ca.crt", "/var/lib/pgha/volume/pgdata/clients.crt")
        docker("exec", "--user", "postgres", node.container, *copy)
    write(cluster, "ssl_ca_file = 'clients.crt'\n")
    cluster.inv("apply", "--dry-run")
    write(cluster, "work_mem = 7MB\nssl_ca_file = 'absent.crt'\n")
    refused = cluster.inv("apply", "--yes", check=None)
    assert refused.code in (2, 3)
    assert "postgresql.conf:2: ssl_ca_file: could not load root certificate" in refused.stderr


def test_user_settings_are_in_effect_on_every_data_node_after_init(cluster) -> None:
    write(cluster, VALID_SETTINGS)
    cluster.inv("init")
    cluster.wait_for_verdict("healthy")
    assert (
        effective_settings(cluster, "node-0") == effective_settings(cluster, "node-1") == IN_FORCE
    )
    found = {
        each["message"] for each in cluster.inv("doctor", "--json", check=None).json["findings"]
    }
    assert not [message for message in found if "settings.conf" in message]
    write(cluster, VALID_SETTINGS.replace("7MB", "8MB"))
    found = {
        each["message"] for each in cluster.inv("doctor", "--json", check=None).json["findings"]
    }
    assert [message for message in found if "settings.conf" in message]


def test_standby_starts_although_its_primary_has_a_higher_max_connections(cluster) -> None:
    """`apply` changes the settings one node at a time, and a node may die in between."""
    cluster.inv("init")
    volumes = topology(cluster.settings).node("node-1").volumes
    Path(volumes.etc_pgpool, "pgha", "settings.conf").write_text("max_connections = 222\n")
    for node in ("node-1", "node-0"):
        cluster.wait_for_verdict("healthy")
        cluster.kill(node)
        cluster.inv("start")
        cluster.wait_for_verdict("healthy")
        if node == "node-1":
            cluster.inv("failover")
    assert {
        effective_settings(cluster, node)["max_connections"] for node in ("node-0", "node-1")
    } == {"222"}


@pytest.mark.parametrize(
    "paused", repetitions([True, False], 1), ids=["failover paused", "failover on"]
)
def test_apply_finishes_an_interrupted_restart_of_the_primary(cluster, paused) -> None:
    write(cluster, "max_connections = 80\n")
    cluster.inv("init")
    if paused:
        cluster.inv("pause")
    write(cluster, "max_connections = 60\n")  # Only a lower limit restarts the primary in place.
    listener = Interrupter("Stop PostgreSQL on node-0")
    loaded = Cluster.load(str(cluster.env), environ={}, cwd=cluster.env.parent, listener=listener)
    with pytest.raises(KeyboardInterrupt), loaded:
        loaded.apply()
    # The agent undoes the stop without a further command.
    wait_until(lambda: cluster.status()["primary"], timeout_s=60, what="there is a primary")
    assert not paused or cluster.status()["primary"] == "node-0"
    assert "max_connections" in cluster.inv("apply", "--dry-run").stdout
    cluster.inv("apply")
    cluster.inv("resume")
    cluster.wait_for_verdict("healthy")
    assert {
        effective_settings(cluster, node)["max_connections"] for node in ("node-0", "node-1")
    } == {"60"}
