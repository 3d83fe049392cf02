"""Tests that `new` writes a working env file, avoids conflicts, and overwrites nothing."""

from __future__ import annotations

import json
import subprocess
import sys
from ipaddress import IPv4Network
from random import Random

import pytest

from pgha import Cluster
from pgha.messages.errors import Refused, Usage
from pgha.settings import new_file, server_settings
from pgha.settings.env_warnings import public_passwords
from pgha.settings.gitignore import GITIGNORE, ignores
from pgha.settings.recommended import RECOMMENDED, missing_lines
from pgha.settings.topology import topology
from pgha.settings.variables import ssh_destinations

HOSTS = ["db1", "ops@10.1.0.12", "db3:2222"]


def load(root, name="prod"):
    return Cluster.load(name, environ={}, cwd=root)


def files(root):
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


def pgha(root, *words):
    words = (sys.executable, "-m", "pgha.tasks.program", *words)
    return subprocess.run(words, cwd=root, capture_output=True, text=True, timeout=60)


@pytest.mark.parametrize(
    ("hosts", "nodes"),
    [
        ([], "node-0 node-1 node-2"),
        (HOSTS, "db1 node-1 db3"),
        (["a", "b"], "a b"),
        (["gw:2201", "gw:2202", "node-0", "db"], "node-0x node-1 node-0 node-3"),
        (["localhost", "[fd00::1]", *"cdefg"], "node-0 node-1 c d e f g"),
    ],
)
def test_new_env_file_loads_and_lists_the_given_hosts(tmp_path, hosts, nodes):
    made = Cluster.new("prod", hosts, cwd=tmp_path)
    cluster = load(tmp_path)
    assert cluster.topology.names == tuple(nodes.split())
    assert cluster.topology.witness == (None if len(hosts) == 2 else cluster.topology.nodes[-1])
    assert not hosts or [*map(str, ssh_destinations(cluster.settings).values())] == hosts
    assert public_passwords(cluster.settings) == ()
    assert made.path.stat().st_mode & 0o777 == 0o600
    before = files(tmp_path)
    assert Cluster.new("prod", hosts, cwd=tmp_path).written == ()
    with pytest.raises(Refused, match="already exists"):
        Cluster.new("prod", ["x", "y", "z"], cwd=tmp_path)
    assert files(tmp_path) == before


@pytest.mark.parametrize(
    ("name", "hosts"),
    [
        ("../prod", []),
        ("ops@db1", ["db2", "db3"]),
        ("prod", [*"abcdefgh"]),
        ("prod", ["db1", "ops@DB1:22"]),
        ("prod", ["db1", "ops:hunter2@db2"]),
    ],
)
def test_invalid_name_or_hosts_write_no_file(tmp_path, name, hosts):
    with pytest.raises(Usage) as wrong:
        Cluster.new(name, hosts, cwd=tmp_path)
    assert "hunter2" not in wrong.value.in_full
    assert files(tmp_path) == {}


def test_chosen_subnets_avoid_other_env_files_and_the_host_addresses(tmp_path):
    (tmp_path / "env").mkdir()
    (tmp_path / "env/other.env").write_text(
        "SECRETS_COMMAND='touch ran'\nPOSTGRES_BACKEND_SUBNET=10.48.0.0/14\n"
        "POSTGRES_FRONTEND_SUBNET=10.52.0.0/15\n"
    )
    Cluster.new("prod", ["10.54.3.4", "b", "c"], cwd=tmp_path)
    assert load(tmp_path).settings.postgres_backend_subnet.subnet_of(IPv4Network("10.55.0.0/16"))
    assert not (tmp_path / "ran").exists()
    with pytest.raises(Refused, match="Could not find two subnets"):
        Cluster.new("full", ["10.54.3.4", "10.55.3.4"], cwd=tmp_path)


def test_cluster_name_or_directory_already_in_use_is_not_chosen():
    def chosen(**taken):
        return new_file.new_variables("Shöp 1-prod", (), new_file.UsedResources(**taken), Random(1))

    first = chosen()
    name, root = first["COMPOSE_PROJECT_NAME"], first["VOLUME_ROOT"]
    assert name.startswith("sh-p-1-prod-")
    assert chosen(names=[name])["COMPOSE_PROJECT_NAME"] != name
    assert chosen(directories=[f"{root}/master/etc/ssh"])["VOLUME_ROOT"] != root


