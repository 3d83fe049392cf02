"""Two repositories, and the recovery of the env file and the cluster from either.

The tests share a cluster, which the last one destroys and restores.
"""

import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from pgha.node.backup import duplicates
from pgha.settings.load import load
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import in_soak, soak
from tests.integration import forked
from tests.integration.backup.repositories import IN_PLACE, changed, inv_after_loss, running
from tests.integration.copies import copy_of
from tests.integration.image import IMAGE, SOURCE
from tests.integration.problems import problems, run_in_shell, wait_for_problems
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import LIMIT_S, ONE_NODE, ROOT, environment
from tests.stories.recorded_cluster import SWITCH


@contextmanager
def with_two_repositories(name, directory):
    first = {"BACKUP_REPO": str(directory / "first"), "BACKUP_KEY": "first-key"}
    second = {"BACKUP_2_REPO": str(directory / "second"), "BACKUP_2_KEY": "second-key"}
    with running(name, directory, **first, **second, **ONE_NODE) as made:
        made.sql("CREATE TABLE t AS SELECT 1 n")
        made.inv("backup")
        yield made


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with with_two_repositories("two", tmp_path_factory.mktemp("two")) as made:
        yield made


@contextmanager
def uploading(cluster):
    """Keep a cluster writing to its repositories, which an idle one does only once a minute."""
    ended = threading.Event()

    def switch_segments():
        while not ended.wait(4.0):
            cluster.sql(SWITCH)

    with ThreadPoolExecutor() as pool:
        switching = pool.submit(switch_segments)
        try:
            yield
        finally:
            ended.set()
        switching.result()


def dumped_rows(cluster, repo):
    words = ("db.dump", "postgres", "--at", "latest", "--plain", "--repo", repo)
    return {int(line) for line in cluster.inv(*words).stdout.splitlines() if line.isdigit()}


def recover_env(cluster, folder, *words, check=0, is_lost=False, **environ):
    words, environ = ("recover-env", "back", "--cluster", cluster.name, *words), SOURCE | environ
    (folder / "env").mkdir(exist_ok=True)
    (folder / "env/other.env").touch()
    if is_lost:
        done = inv_after_loss(*words, cwd=folder, environ=environ)
    else:
        words = ("--search-root", str(ROOT), *words)
        done = forked.inv(words, cwd=folder, stdin="", limit_s=LIMIT_S, env=environment(environ))
    assert done.code == check, done
    return done.stdout + done.stderr


def test_the_env_file_is_rebuilt_from_a_node(cluster, tmp_path):
    recover_env(cluster, tmp_path)
    never_stored = {"SUDO_PASSWORD": cluster.settings.sudo_password.reveal()}
    assert load("back", environ=never_stored, cwd=tmp_path) == cluster.settings
    assert "already exists" in recover_env(cluster, tmp_path, check=3)


@pytest.mark.parametrize(
    ("broken", "other"), [("BACKUP_REPO", "2"), *in_soak(("BACKUP_2_REPO", "1"))]
)
def test_an_outage_of_one_repository_is_named_and_does_not_stall_the_other(cluster, broken, other):
    directory, row = Path(cluster._values[broken]), 10 + int(other)
    directory.chmod(0)
    try:
        query_cluster(cluster, f"INSERT INTO t VALUES ({row}); SELECT pg_switch_wal()")
        (problem,) = wait_for_problems(cluster, "backup-stuck")
        assert problem["message"].startswith(f"{broken}: ")
        assert row in dumped_rows(cluster, other)
        said = cluster.inv("backup", check=1).stderr
        assert f"{broken}: " in said
        assert "is complete" in said
        assert cluster.status()["verdict"] == "healthy"
    finally:
        directory.chmod(0o700)
    run_in_shell(problem["remedy"].rpartition(", then ")[2])
    cluster.inv("backup")
    assert row in dumped_rows(cluster, str(3 - int(other)))


def test_a_wrong_second_key_is_refused_by_its_name(cluster):
    with changed(cluster, BACKUP_2_KEY="another"):
        assert "BACKUP_2_KEY cannot decrypt" in cluster.inv("apply", check=3).stderr
        assert "BACKUP_2_KEY" in cluster.inv("backups", "--repo", "2", check=1).stderr


