"""Docker engines with restrictive defaults, and an image whose pgBackRest is too old."""

import json
import os
import shutil

import pytest

from pgha.hosts.ssh.machines import TEST_SSH_CONFIG
from tests.client.engine import docker
from tests.extent import SOAK
from tests.integration.hosts import loopback
from tests.integration.image import IMAGE, PREFIX
from tests.integration.problems import wait_for_problems
from tests.integration.real_cluster import ONE_NODE, RealCluster

# This seccomp profile blocks signals in place of AppArmor, which this machine may not have.
NO_SIGNALS = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [{"names": ["kill"], "action": "SCMP_ACT_ERRNO", "errnoRet": 13}],
}
# An image whose initdb writes a pg_control unknown to pgBackRest, as a future PostgreSQL would.
FUTURE = f"""FROM {IMAGE}
RUN cd /usr/lib/postgresql/*/bin && mv initdb initdb.real && printf '%s\\n' '#!/bin/sh' \\
    '"$0.real" "$@" || exit' \\
    'printf zzzzzzzz | dd of=data/global/pg_control bs=1 seek=8 conv=notrunc' > initdb && \\
    chmod +x initdb
"""


@pytest.fixture
def cluster(tmp_path):
    made = RealCluster("defaults", tmp_path, POOLER_PORT="6432", **ONE_NODE)
    yield made
    made.tear_down()


@pytest.fixture(scope="module")
def running(tmp_path_factory, engine_with):
    """A node with a pooler and a repository, on an engine with a low soft limit on open files.

    Its tests run in order.
    """
    place = tmp_path_factory.mktemp("soft")
    more = {"POOLER_PORT": "6432", "BACKUP_REPO": str(place / "backups"), **ONE_NODE}
    made = RealCluster("soft", place, **more)
    try:
        made.inv("init", environ=engine_with("--ulimit nofile=1024:10000"))
        yield made
    finally:
        made.tear_down()


@pytest.fixture(scope="module")
def engine_with(tmp_path_factory):
    """Yield a function for an environment whose host adds some options to every container."""
    directory = tmp_path_factory.mktemp("engine")
    server = loopback.start(directory, f"SetEnv PATH={directory}:{os.environ['PATH']}")

    def environment_for(options):
        wrap_docker(directory, options)
        return {TEST_SSH_CONFIG: str(server.config)}

    yield environment_for
    server.stop()


def wrap_docker(directory, options):
    real, shim = shutil.which("docker"), directory / "docker"
    shim.write_text(
        f"""#!/bin/sh
case "$1 $2" in "container run"|"container create") verb=$2; shift 2;; run*) verb=run; shift;;
*) exec {real} "$@";; esac
exec {real} $verb {options} "$@"
"""
    )
    shim.chmod(0o755)


def open_files_limit(container, program):
    line = f"grep 'open files' /proc/$(pgrep -ox {program})/limits"
    return int(docker("exec", container, "sh", "-c", line).split()[3])


def test_low_hard_limit_on_open_files_is_reported_and_caps_the_poolers_clients(
    cluster, engine_with
):
    engine = engine_with("--ulimit nofile=1024:1024")
    cluster.inv("init", environ=engine)
    assert "only 1024 files" in wait_for_problems(cluster, "limit-low")[0]["message"]
    assert "only 1024 files" in cluster.inv("doctor", environ=engine, check=None).stdout
    console = ("-h", "/etc/pgpool2/pgha/pooler", "-p", "6432", "-U", "pgbouncer")
    words = ("exec", "-u", "postgres", cluster.container("node-0"), "psql", *console)
    assert "max_client_conn|512|" in docker(*words, "-XAtc", "SHOW CONFIG")


def test_blocked_signals_stop_setup_before_it_builds_and_are_reported_by_doctor(
    cluster, engine_with
):
    (profile := cluster.directory / "seccomp.json").write_text(json.dumps(NO_SIGNALS))
    engine = engine_with(f"--security-opt seccomp={profile}")
    assert "cannot signal" in cluster.inv("doctor", environ=engine, check=3).stdout
    cluster.change(DOCKER_HUB_IMAGE_NAME=f"{PREFIX}/never-built")
    said = cluster.inv("setup", "--yes", environ=engine, check=None)
    assert "Docker 29.10.1" in said.stderr
    assert docker("images", "-q", f"{PREFIX}/never-built") == ""


def test_a_node_reports_blocked_signals_itself(cluster):
    (profile := cluster.directory / "seccomp.json").write_text(json.dumps(NO_SIGNALS))
    code = "from pgha.node.resource_limits import observe; print(observe().signals)"
    run = ("run", "--rm", "--security-opt", f"seccomp={profile}", "-e", "PYTHONPATH=/usr/lib/pgha")
    assert docker(*run, "--entrypoint", "python3", IMAGE, "-c", code).strip() == "False"


def test_postgresql_version_that_pgbackrest_cannot_read_is_refused(cluster):
    name = f"{PREFIX}/future"
    docker("build", "-q", "-t", image := f"{name}:{IMAGE.partition(':')[2]}", "-", stdin=FUTURE)
    try:
        cluster.change(DOCKER_HUB_IMAGE_NAME=name, BACKUP_REPO=str(cluster.directory / "backups"))
        assert "cannot back up PostgreSQL" in cluster.inv("init", check=3).stderr
    finally:
        docker("rmi", image)


def test_low_soft_limit_on_open_files_is_raised(running):
    node = running.container("node-0")
    assert (
        open_files_limit(node, "postgres")
        == open_files_limit(f"{node}-pooler", "'pgbouncer.*'")
        == 10000
    )


def test_a_pooler_that_does_not_answer_is_not_reported_as_paused(running):
    docker("pause", pooler := f"{running.container('node-0')}-pooler")
    try:
        verb = ("pgha-node", "pause_clients", "wait_s=1")
        said = docker("exec", "-u", "postgres", running.container("node-0"), *verb, check=False)
    finally:
        docker("unpause", pooler)
    assert "Could not pause PgBouncer" in json.loads(said)["error"]


def test_without_containers_the_advice_depends_on_the_volumes_and_the_repository(running):
    def advice(**environ):
        done = running.inv("status", "--json", check=None, environ=environ)
        return done.json["problems"][0]["remedy"]

    running.inv("backup")
    running.remove_containers(docker)
    assert advice().startswith("inv start")
    assert "init" not in advice()
    # As after a reinstallation of Docker: the data is intact, but no image can read it.
    unreadable = advice(DOCKER_HUB_IMAGE_NAME="pgha/nosuch")
    assert unreadable.startswith("inv build")
    assert "restore" not in unreadable
    shutil.rmtree(running.directory / "volumes")
    assert advice().startswith("inv restore --to latest --in-place")
    if SOAK:
        running.inv(*advice().split()[1:], "--yes")
        running.wait_for_verdict("healthy")