def test_only_a_new_cluster_gets_the_recommended_postgresql_settings(tmp_path):
    Cluster.new("prod", HOSTS, cwd=tmp_path)
    file = tmp_path / "env/prod.postgresql.conf"
    written = server_settings.parse(file.read_text(), file.name).values
    assert written == {**RECOMMENDED, "max_locks_per_transaction": "512"}
    assert "\nSHM_SIZE_MB=0\n" in (tmp_path / "env/prod.env").read_text()
    file.unlink()
    assert Cluster.new("prod", HOSTS, cwd=tmp_path).written == ()


def test_a_setting_is_no_longer_suggested_once_it_has_any_value():
    assert "jit = off" in missing_lines({})
    assert "jit = off" not in missing_lines({"jit": "on"})
    assert missing_lines(RECOMMENDED) == ()


def test_the_scripts_that_undo_writes_are_ignored():
    assert ignores(GITIGNORE, "undo-4711.sql")
    assert not ignores(GITIGNORE, "env/prod.checks.sql")


def test_existing_gitignore_and_tasks_py_are_kept_and_get_advice(tmp_path):
    (tmp_path / ".gitignore").write_text(".env\n")
    (tmp_path / "tasks.py").write_text("mine = 1\n")
    before = files(tmp_path)
    made = Cluster.new("prod", HOSTS, cwd=tmp_path)
    assert made.written == (made.path, tmp_path / "env/prod.postgresql.conf")
    assert [note.split()[0] for note in made.notes] == [".gitignore", "tasks.py"]
    assert before.items() <= files(tmp_path).items()


@pytest.mark.parametrize(
    "text",
    [
        *(GITIGNORE, "", ".env", "*.env", "/*.env", "env", "env/", "/env/**", "**/prod.env"),
        *("prod.env/", "*.env\n!prod.env", "env/\n!env/prod.env", "#env", "env/**/*.env  \r\n"),
    ],
)
def test_gitignore_patterns_are_matched_the_same_way_as_by_git(tmp_path, text):
    (tmp_path / ".gitignore").write_text(text)
    subprocess.run(("git", "init", "-q"), cwd=tmp_path, check=True)
    git = subprocess.run(("git", "check-ignore", "-q", "env/prod.env"), cwd=tmp_path)
    assert ignores(text, "env/prod.env") == (git.returncode == 0)


def test_new_accepts_hosts_named_like_commands_and_prints_no_password(tmp_path):
    words = ("new", "status", "backup", "--json", "stop", "--host", "init")
    tried = json.loads(pgha(tmp_path, *words, "--dry-run").stdout)
    assert "POSTGRES_PASSWORD=***\n" in tried["text"]
    assert files(tmp_path) == {}
    done = pgha(tmp_path, *words)
    assert json.loads(done.stdout)["written"] == [
        ".gitignore",
        "tasks.py",
        "env/status.env",
        "env/status.postgresql.conf",
    ]
    assert json.loads(done.stdout)["next"].endswith(" setup -e status")
    cluster = load(tmp_path, "status")
    assert cluster.topology.names == ("backup", "stop", "init")
    assert cluster.settings.postgres_password.reveal() not in done.stdout + done.stderr


@pytest.mark.parametrize(("hosts", "one_node"), [(["db1"], False), ([], True)])
def test_single_host_or_one_node_flag_gives_one_node_with_a_pooler(tmp_path, hosts, one_node):
    made = Cluster.new("prod", hosts, cwd=tmp_path, one_node=one_node)
    (node,) = topology(load(tmp_path).settings).nodes
    assert node.pooler
    assert "no failover" in made.notes[0]
    assert not Cluster.new("prod", hosts, cwd=tmp_path, one_node=one_node).written
    with pytest.raises(Refused):
        Cluster.new("prod", cwd=tmp_path)


def test_a_second_cluster_gets_a_gateway_port_of_its_own(tmp_path):
    for name in ("prod", "staging"):
        Cluster.new(name, HOSTS, cwd=tmp_path)
    assert [load(tmp_path, n).settings.app_gateway_port for n in ("prod", "staging")] == [
        7439,
        7449,
    ]
