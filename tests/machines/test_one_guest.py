"""The life of a one-node cluster on Debian 13 with its own kernel, AppArmor and systemd.

The tests share the guest, and run in order. build/machines/run has the last run's transcript of
pgha's commands, and the guest's console, journal and container logs.
"""

from __future__ import annotations

import re
import secrets
import shlex
import shutil
import socket

import pytest

from pgha.waiting import wait_until
from tests.integration.image import IMAGE
from tests.machines.application import TABLE, Application
from tests.machines.disks import CACHE, ensure_disks
from tests.machines.guest import BOOT_S, THIS_MACHINE, USER, Guest
from tests.machines.project import Project

RUN = CACHE / "run"
ORDERS = "SELECT count(*) || ' ' || md5(string_agg(o::text, ',' ORDER BY id)) FROM orders o;"
MOST_COMMANDS = 6
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


@pytest.fixture(scope="module")
def guest():
    disks = ensure_disks(IMAGE)
    if RUN.exists():
        shutil.rmtree(RUN)
    made = Guest(1, RUN / "db1")
    with made.running(disks):
        yield made
        made.save_logs()


@pytest.fixture(scope="module")
def project(guest, tmp_path_factory):
    made = Project(tmp_path_factory.mktemp("shop"), RUN / "transcript")
    made.new(guest, BACKUP_REPO="/srv/backups", BACKUP_KEY=secrets.token_hex(24))
    return made


@pytest.fixture(scope="module")
def application(guest):
    return Application(guest)


def wait_until_healthy(project):
    def is_healthy():
        return project.document("status", check=None).get("verdict") == "healthy"

    wait_until(is_healthy, timeout_s=BOOT_S, what="the cluster is healthy", pause_s=10.0)


def follow_advice(project):
    """Type the remedies that `status` prints until the cluster is healthy; return the commands."""
    typed = []
    while (seen := project.document("status", check=None))["verdict"] != "healthy":
        assert len(typed) < MOST_COMMANDS, typed
        for line in seen["problems"][0]["remedy"].split(", then "):
            program, command, *flags = shlex.split(line)
            assert program == "pgha", line
            project.pgha(command, *flags, check=None if command == "status" else 0)
            typed.append(command)
    return typed


def assert_every_acknowledged_row_is_there(project, application):
    """Also wait for a new one, which shows that the application has come back."""
    acknowledged = application.wait_for_a_write()
    stored = project.sql("shop", "SELECT string_agg(id::text, ' ') FROM visits;")
    assert acknowledged - set(map(int, stored.split())) == set()


def assert_apparmor_confines_every_container(guest):
    names = guest.shell("docker ps --format '{{.Names}}'").split()
    assert {name.rpartition("-")[2] for name in names} >= {"db1", "pooler", "proxy"}
    pids = guest.run("docker", "inspect", "--format", "{{.State.Pid}}", *names).stdout.split()
    profiles = guest.run("cat", *(f"/proc/{pid}/attr/apparmor/current" for pid in pids)).stdout
    assert profiles.splitlines() == ["docker-default (enforce)"] * len(names)


def test_the_guest_runs_debians_kernel_in_software_emulation_and_has_no_docker(guest):
    release = guest.shell("uname -r")
    assert re.fullmatch(r"6\.\d+\.\d+\+deb13.*-cloud-amd64", release)
    assert guest.shell(f"dpkg --search /boot/vmlinuz-{release}").startswith("linux-image-")
    assert guest.shell("cat /proc/sys/kernel/tainted") == "0"
    assert guest.shell("systemd-detect-virt") == "qemu"  # It would be `kvm` with acceleration.
    assert guest.shell("systemctl is-system-running --wait") == "running"
    assert guest.shell("aa-enabled") == "Yes"
    assert guest.run("sh", "-c", "command -v docker", check=False).stdout == ""


def test_the_guest_has_no_route_out_and_cannot_reach_this_machine(guest):
    routes = guest.shell("ip -4 route; ip -6 route").splitlines()
    assert {line.split()[0] for line in routes} == {"10.0.2.0/24", "192.168.77.0/24", "fe80::/64"}
    assert guest.shell("cat /etc/resolv.conf") == ""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = (THIS_MACHINE, listener.getsockname()[1])
        connect = f"import socket; socket.create_connection({address}, 10)"
        said = guest.run("python3", "-c", connect, check=False).stderr
        assert re.search(r"^(TimeoutError|ConnectionRefusedError)", said, re.MULTILINE), said
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_setup_installs_docker_and_creates_a_healthy_cluster_through_sudo(guest, project):
    project.pgha("setup", "--yes")
    wait_until_healthy(project)
    assert guest.shell(f"id --groups --name {USER}") == USER
    assert "7946" in guest.shell(
        "nft list ruleset 2> /dev/null | sed -n '/^table inet pgha/,/^}/p'"
    )
    assert_apparmor_confines_every_container(guest)


