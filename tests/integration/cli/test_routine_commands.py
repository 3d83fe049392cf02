"""Runs each routine command that no other test in CI completes, on one shared cluster."""

import re
import signal
import subprocess
from urllib.request import ProxyHandler, build_opener

import pytest

from pgha.settings.load import load
from pgha.waiting import wait_until
from tests.completion import completes, record_command
from tests.extent import first_line
from tests.integration import forked
from tests.integration.ports import free_base_port
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import INVOKE, LIMIT_S, ROOT, RealCluster, environment
from tests.integration.receiver import URL, Receiver

pytestmark = first_line


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    port = free_base_port()
    ports = {"PGPOOL_PORT": str(port), "PGPORT": str(port + 1), "MONITOR_PORT": str(port + 2)}
    published = {"PUBLISH": "127.0.0.1", "MONITOR_PUBLISH": "on", **ports}
    made = RealCluster("routine", tmp_path_factory.mktemp("routine"), NOTIFY_URL=URL, **published)
    try:
        made.inv("init")
        yield made
    finally:
        made.tear_down()


def in_project(directory, *words):
    """Run a command that writes an env file, and return that file's settings."""
    (directory / "tasks.py").write_text((ROOT / "tasks.py").read_text())
    done = forked.inv(words, cwd=directory, env=environment(), limit_s=LIMIT_S)
    assert done.code == 0, done
    return load("prod", environ={}, cwd=directory)


@completes("import-env")
def test_import_env_converts_a_shell_file(tmp_path):
    (tmp_path / "env.sh").write_text("export COMPOSE_PROJECT_NAME=shop\n")
    settings = in_project(tmp_path, "import-env", "env.sh", "--into", "prod")
    assert settings.compose_project_name == "shop"


@completes("recover-env")
def test_recover_env_rebuilds_the_env_file_from_a_node(cluster, tmp_path):
    settings = in_project(tmp_path, "recover-env", "prod", "--cluster", cluster.name)
    assert settings.postgres_password.reveal() == cluster.settings.postgres_password.reveal()


@completes("config certificates extensions verify shell")
def test_the_commands_that_inspect_a_cluster_describe_it(cluster):
    assert cluster.name in cluster.inv("config").stdout
    assert "BEGIN CERTIFICATE" in cluster.inv("certificates", "--authority").stdout
    assert "pg_trgm" in cluster.inv("extensions", "--json").stdout
    assert cluster.inv("verify", "--json").json["ok"]
    assert cluster.inv("shell", "node-1", stdin="echo $((6 * 7))").stdout == "42\n"


@completes("proxy monitoring")
def test_the_files_for_haproxy_and_prometheus_name_the_monitors_port(cluster, tmp_path):
    for command, flag in (("proxy", "--write"), ("monitoring", "--into")):
        cluster.inv(command, flag, str(tmp_path / command))
        texts = (file.read_text() for file in (tmp_path / command).iterdir())
        assert str(cluster.settings.monitor_port) in "".join(texts)


@completes("notify")
def test_a_test_alert_arrives(cluster):
    receiver = Receiver(cluster)
    try:
        wait_until(lambda: receiver.get("receiver:8080", "/up")[0], timeout_s=60, what="it listens")
        cluster.inv("notify", "--test")
        assert receiver.calls(kind="test")
    finally:
        receiver.remove()


@completes("dashboard")
def test_the_dashboard_is_served_until_ctrl_c(cluster):
    words = (*INVOKE, "dashboard", "-e", str(cluster.env))
    with subprocess.Popen(words, cwd=ROOT, env=environment(), stdout=subprocess.PIPE) as process:
        try:
            url = re.search(r"http://\S+", process.stdout.readline().decode())[0]
            assert b"node-1" in build_opener(ProxyHandler({})).open(url, timeout=60).read()
        finally:
            process.send_signal(signal.SIGINT)
    record_command(["dashboard"], process.returncode)


@completes("pause resume drain restart recovery")
def test_maintenance_commands_keep_the_data(cluster):
    query_cluster(cluster, "CREATE TABLE kept AS SELECT 7")
    cluster.inv("pause")
    assert "paused" in cluster.inv("status", check=None).stdout
    cluster.inv("resume")
    cluster.inv("drain", "node-0")
    assert cluster.status()["primary"] == "node-1"
    cluster.inv("drain", "node-0", "--end")
    cluster.inv("restart", "--node", "node-2", "--yes")
    cluster.kill("node-0")
    cluster.inv("recovery")
    cluster.wait_for_verdict("healthy")
    assert query_cluster(cluster, "TABLE kept") == "7"


@completes("passwords")
def test_passwords_installs_the_env_files_new_password(cluster):
    verifier = "SELECT rolpassword FROM pg_authid WHERE rolname = 'postgres'"
    before = query_cluster(cluster, verifier)
    cluster.change(POSTGRES_PASSWORD="another-password")
    cluster.inv("passwords", "--yes")
    assert query_cluster(cluster, verifier) != before
