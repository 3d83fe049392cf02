"""If BACKUP_REPO is a directory, all hosts must share it.

The tests of the mounted directory share a cluster, and run in order.
"""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator

import pytest

from lab import Lab
from lab.layout import SHARED
from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.integration.problems import wait_for_problems, wait_until_cleared
from tests.lab.cluster import LabCluster
from tests.lab.hosts import SOON_S, Hosts

UNSHARED_DIR, SHARED_DIR = "/data/backups", f"{SHARED}/backups"
KEY = "a-key-of-a-test"


@pytest.fixture(scope="module")
def hosts(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    made = Hosts(LabCluster(lab, "mounted", tmp_path_factory.mktemp("mounted")))
    try:
        yield made
    finally:
        lab.heal()
        made.wipe()
        made.cluster.release()
        on_each(made, "sh", "-c", f"umount -l {NAS}; rm -rf {UNSHARED_DIR} {SHARED_DIR}")


def on_each(hosts: Hosts, *words: str) -> list[str]:
    return [hosts.lab.on(host, *words).stdout for host in hosts.names]


def leftover_files(hosts: Hosts) -> str:
    """Return any marker files and repository directories that exist on the hosts."""
    names = ("(", "-name", ".pgha-shared-*", "-o", "-name", "backups", ")")
    return "".join(on_each(hosts, "find", "/data", SHARED, "-maxdepth", "2", *names))


def findings(hosts: Hosts) -> list[tuple[str, str]]:
    found = hosts.cluster.inv("doctor", "--json", check=None).json["findings"]
    return [(f["level"], f["message"]) for f in found if f["check"] == "repository"]


def refusal_message(hosts: Hosts, command: str, **settings: str) -> str:
    return " ".join(hosts.cluster.inv(command, "--yes", check=3, environ=settings).stderr.split())


def test_init_refuses_an_unshared_repository_directory_before_creating_anything(
    hosts: Hosts,
) -> None:
    hosts.cluster.change(BACKUP_REPO=UNSHARED_DIR)
    assert f"{UNSHARED_DIR} on node-1 and node-2 is not the same directory" in refusal_message(
        hosts, "init"
    )
    assert [level for level, _ in findings(hosts)] == ["wrong", "fine"]
    hosts.cluster.change(BACKUP_REPO=SHARED_DIR)
    assert [level for level, _ in findings(hosts)] == ["fine", "fine"]
    hosts.assert_nothing_was_created()
    assert leftover_files(hosts) == ""


def test_a_killed_doctor_leaves_no_marker_file_in_the_repository(hosts: Hosts) -> None:
    hosts.cluster.change(BACKUP_REPO=SHARED_DIR)
    seen = list[str]()

    def kill(process) -> None:
        # Stop `doctor` while looking, so that its marker file cannot disappear unseen.
        def marked() -> bool:
            process.send_signal(signal.SIGSTOP)
            seen.append(leftover_files(hosts))
            if not seen[-1]:
                process.send_signal(signal.SIGCONT)
            return bool(seen[-1])

        wait_until(marked, timeout_s=SOON_S, what="there is a marker", pause_s=0.05)
        process.kill()

    hosts.cluster.interrupted("doctor", at="-c SCRIPT < ***", by=kill)
    assert ".pgha-shared-" in seen[-1]
    wait_until(lambda: not leftover_files(hosts), timeout_s=SOON_S, what="the marker is gone")


NAS, MOUNT = "/mnt/nas", f"mount --bind {SHARED_DIR} /mnt/nas"
# A FUSE file system whose server never answers, like an NFS server that is down.
HANG = (
    "[ -e /dev/fuse ] || mknod /dev/fuse c 10 229; exec 3<>/dev/fuse; mount -ci -t fuse "
    f"-o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other nas {NAS}; exec sleep infinity"
)


@contextlib.contextmanager
def next_boot(hosts, host, script):
    """Let a host that boots in the block run the script in place of mounting the repository."""
    unit = f"[Service]\nExecStart=/bin/sh -c '{script}'\n[Install]\nWantedBy=multi-user.target\n"
    hosts.lab.on(host, "tee", "/etc/systemd/system/nas.service", stdin=unit)
    hosts.lab.on(host, "systemctl", "enable", "nas")
    yield
    hosts.cluster.wait_for_verdict("healthy", within_s=180.0)
    hosts.lab.on(host, "systemctl", "disable", "nas")


@pytest.fixture(scope="module")
def cluster(hosts):
    on_each(hosts, "sh", "-c", f"mkdir -p {SHARED_DIR} {NAS} && {MOUNT}")
    hosts.cluster.change(BACKUP_REPO=f"{NAS}/pg", BACKUP_KEY=KEY)
    hosts.cluster.inv("init")
    hosts.cluster.inv("units")
    hosts.sql("node-0", "CREATE TABLE t (n text)")
    hosts.cluster.inv("backup")
    return hosts.cluster


def write(hosts, text):
    for statement in (f"INSERT INTO t VALUES ('{text}')", "SELECT pg_switch_wal()"):
        hosts.sql("node-1", statement)


def test_apply_refuses_separate_directories_with_identical_contents(hosts, cluster):
    cluster.inv("apply", "--yes")
    on_each(hosts, "cp", "-a", f"{NAS}/pg", UNSHARED_DIR)
    said = refusal_message(hosts, "apply", BACKUP_REPO=UNSHARED_DIR)
    assert "do not share BACKUP_REPO" in said


def test_apply_refuses_a_wrong_key_while_a_host_is_down_whose_mount_then_comes_late(hosts, cluster):
    with next_boot(hosts, "node-2", f"docker info; sleep 8; {MOUNT}"):
        hosts.lab.kill("node-2")
        said = refusal_message(hosts, "apply", BACKUP_KEY="another-key")
        hosts.lab.heal("node-2")
    assert "BACKUP_KEY cannot decrypt" in said
    write(hosts, "late")
    assert hosts.docker("node-2", "exec", cluster.container("node-2"), "ls", str(paths.BACKUPS))


@pytest.mark.parametrize(("host", "text"), [("node-0", "absent"), ("node-2", "hanging")])
def test_a_host_that_boots_without_its_mount_serves_and_is_reported(hosts, cluster, host, text):
    script = HANG if text == "hanging" else "true"
    with next_boot(hosts, host, script):
        hosts.lab.restart(host)
    cluster.inv("failover", "--to", "node-0", check=None)
    assert hosts.primary() == "node-0"
    write(hosts, text)
    (problem,) = wait_for_problems(cluster, "backup-stuck")
    assert f"on {host}" in problem["message"]
    restart = problem["remedy"].partition(", then ")[2]
    if script == HANG:
        assert "hangs or fails" in cluster.typed(restart).stderr
        hosts.lab.on(host, "sh", "-c", f"systemctl stop nas; umount -cl {NAS}")
    assert hosts.lab.on(host, "find", NAS, "-mindepth", "2").stdout == ""
    hosts.lab.on(host, "sh", "-c", MOUNT)
    assert cluster.typed(restart).code == 0
    wait_until_cleared(cluster, "backup-stuck")


def test_a_restore_to_empty_hosts_from_the_read_only_mount_has_every_row(hosts, cluster):
    cluster.inv("backups")
    hosts.wipe()
    on_each(hosts, "mount", "-o", "remount,bind,ro", NAS)
    said = cluster.inv("restore", "--to", "latest", "--in-place", "--yes")
    assert "Read-only file system" in " ".join((said.stdout + said.stderr).split())
    assert hosts.sql("node-0", "TABLE t").split() == ["late", "absent", "hanging"]
