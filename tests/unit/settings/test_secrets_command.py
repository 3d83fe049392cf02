"""SECRETS_COMMAND's output overrides the file but not the environment, and is never shown."""

from __future__ import annotations

import os
import pty
import subprocess
import sys

import pytest

from pgha import Cluster, Setting
from pgha.messages.errors import Refused, Usage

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
def test_dollar_signs_in_a_printed_password_are_not_expanded(load, line, meant):
    found = load(f"{ALL}OTHER=1\n# note\n\nexport PCP_PASSWORD={line}\n").settings
    assert found.pcp_password.reveal() == meant


def test_environment_overrides_secrets_command_which_overrides_the_file(load):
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
        "POSTGRES_PASSWORD comes from the environment and overrides POSTGRES_PASSWORD "
        "from SECRETS_COMMAND.",
    ]


@pytest.mark.parametrize(
    ("printed", "command", "said"),
    [
        (ALL, "cat vault; exit 7", "failed with exit code 7"),
        (ALL, "kill $$", "got signal 15"),
        (ALL, "yes hunter2", "more than 1 MB"),
        ("\n", "cat vault", "printed nothing"),
        ("OTHER=hunter2\n", "cat vault", "no pgha variable"),
        (f"{ALL}\nhunter2\n", "cat vault", "NAME=value on line 5"),
        ("A='hunter2\n", "cat vault", "NAME=value on line 1"),
        (f"{ALL}A=hunter\udcfc\n", "cat vault", "UTF-8"),
        (f"{ALL}BACKUP_KEY=\n", "cat vault", "an empty BACKUP_KEY"),
        (f"{ALL}PGPORT=hunter9\n", "cat vault", "SECRETS_COMMAND: PGPORT: expected a port"),
        (ALL.replace("PCP_PASS", "PCP_PAS"), "cat vault", "did not print PCP_PASSWORD"),
    ],
)
def test_failing_secrets_command_is_a_usage_error_that_shows_no_secret(
    load, printed, command, said
):
    with pytest.raises(Usage) as wrong:
        load(printed, command, more="PCP_PASSWORD=secret\n")
    shown = " ".join((wrong.value.message, *wrong.value.details))
    assert said in shown
    assert "hunter" not in shown


def test_secrets_command_runs_once_and_its_secrets_are_not_written_to_files(load, tmp_path):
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


def test_copied_env_file_uses_the_output_of_its_own_secrets_command(load):
    copy = load().source.beside("copy").parsed("SECRETS_COMMAND='sed s/hunter/other/ vault'")
    assert copy.pcp_password.reveal() == "other4"


def test_password_renewal_is_refused_if_secrets_command_prints_a_default(load):
    cluster = load(f"{ALL}PCP_PASSWORD=secret\n")
    with pytest.raises(Refused, match="returns the default password for PCP_PASSWORD"):
        cluster.source.renewed(cluster.settings)


def test_import_env_does_not_run_secrets_command(tmp_path):
    (tmp_path / "env.sh").write_text("SECRETS_COMMAND=false\n")
    made = Cluster.import_env(tmp_path / "env.sh", cwd=tmp_path)
    assert any("Review the imported SECRETS_COMMAND" in note for note in made.found.notes())


def run_config(tmp_path, command, **how):
    (tmp_path / "env/prod.env").write_text(f"SECRETS_COMMAND='{command}'\n")
    words = (sys.executable, "-m", "pgha.tasks.program", "config", "-e", "prod")
    return subprocess.run(
        words, cwd=tmp_path / "env", capture_output=True, text=True, start_new_session=True, **how
    )


def test_secrets_command_can_prompt_on_the_terminal(load, tmp_path):
    load()
    ours, its = pty.openpty()
    os.write(ours, b"vault\n")
    done = run_config(tmp_path, "echo Which >&2; read name; cat $name", stdin=its, timeout=60)
    os.close(ours)
    os.close(its)
    assert (done.returncode, done.stderr) == (0, "Which\n")


def test_secrets_command_does_not_consume_piped_stdin(load, tmp_path):
    load()
    done = run_config(tmp_path, "cat", input=ALL, timeout=60)
    assert (done.returncode, "printed nothing" in done.stderr) == (2, True)


@pytest.mark.parametrize("end", ["\n", "\r\n", ""])
@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("NOTIFY_ULR=https://h/hunter", "NOTIFY_ULR in line 4 is not a pgha variable"),
        ("export notifyUrl=https://h/hunter", "did you mean NOTIFY_URL?"),
        ("backup-key=hunter", "did you mean BACKUP_KEY?"),
        ("BACKUP_S3_SECRET_KEY=hunter", "did you mean BACKUP_S3_SECRET?"),
        ("BACKUP_S3_SECRET:hunter=", "the name in line 4"),
        ("PCP_PASSWORD=hunter #hunter", "PCP_PASSWORD is truncated at ' #'"),
        ("export PCP_PASSWORD = hunter=\t# hunter", "PCP_PASSWORD is truncated at ' #'"),
        ("PCP_PASSWORD=hunter ", "without the white space"),
        *(
            (f"PCP_PASSWORD={value}", "PCP_PASSWORD looks like a placeholder")
            for value in ("null", '"NULL"', "None", "undefined", "<no value>", "<nil>", "~")
        ),
    ],
)
def test_suspicious_output_gets_a_warning_without_the_secret(load, line, said, end):
    told = []
    load(ALL + line + end, tell=told.append)
    (warning,) = told
    assert said in warning
    assert "hunter" not in warning


def test_valid_output_and_unrelated_variables_get_no_warning(load):
    told = []
    others = "DATABASE_URL POSTGRES_DB POSTGRES_PASSWORD_OLD SECRET_KEY_BASE SMTP_HOST API_KEY"
    lines = (
        "PCP_PASSWORD='a #b' # why",
        "PCP_PASSWORD=null#able",
        *(f"{n}=null #x" for n in others.split()),
    )
    load(ALL + "\r\n".join(lines), tell=told.append)
    assert told == []


def test_secret_truncated_by_a_comment_in_the_file_gets_a_warning(load):
    told = []
    load(more="SUDO_PASSWORD=hunter #2\nPGPORT=5434 # ours\n", tell=told.append)
    assert [each.split(",")[0] for each in told] == [
        "env/prod.env:2: SUDO_PASSWORD is truncated at ' #'"
    ]


def test_secrets_command_itself_is_masked_in_all_output(load, tmp_path):
    more = "SSH_CONFIG=/${SECRETS_COMMAND}\nSSH_KNOWN_HOSTS=${SSH_CONFIG}\n"
    cluster = load(command="TOKEN=hunter cat vault", more=more)
    assert Setting("SECRETS_COMMAND", "***", "env/prod.env:1") in cluster.config()
    assert "hunter" not in repr(cluster.config())
    assert "hunter" not in repr(load(command="TOKEN=hunter cat vault").settings)
    (tmp_path / "env.sh").write_text("SECRETS_COMMAND=./hunter\n")
    imported = Cluster.import_env(tmp_path / "env.sh", cwd=tmp_path)
    assert "hunter" not in imported.found.text(masked=True)


def test_the_process_list_does_not_show_the_command(load, tmp_path):
    load(command="TOKEN=hunter cat /proc/$$/cmdline > seen; cat vault")
    assert "hunter" not in (tmp_path / "seen").read_text()


def test_a_syntax_error_does_not_quote_the_command(load, tmp_path):
    done = run_config(tmp_path, "vault (hunter", timeout=60)
    assert (done.returncode, "shell syntax error" in done.stderr) == (2, True)
    assert "hunter" not in done.stdout + done.stderr
