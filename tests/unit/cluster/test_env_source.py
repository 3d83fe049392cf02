"""Tests for the cluster's own passwords: warnings about the defaults, and replacing them."""

from __future__ import annotations

import itertools
import os
import stat
import subprocess
from pathlib import Path

import pytest

from pgha.cluster.env_source import Source, password_exposure_problems
from pgha.hosts.processes import run_locally
from pgha.messages.errors import Refused
from pgha.node.state import write_durably
from pgha.operations.users import cluster_passwords
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.settings.load import load, parse
from pgha.waiting import Deadline
from tests.unit.builders import cluster, missing, primary, silent, standby, witness

OWN = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
TEXT = (
    "# größe\n"
    "export POSTGRES_PASSWORD='secret'  # change it\n"
    "PGPORT=5434\n"
    "# PCP_PASSWORD=secret\n"
    "COMPOSE_PROJECT_NAME=shop"
)
CHANGED = (
    "# größe\n"
    "export POSTGRES_PASSWORD='new-1'  # change it\n"
    "PGPORT=5434\n"
    "# PCP_PASSWORD=secret\n"
    "PCP_PASSWORD=new-3\n"
    "COMPOSE_PROJECT_NAME=shop\n"
    "REPLICATION_PASSWORD=new-2\n"
)


def source_of(file: Path, **environ: str) -> Source:
    return Source.of(str(file), environ=environ, cwd=file.parent)


def renew_passwords(file: Path, **environ: str) -> None:
    """Replace the file's default passwords, as `inv passwords` does."""
    source, numbers = source_of(file, **environ), itertools.count(1)
    settings = load(str(file), environ=environ, cwd=file.parent)
    source.write(source.renewed(settings, lambda: f"new-{next(numbers)}")[1])


@pytest.mark.parametrize("codec", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_default_passwords_are_replaced_and_the_rest_of_the_file_is_kept(
    tmp_path: Path, codec: str, end: str
) -> None:
    file = tmp_path / "prod.env"
    file.write_bytes(TEXT.replace("\n", end).encode(codec))
    renew_passwords(file)
    assert file.read_bytes() == CHANGED.replace("\n", end).encode(codec)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    renew_passwords(file)
    assert file.read_bytes() == CHANGED.replace("\n", end).encode(codec)


def test_generated_passwords_are_long_and_all_different(tmp_path: Path) -> None:
    file = tmp_path / "prod.env"
    file.write_text("")
    _, values = source_of(file).renewed(parse("", source="", environ={}))
    assert tuple(values) == OWN
    assert len(set(values.values())) == 3
    assert min(map(len, values.values())) >= 32


def test_variable_that_refers_to_a_password_gets_the_new_value(tmp_path: Path) -> None:
    file = tmp_path / "prod.env"
    file.write_text("PCP_PASSWORD=secret\nREPLICATION_PASSWORD=x${PCP_PASSWORD}\n")
    before = load(str(file), environ={}, cwd=tmp_path)
    settings, values = source_of(file).renewed(before)
    assert settings.replication_password.reveal() == f"x{values['PCP_PASSWORD']}"


def test_symlinked_env_file_is_edited_at_its_target(tmp_path: Path) -> None:
    (tmp_path / "kept").write_text("PGPORT=5434\n")
    link = tmp_path / "prod.env"
    link.symlink_to("kept")
    renew_passwords(link)
    assert link.is_symlink()
    assert "PCP_PASSWORD=new-3\n" in (tmp_path / "kept").read_text()


def test_writing_to_the_built_in_env_file_creates_a_project_file_instead(tmp_path: Path) -> None:
    source = Source.of(None, environ={}, cwd=tmp_path)
    before = source.path.read_bytes()
    source.write({"PCP_PASSWORD": "new"})
    assert source.path.read_bytes() == before
    found = load(None, environ={}, cwd=tmp_path)
    assert found.pcp_password.reveal() == "new"


def test_default_password_exported_by_the_shell_is_refused_with_a_remedy(tmp_path: Path) -> None:
    file = tmp_path / "prod.env"
    file.write_text("PCP_PASSWORD=mine\n")
    with pytest.raises(
        Refused, match="Your shell exports PCP_PASSWORD with pgha's default"
    ) as refusal:
        renew_passwords(file, PCP_PASSWORD="secret")
    assert refusal.value.next == "unset PCP_PASSWORD"
    assert file.read_text() == "PCP_PASSWORD=mine\n"


@pytest.mark.parametrize(
    ("text", "mode", "named"),
    [
        ("PCP_PASSWORD=mine\n", 0o644, True),
        ("PCP_PASSWORD=mine\n", 0o640, True),
        ("SSH_PASSPHRASE=mine\n", 0o604, True),
        ("PCP_PASSWORD=mine\n", 0o600, False),
        ("PCP_PASSWORD=secret\nPGPORT=5434\n", 0o644, False),
    ],
)
def test_env_file_with_passwords_is_reported_if_other_users_can_read_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, mode: int, named: bool
) -> None:
    file = tmp_path / "a b.env"
    file.write_text(text)
    file.chmod(mode)
    monkeypatch.chdir(tmp_path)
    found = list(password_exposure_problems(parse(text, source="", environ={}), source_of(file)))
    remedies = [each.remedy for each in found if each.code == "env-file-open"]
    assert remedies == (["chmod 600 'a b.env'"] if named else [])
    assert "mine" not in repr(found)


