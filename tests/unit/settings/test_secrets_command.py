"""SECRETS_COMMAND's output lies between the environment and the file, and is never shown."""

from __future__ import annotations

import os
import pty
import subprocess
import sys

import pytest

from pgha import Cluster, Setting
from pgha.errors import Refused, Usage

ALL = "POSTGRES_PASSWORD=hunter2\nREPLICATION_PASSWORD=hunter3\nPCP_PASSWORD=hunter4\n"


@pytest.fixture
def load(tmp_path):
    (tmp_path / "env").mkdir()

    def loaded(printed=ALL, command="echo x >> runs; cat vault", more="", tell=None, **environ):
        (tmp_path / "vault").write_bytes(printed.encode(errors="surrogateescape"))
        (tmp_path / "env/prod.env").write_text(f"SECRETS_COMMAND='{command}'\n{more}")
        (tmp_path / "env/prod.env").chmod(0o644)
        return Cluster.load("prod", environ=environ, cwd=tmp_path, tell=tell)

    return loaded


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("pa$$w${HOME}$x", "pa$$w${HOME}$x"),
        ("'a #b \\'ü%'", "a #b 'ü%"),
        ('"-a \\"${PGPORT}"\r', '-a "${PGPORT}'),
    ],
)
def test_a_password_stays_text(load, line, meant):
    found = load(f"{ALL}OTHER=1\n# note\n\nexport PCP_PASSWORD={line}\n").settings
    assert found.pcp_password.reveal() == meant


def test_the_shell_wins_over_it_and_it_over_the_file(load):
    told = []
    more = "PCP_PASSWORD=files\nBACKUP_KEY=${PCP_PASSWORD}\n"
    cluster = load(more=more, tell=told.append, POSTGRES_PASSWORD="shells")
    assert cluster.settings.postgres_password.reveal() == "shells"
    assert cluster.settings.backup_key.reveal() == "hunter4"
    assert cluster.source.overridden == ("POSTGRES_PASSWORD",)
    assert "REPLICATION_PASSWORD" not in cluster.source.unset
    assert {
        Setting("POSTGRES_PASSWORD", "***", "environment"),
        Setting("PCP_PASSWORD", "***", "SECRETS_COMMAND"),
    } <= {*cluster.config()}
    assert told == [
        "env/prod.env:2: PCP_PASSWORD comes from SECRETS_COMMAND; this line is not used.",
        "POSTGRES_PASSWORD comes from the environment, and wins over SECRETS_COMMAND: "
        "POSTGRES_PASSWORD.",
    ]


@pytest.mark.parametrize(
    ("printed", "command", "said"),
    [
        (ALL, "cat vault; exit 7", "failed with exit code 7"),
        (ALL, "kill $$", "got signal 15"),
        (ALL, "yes hunter2", "more than 1 MB"),
        ("\n", "cat vault", "printed nothing"),
        ("OTHER=hunter2\n", "cat vault", "no variable of pgha"),
        (f"{ALL}\nhunter2\n", "cat vault", "NAME=value in line 5"),
        ("A='hunter2\n", "cat vault", "NAME=value in line 1"),
        (f"{ALL}A=hunter\udcfc\n", "cat vault", "UTF-8"),
        (f"{ALL}BACKUP_KEY=\n", "cat vault", "an empty BACKUP_KEY"),
        (f"{ALL}PGPORT=hunter9\n", "cat vault", "SECRETS_COMMAND: PGPORT: a port"),
        (ALL.replace("PCP_PASS", "PCP_PAS"), "cat vault", "prints no PCP_PASSWORD"),
    ],
)
def test_a_failure_is_wrong_usage_and_shows_no_secret(load, printed, command, said):
    with pytest.raises(Usage) as wrong:
        load(printed, command, more="PCP_PASSWORD=secret\n")
    shown = " ".join((wrong.value.message, *wrong.value.details))
    assert said in shown
    assert "hunter" not in shown


def test_it_runs_once_and_no_secret_comes_into_a_file(load, tmp_path):
    cluster = load(more="BACKUP_KEY=${PCP_PASSWORD}\n")
    source, file = cluster.source, tmp_path / "env/prod.env"
    cluster.config()
    assert source.renewed(cluster.settings) == (cluster.settings, {})
    source.write({})
    copy = source.with_values({"COMPOSE_PROJECT_NAME": "copy"}).decode()
    assert source.beside("copy").parsed(copy).pcp_password.reveal() == "hunter4"
    assert "hunter" not in copy + file.read_text() + repr(source)
    assert (file.stat().st_mode & 0o777, source.open_to_others) == (0o644, False)
    assert (tmp_path / "runs").read_text() == "x\n"


def test_a_copy_with_a_command_of_its_own_gets_that_ones_secrets(load):
    copy = load().source.beside("copy").parsed("SECRETS_COMMAND='sed s/hunter/other/ vault'")
    assert copy.pcp_password.reveal() == "other4"


def test_passwords_cannot_replace_a_default_that_it_prints(load):
    cluster = load(f"{ALL}PCP_PASSWORD=secret\n")
    with pytest.raises(Refused, match="prints the default as PCP_PASSWORD"):
        cluster.source.renewed(cluster.settings)


def test_import_env_runs_nothing(tmp_path):
    (tmp_path / "env.sh").write_text("SECRETS_COMMAND=false\n")
    made = Cluster.import_env(tmp_path / "env.sh", cwd=tmp_path)
    assert any("was not run" in note for note in made.found.notes())


def config(tmp_path, command, **how):
    (tmp_path / "env/prod.env").write_text(f"SECRETS_COMMAND='{command}'\n")
    words = (sys.executable, "-m", "pgha.tasks.program", "config", "-e", "prod")
    return subprocess.run(
        words, cwd=tmp_path / "env", capture_output=True, text=True, start_new_session=True, **how
    )


def test_it_can_ask_at_the_terminal(load, tmp_path):
    load()
    ours, its = pty.openpty()
    os.write(ours, b"vault\n")
    done = config(tmp_path, "echo Which >&2; read name; cat $name", stdin=its, timeout=60)
    os.close(ours)
    os.close(its)
    assert (done.returncode, done.stderr) == (0, "Which\n")


def test_it_does_not_read_what_is_piped_to_us(load, tmp_path):
    load()
    done = config(tmp_path, "cat", input=ALL, timeout=60)
    assert (done.returncode, "printed nothing" in done.stderr) == (2, True)