def test_a_drill_gets_its_own_authority_and_cannot_pass_for_the_running_cluster(cluster, tmp_path):
    authority = cluster.authority()
    with copy_of(cluster, tmp_path, **ONE_NODE) as drill:
        same_name = changed(drill, COMPOSE_PROJECT_NAME=cluster.name, MASTER_NODE="spare")
        with same_name, uploading(cluster):
            assert "still running" in drill.inv("setup", "--to", "latest", check=3).stderr
        drill.inv("setup", "--from", f"backup:{cluster.name}", "--repo", "2")
        assert query_cluster(drill, "SELECT min(n) FROM t") == "1"
        assert Path(drill.settings.master_volume_etc_pgpool, "pgha/ca.crt").read_text() != authority
    assert len(cluster.inv("backups", "--repo", "2", "--json").json["lives"]) == 1


def test_an_env_file_from_the_backups_of_a_running_cluster_changes_nothing(cluster, tmp_path):
    source = ("--from", cluster.settings.backup_repo)
    with uploading(cluster):
        said = recover_env(cluster, tmp_path, *source, BACKUP_KEY="first-key")
    assert "still running" in said
    assert "--to" not in said
    for command in ("setup --to latest", "restore --to latest --in-place", "apply", "destroy"):
        done = cluster.typed(f"inv {command} --yes -e {tmp_path}/env/back.env")
        assert (done.code, "INSPECT_ONLY" in done.stderr) == (3, True), done


@soak
def test_hosts_that_return_after_a_recovery_are_reported(tmp_path):
    """This takes minutes. tests/unit/node/backup/test_duplicates.py has a clock of its own."""
    with with_two_repositories("returning", tmp_path) as one:
        container, root = one.container("node-0"), Path(one.settings.volume_root)
        binds = "{{range .Mounts}}-v{{.Source}}:{{.Destination}} {{end}}"
        mounts = docker("inspect", "-f", binds, container).replace(f"{root}/", f"{root}-old/")
        docker("rm", "-f", container)
        root.rename(f"{root}-old")
        one.inv(*IN_PLACE, "latest", "--yes", "--repo", "2")

        old = f"{container}-old"
        docker("run", "-d", "--name", old, "--network=none", *mounts.split(), IMAGE)
        try:
            inside = ("nsenter", "-n", "-t", docker("inspect", "-f", "{{.State.Pid}}", old).strip())
            address = str(one.client.topology.node("node-0").address)
            subprocess.run((*inside, "ip", "address", "add", address, "dev", "lo"), check=True)
            found = lambda: problems(one, "cluster-duplicate")  # noqa: E731
            wait_until(found, timeout_s=duplicates.INTERVAL_S * 2, what="a report", pause_s=5.0)
        finally:
            docker("rm", "-f", old)


def test_the_second_repository_is_advised_if_later_and_alone_brings_everything_back(
    cluster, tmp_path
):
    cluster.inv("user.create", "app", "app-password")
    before, first = cluster.authority(), cluster.repository
    cluster.inv("backups", "--repo", "2")
    subprocess.run(("cp", "-a", first, tmp_path / "lagging"), check=True)
    query_cluster(cluster, "INSERT INTO t VALUES (99)")
    cluster.inv("destroy", "--data", "--yes")
    shutil.rmtree(first)
    (tmp_path / "lagging").rename(first)
    assert "--repo 2" in cluster.inv(*IN_PLACE, "latest", "--yes", check=3).stderr
    cluster.inv(*IN_PLACE, "latest", "--repo", "2", "--dry-run")
    shutil.rmtree(first)
    assert "this creates an empty cluster" in cluster.inv("setup", "--dry-run").stdout

    source = ("--from", cluster.settings.backup_2_repo)
    assert "BACKUP_KEY" in recover_env(cluster, tmp_path, *source, check=1, BACKUP_KEY="wrong")
    said = recover_env(cluster, tmp_path, *source, is_lost=True, BACKUP_KEY="second-key")
    assert "POSTGRES_PASSWORD, REPLICATION_PASSWORD, PCP_PASSWORD cannot be recovered" in said
    shutil.copy(tmp_path / "env/back.env", cluster.env)
    cluster.close()
    restored = inv_after_loss("setup", "--to", "latest", "-e", str(cluster.env))
    assert "keep their passwords" in restored.stderr
    assert "restored before" in cluster.inv("setup", "--to", "latest").stderr
    assert "Nothing was restored" in cluster.inv("setup", "--to", "xid:800", check=3).stderr
    assert query_cluster(cluster, "SELECT max(n) FROM t") == "99"
    assert cluster.authority() == before
    assert len(cluster.inv("backups", "--json").json["lives"]) == 2
    assert [p for p in cluster.status()["problems"] if "backup" in p["code"]] == []
    cluster.client.start()
    assert cluster.client.psql("SELECT 1", user="app", password="app-password") == "1"