def test_a_compose_application_writes_with_the_lines_that_db_create_prints(project, application):
    done = project.pgha("db.create", "shop")
    orders = "CREATE TABLE orders (id int PRIMARY KEY, note text);"
    filled = "INSERT INTO orders SELECT n, md5(n::text) FROM generate_series(1, 1000) n;"
    assert project.sql("shop", f"{TABLE} {orders} {filled} {ORDERS}").startswith("1000 ")
    application.install(done.stdout, done.stderr[done.stderr.index("services:\n") :])
    application.up()
    assert_every_acknowledged_row_is_there(project, application)


def test_a_backup_is_listed_and_doctor_finds_nothing_wrong(project):
    before = {each["label"] for each in project.document("backups")["backups"]}
    project.pgha("backup")
    assert {each["label"] for each in project.document("backups")["backups"]} > before
    checkup = project.document("doctor")
    assert [each for each in checkup["findings"] if each["level"] == "wrong"] == []
    disks = [each["message"] for each in checkup["findings"] if each["check"] == "disk"]
    assert any(": ext4, " in each for each in disks), disks


def test_undo_restores_deleted_rows(project):
    whole = project.sql("shop", ORDERS)
    assert project.sql("shop", f"DELETE FROM orders WHERE id > 600; {ORDERS}").startswith("600 ")
    (accident,) = project.document("changes", "shop", "--since", "3h")["transactions"]
    assert [(c["action"], c["name"], c["rows"]) for c in accident["changes"]] == [
        ("deleted", "orders", 400)
    ]
    project.pgha("undo", "shop", str(accident["xid"]), "--write", "undo.sql")
    project.pgha("psql", "shop", stdin=(project.folder / "undo.sql").read_text())
    assert project.sql("shop", ORDERS) == whole


def test_a_drill_kills_postgresql_and_restores_the_backup(project, application):
    """With one node, a drill has no other events."""
    result = project.document("drill", "--yes")
    (kill,) = result["events"]
    assert (result["ok"], kill["event"], kill["lost_rows"]) == (True, "kill", 0)
    assert kill["acknowledged_rows"] > 0
    assert kill["clients_back"] == ["shop-app-1 on db1 (role shop in shop)"]
    assert result["restore"]["backup"]
    assert_every_acknowledged_row_is_there(project, application)


def test_the_cluster_and_the_application_come_back_after_a_reboot(guest, project, application):
    boot, orders = guest.shell(BOOT_ID), project.sql("shop", ORDERS)
    project.pgha("reboot", "--yes")
    assert guest.shell(BOOT_ID) != boot
    assert_every_acknowledged_row_is_there(project, application)
    assert project.sql("shop", ORDERS) == orders
    wait_until_healthy(project)


def test_pghas_advice_brings_the_cluster_back_after_docker_is_reinstalled(
    guest, project, application
):
    orders = project.sql("shop", ORDERS)
    # Purging Debian's package also deletes the images, the containers, the networks and the Swarm.
    apt, packages = "DEBIAN_FRONTEND=noninteractive apt-get -qy", "docker.io docker-cli containerd"
    guest.shell(f"{apt} purge {packages} docker-compose")
    guest.shell(f"{apt} install --no-install-recommends {packages} docker-compose")
    assert guest.shell("docker ps --all --quiet; docker images --quiet") == ""
    assert follow_advice(project) == ["build", "status", "start"]
    assert project.sql("shop", ORDERS) == orders
    application.up()
    assert_every_acknowledged_row_is_there(project, application)
    assert_apparmor_confines_every_container(guest)
    assert guest.shell("systemctl is-active 'pgha-*-db1.service'") == "active"
    wait_until_healthy(project)


def test_apparmor_has_denied_nothing_during_either_boot(guest):
    assert len(guest.shell("journalctl --list-boots --quiet").splitlines()) == 2
    # The kernel's messages include AppArmor's, as the loading of Docker's profile shows.
    messages = guest.shell("journalctl --quiet --output cat --grep apparmor= ").splitlines()
    assert any('"profile_load"' in each and '"docker-default"' in each for each in messages)
    assert [each for each in messages if 'apparmor="DENIED"' in each] == []