# Applying new passwords to the nodes

STRONG = parse(
    "WITNESS_NODE=node-2\n" + "".join(f"{n}=geheim-{n}\n" for n in OWN), source="", environ={}
)
HEALTHY = cluster(primary("node-0"), standby("node-1"), witness("node-2"))


def test_all_nodes_get_the_new_passwords_before_the_primary_requires_them() -> None:
    plan = cluster_passwords(STRONG)(HEALTHY)
    first, second, *_ = plan.stages
    assert [step.node for step in first] == ["node-0", "node-1", "node-2"]
    assert [step.title for step in second] == ["Change the password of replication on node-0"]
    shown = " ".join(command.shown for step in plan.steps for command in step.commands())
    assert "geheim" not in shown


def test_password_plan_is_empty_before_init() -> None:
    plan = cluster_passwords(STRONG)(
        cluster(missing("node-0"), missing("node-1"), missing("node-2"))
    )
    assert plan.stages == ()


def test_password_change_is_refused_if_a_node_is_down_and_images_are_old() -> None:
    """This applies to nodes with the image of version 0.1."""
    state = cluster(primary("node-0"), silent("node-1"), witness("node-2"))
    with pytest.raises(Refused, match="node-1 is unreachable") as refusal:
        cluster_passwords(STRONG)(state)
    assert refusal.value.next == "inv status"


def test_password_change_skips_an_unreachable_node_if_images_are_current():
    told = {"wal_keep_max_bytes": 1 << 30}
    state = cluster(primary("node-0", **told), silent("node-1"), witness("node-2", **told))
    plan = cluster_passwords(STRONG)(state)
    assert [step.node for step in plan.stages[0]] == ["node-0", "node-2"]
    assert (
        plan.notes[1] == "node-1 is not responding. It will get the new passwords when it is back."
    )


def test_password_files_are_written_atomically_with_mode_0600(tmp_path: Path) -> None:
    one, other = tmp_path / "one", tmp_path / "other"
    words = (*program("write_lines.sh"), str(one), str(other))
    status, _, said = run_locally(words, b"a\\b \nc:d\n", Deadline(10.0), None)
    assert (status, said) == (0, "")
    assert (one.read_text(), other.read_text()) == ("a\\b \n", "c:d\n")
    assert stat.S_IMODE(one.stat().st_mode) == 0o600
    assert sorted(os.listdir(tmp_path)) == ["one", "other"]


def test_password_file_write_survives_a_concurrent_write_by_the_agent(tmp_path: Path) -> None:
    file = tmp_path / "pgpass"
    stops_at_sync = 'sync() { [ -d "$1" ] || { echo written; read -r _; }; }\n'
    stops_at_sync += program("write_lines.sh")[2]
    words = ("sh", "-c", stops_at_sync, "write", str(file))
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as shell:
        shell.stdin.write(b"given\n")
        assert shell.stdout.readline() == b"written\n"
        write_durably(file, b"learned\n")
        shell.stdin.write(b"go on\n")
    assert (shell.returncode, file.read_text()) == (0, "given\n")


def test_last_stage_rewrites_password_files_in_case_an_agent_reverted_them() -> None:
    last = cluster_passwords(STRONG)(HEALTHY).stages[-1]
    assert [step.node for step in last] == ["node-0", "node-1", "node-2"]
    for step in last:
        writes, unmarks = step.commands()
        assert str(paths.PGPASS) in writes.words
        assert str(paths.PASSWORDS_BEGUN) not in writes.words
        assert unmarks.words[-3:] == ("rm", "-f", str(paths.PASSWORDS_BEGUN))
