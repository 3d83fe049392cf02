"""Tests pgha's guards against pitfalls of Invoke and Fabric, with real `inv`, `fab` and `pgha`.

No test reaches a cluster: the PATH has either no Docker client or one that hangs.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from pgha.tasks import namespace
from tests.extent import SOAK, first_line
from tests.integration import terminal
from tests.integration.cli.workspace import (
    CHECKOUT,
    LIMIT_S,
    MOUNTED,
    VENV_BIN,
    Workspace,
    assert_usage_error,
)
from tests.integration.terminal import read_until

CALLING_TASKS = """
import threading
from invoke import Collection, Exit, task
from pgha.tasks import namespace as cluster

# Like one that waits for a host that does not answer.
threading.Thread(target=threading.Event().wait, daemon=True).start()

@task
def night(c):
    cluster["import-env"](c, "env.sh", dry_run=True)
    raise Exit(code=7)

@task(default=True)
def careful(c):
    try:
        cluster["status"](c, env="nowhere")
    except Exit as end:
        print("it ended with", end.code)

namespace = Collection(night, careful)
namespace.add_collection(cluster, name="db")
"""
HEAVY_MODULES = ("fabric", "paramiko", "rich", "jinja2", "cryptography")


# Flags that both Invoke and pgha define


@first_line
def test_env_flag_before_the_command_is_refused_with_the_correct_order(desk: Workspace) -> None:
    assert_usage_error(desk.spawn("inv", "-e", "init", "-f"), "→ inv init -f -e NAME")
    assert_usage_error(desk.spawn("inv", "-e", "prod", "init"), "→ inv init -e prod")
    assert_usage_error(desk.spawn("fab", "-e", "stop"), "→ fab stop -e NAME")
    assert_usage_error(desk.spawn("pgha", "-e", "init", "-f"), "→ pgha --list")
    assert_usage_error(desk.spawn("inv", "--env=prod", "init"), "→ inv init --env=prod")


def test_env_flag_after_the_command_wins_if_e_also_precedes_it(desk: Workspace) -> None:
    done = desk.run("inv", "-e", "status", "-e", "nowhere")
    assert_usage_error(done, "There is no file env/nowhere.env")


def test_invoke_echo_enabled_without_the_e_flag_is_accepted(desk: Workspace) -> None:
    assert desk.run("inv", "status", INVOKE_RUN_ECHO="1").returncode == 5
    assert desk.run("fab", "--echo", "status").returncode == 5


@pytest.mark.parametrize("dry", ["--dry", "-R"])
def test_invoke_dry_flag_acts_as_pgha_dry_run(desk: Workspace, dry: str) -> None:
    # A dry run needs no password, while the real command fails with a usage error without one.
    assert_usage_error(desk.run("inv", "user.create", "bob"), "No password was given")
    for words in (
        ("inv", dry, "user.create", "bob"),
        ("inv", "user.create", "bob", dry),
        ("fab", dry, "user.create", "bob"),
        ("pgha", dry, "user.create", "bob"),
    ):
        done = desk.run(*words)
        assert done.returncode in (1, 3)
        assert "password" not in done.stderr.lower()


def test_unsupported_f_flag_is_not_taken_as_an_invoke_config_file(desk: Workspace) -> None:
    (desk.root / "evil.yaml").write_text("run: {echo: true}\n")
    assert_usage_error(
        desk.run("inv", "stop", "-f", "evil.yaml"),
        "--config is a global flag and must come before stop",
    )
    assert_usage_error(desk.run("inv", "stop", "-f"))
    assert_usage_error(desk.run("pgha", "stop", "-f", "evil.yaml"))


# Positional arguments


@pytest.mark.parametrize("name", ["--bogus", "-f"])
def test_a_flag_is_not_taken_for_the_name_of_a_user(desk: Workspace, name: str) -> None:
    for program in ("inv", "pgha", "fab"):
        done = desk.run(program, "user.delete", name)
        assert_usage_error(done, f"Invalid name '{name}': it must not begin with '-'")


def test_usage_error_of_user_create_does_not_echo_possible_passwords(desk: Workspace) -> None:
    done = desk.run("inv", "user.create", "bob", "hunter2", "hunter3", "--json")
    assert_usage_error(done)
    assert "hunter" not in done.stderr + done.stdout


# Two commands in one call


def test_chained_commands_are_refused_up_front_if_only_one_has_the_env_flag(
    desk: Workspace,
) -> None:
    desk.mount()
    for program in ("inv", "fab"):
        done = desk.run(program, "mine", "db.init", "db.status", "-e", "prod")
        assert_usage_error(done, "`db.init` has no -e, `db.status` has -e prod")
        assert done.stdout == ""


def test_command_given_twice_runs_twice(desk: Workspace) -> None:
    (desk.root / "env.sh").write_text("export PGPORT=5433\n")
    once = ("import-env", "env.sh", "--dry-run", "--json")
    for program in ("inv", "pgha", "fab"):
        done = desk.run(program, *once, *once)
        assert done.returncode == 0, done
        assert [json.loads(line)["dry_run"] for line in done.stdout.splitlines()] == [True, True]


def test_repeated_command_in_a_user_collection_is_refused_without_no_dedupe(
    desk: Workspace,
) -> None:
    desk.mount()
    words = ("mine", *("db.import-env", "env.sh", "--dry-run") * 2)
    done = desk.run("inv", *words)
    assert_usage_error(done, "`db.import-env` was given twice", "→ inv --no-dedupe …")
    assert done.stdout == ""
    # The suggested --no-dedupe works, and Fabric never deduplicates tasks.
    for each in (("inv", "--no-dedupe", *words), ("inv", *words, "--no-dedupe"), ("fab", *words)):
        done = desk.run(*each)
        assert done.returncode == 0, done
        assert done.stderr.count("Nothing was changed.") == 2


# Exit codes


@pytest.mark.parametrize("program", ["inv", "pgha", "fab"])
@pytest.mark.parametrize(
    "words",
    [
        ("failover", "--bogus"),
        ("failver",),
        ("failover", "--to"),
        ("failover", "node-1"),
        ("--bogus", "failover"),
        ("user.create",),
        ("failover", "-e", "a", "-e", "b"),
        ("user.create", "bob", "-e", "prod", "-e", "prod"),
        ("status", "-e", "nowhere"),
        ("status", "--watch", "--json"),
        ("failover", "--to", "nobody"),
    ],
)
def test_usage_errors_exit_with_2_under_inv_pgha_and_fab(
    desk: Workspace, program: str, words: tuple[str, ...]
) -> None:
    assert_usage_error(desk.run(program, *words))


def test_invalid_global_flags_of_pgha_exit_with_2(desk: Workspace) -> None:
    assert_usage_error(desk.run("pgha", "--list-depth", "x", "--list"))
    assert_usage_error(desk.run("pgha", "--print-completion-script", "nosh"))
    assert_usage_error(desk.run("pgha", "--list", "nowhere"))
    assert_usage_error(desk.run("pgha", "--help", "nowhere"))


def test_invalid_env_file_exits_with_2_and_lists_every_error(desk: Workspace) -> None:
    (desk.root / "env" / "bad.env").write_text("PGPORT=x\nNOBODY=1\n")
    assert_usage_error(desk.run("inv", "status", "-e", "bad"), "bad.env:1", "bad.env:2")


@first_line
def test_user_tasks_keep_invoke_exit_codes_and_pgha_commands_keep_their_own(
    desk: Workspace,
) -> None:
    desk.mount()
    for program in ("inv", "fab"):
        assert desk.run(program, "mine").returncode == 0
        assert desk.run(program, "mine", "--bogus").returncode == 1
        done = desk.run(program, "db.status", "-e", "nowhere")
        assert_usage_error(done)
        assert_usage_error(
            desk.run(program, "db.failover", "--bogus"), f"→ {program} --help db.failover"
        )


@pytest.mark.parametrize("program", ["inv", "fab"])
def test_user_task_that_calls_a_pgha_command_decides_the_exit_code(
    desk: Workspace, program: str
) -> None:
    desk.mount(CALLING_TASKS)
    done = desk.spawn(program, "night")
    assert done.returncode == 7, done
    # The hint uses the command's mounted name, although that is not on the command line.
    assert f"`{program} db.build`" in done.stderr
    for words in (("careful",), ()):
        done = desk.spawn(program, *words)
        assert (done.returncode, done.stdout) == (0, "it ended with 2\n"), done


def test_status_without_docker_reports_unreachable_and_exits_with_5(desk: Workspace) -> None:
    for program in ("inv", "pgha", "fab"):
        done = desk.spawn(program, "status", "-e", "prod")
        assert done.returncode == 5, done
        assert "localhost: unreachable" in done.stdout
        assert done.stderr == ""


def test_mutating_command_without_docker_fails_without_a_traceback(desk: Workspace) -> None:
    for words in (("inv", "failover"), ("pgha", "start"), ("fab", "recovery"), ("inv", "init")):
        done = desk.run(*words)
        assert done.returncode in (1, 3), done
        assert "Traceback" not in done.stderr
        assert "Internal error" not in done.stderr
        assert done.stderr.strip()


def test_stop_fails_if_docker_is_unavailable(desk: Workspace) -> None:
    done = desk.run("inv", "stop")
    assert done.returncode in (1, 3), done


@first_line
def test_internal_error_prints_one_line_and_saves_the_traceback_to_a_file(desk: Workspace) -> None:
    (desk.root / "tasks.py").write_text(
        "import pgha.cluster\n"
        "from pgha.tasks import namespace\n"
        "def load(*a, **k): raise KeyError('boom')\n"
        "pgha.cluster.Cluster.load = load\n"
    )
    done = desk.spawn("inv", "stop")
    assert done.returncode == 1
    (line,) = done.stderr.splitlines()
    kept = Path(line.rpartition(" ")[2].rstrip("."))
    assert "KeyError: 'boom'" in kept.read_text()
    assert kept.stat().st_mode & 0o077 == 0
    assert "Traceback" in desk.spawn("inv", "stop", DEBUG="1").stderr


@first_line
def test_broken_stdout_pipe_prints_no_error(desk: Workspace) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    try:
        done = subprocess.run(
            desk.argv(("inv", "status")),
            cwd=desk.root,
            env=desk.environ,
            stdin=subprocess.DEVNULL,
            stdout=writer,
            stderr=subprocess.PIPE,
            timeout=LIMIT_S,
            check=False,
        )
    finally:
        os.close(writer)
    assert done.stderr == b""


def test_closed_stdio_and_ascii_only_output_cause_no_internal_error(desk: Workspace) -> None:
    for redirected in (">&-", "2>&-", "<&-", ">&- 2>&- <&-"):
        line = f"{VENV_BIN}/inv user.create bob {redirected}"
        shell = ["/bin/sh", "-c", line]
        ended = subprocess.run(shell, cwd=desk.root, env=desk.environ, timeout=LIMIT_S, check=False)
        assert ended.returncode == 2, redirected
    for words, code in ((("failover", "--bogus", "--json"), 2), (("status", "-e", "nö"), 2)):
        done = desk.spawn("inv", *words, PYTHONIOENCODING="ascii")
        assert done.returncode == code
        assert "Traceback" not in done.stderr


def test_arguments_that_are_not_utf8_are_a_usage_error(desk: Workspace) -> None:
    for words in (("user.delete", "\udcff"), ("user.create", "bob", "\udcff")):
        assert_usage_error(desk.spawn("inv", *words), "is not valid UTF-8")
    assert_usage_error(desk.spawn("inv", "status", "-e", "\udcff"))


# JSON


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("status", "-e", "nowhere", "--json"), 2),
        (("failover", "--bogus", "--json"), 2),
        (("user.create", "bob", "--json"), 2),
        (("user.create", "bob", "-e", "prod", "-e", "prod", "--json"), 2),
        (("user.delete", "--json", "--json"), 2),
    ],
)
def test_json_flag_prints_an_error_as_a_single_document_on_stdout(
    desk: Workspace, words: tuple[str, ...], code: int
) -> None:
    for program in ("inv", "pgha"):
        done = desk.run(program, *words)
        document = json.loads(done.stdout)
        assert (done.returncode, document["exit_code"], document["ok"]) == (code, code, False)
        assert document["error"]


def test_json_flag_prints_a_refusal_or_a_status_as_a_single_document(desk: Workspace) -> None:
    refusal = desk.run("inv", "failover", "--json")
    assert json.loads(refusal.stdout)["exit_code"] == refusal.returncode
    status = desk.run("inv", "status", "--json")
    assert json.loads(status.stdout)["verdict"] == "down"
    assert (status.returncode, status.stderr) == (5, "")


# Fabric


def test_fab_hosts_flag_is_refused_because_commands_act_on_the_whole_cluster(
    desk: Workspace,
) -> None:
    desk.mount()
    for words in (
        ("-H", "a,b", "db.failover"),
        ("-H", "a", "db.status"),
        ("db.init", "-f", "-H", "a,b"),
    ):
        assert_usage_error(desk.run("fab", *words), "operates on the whole cluster")


def test_fab_without_hosts_works(desk: Workspace) -> None:
    desk.mount()
    done = desk.run("fab", "db.status", "-e", "prod")
    assert (done.returncode, done.stderr) == (5, "")


# Imports


def imported_modules(desk: Workspace, *words: str) -> set[str]:
    program = desk.argv(words)
    done = subprocess.run(
        [sys.executable, "-X", "importtime", *program],
        cwd=desk.root,
        env=desk.environ,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    lines = (line for line in done.stderr.splitlines() if line.startswith("import time:"))
    return {line.rpartition("|")[2].strip() for line in lines}


@first_line
@pytest.mark.parametrize("program", ["inv", "pgha"])
@pytest.mark.parametrize(
    "words",
    [
        ("--list",),
        ("help",),
        ("--help", "failover"),
        ("status", "-e", "nowhere"),
        ("failover", "--bogus"),
        ("failover", "--to", "nobody"),
        ("user.delete", "--help"),
    ],
)
def test_help_and_usage_errors_import_no_heavy_libraries(
    desk: Workspace, program: str, words: tuple[str, ...]
) -> None:
    modules = imported_modules(desk, program, *words)
    assert "pgha.tasks" in modules
    assert not modules.intersection(HEAVY_MODULES)


def test_env_files_next_to_tasks_py_are_found_from_a_subdirectory(desk: Workspace) -> None:
    below = desk.root / "below"
    # A directory that has an environment's name is not mistaken for that environment.
    (below / "prod").mkdir(parents=True)
    done = desk.run("inv", "status", "--json", "-e", "prod", cwd=below)
    assert json.loads(done.stdout)["cluster"].endswith("-prod")
    done = desk.run("inv", "status", "--json", cwd=below)
    assert json.loads(done.stdout)["cluster"].endswith("-default")


# Help and completion


@pytest.mark.parametrize("program", ["inv", "pgha", "fab"])
def test_list_flag_prints_one_line_for_each_command(desk: Workspace, program: str) -> None:
    done = desk.spawn(program, "--list")
    lines = [line for line in done.stdout.splitlines() if line.startswith("  ")]
    assert done.returncode == 0
    assert len(lines) == len(namespace.task_names)
    assert all(line.rstrip().endswith(".") for line in lines)


@pytest.mark.parametrize("words", [("--help", "failover"), ("failover", "--help")])
def test_help_explains_every_flag(desk: Workspace, words: tuple[str, ...]) -> None:
    for program in ("inv", "pgha"):
        done = desk.run(program, *words)
        assert done.returncode == 0
        for flag in ("-e, --env NAME", "--to NODE", "-f, --force", "--dry-run", "-y, --yes"):
            assert flag in done.stdout


@pytest.mark.parametrize("program", ["inv", "pgha", "fab"])
def test_all_ways_of_requesting_help_print_the_same_text(desk: Workspace, program: str) -> None:
    assert "Failover and recovery:\n  drill " in desk.run(program, "help").stdout
    for name in ("stop", "user.create"):
        asked = (("help", name), ("--help", name), (name, "--help"), ("help", name, "-e", "prod"))
        (answer,) = {
            (d.returncode, d.stdout, d.stderr) for d in (desk.run(program, *w) for w in asked)
        }
        assert (answer[0], answer[2]) == (0, "")
        assert answer[1].startswith(f"Usage: {program} {name} ")


def test_help_after_a_command_does_not_run_it(desk: Workspace) -> None:
    assert_usage_error(desk.run("pgha", "stop", "help"), "Did you mean --help?")


def test_help_for_a_mistyped_command_suggests_the_correct_name(desk: Workspace) -> None:
    for words in (("pgha", "help"), ("pgha", "--help"), ("inv", "help")):
        assert_usage_error(desk.run(*words, "restor"), "Did you mean restore?")


@pytest.mark.parametrize("program", ["inv", "fab"])
def test_user_tasks_keep_invoke_help_and_may_define_their_own_help_task(
    desk: Workspace, program: str
) -> None:
    desk.mount()
    listed = desk.run(program, "--list").stdout
    assert listed.startswith("Available tasks:\n\n  mine\n\nSet up:\n  db.build ")
    assert "Docstring:" in desk.run(program, "help", "mine").stdout
    assert f"\n  {program} db.stop -e prod\n" in desk.run(program, "help", "db.stop").stdout
    assert desk.run(program, "mine", "--bogus").stderr == "No idea what '--bogus' is!\n"
    assert "db.user.create" in desk.run(program, "--complete").stdout
    assert ".create" in desk.run(program, "--list", "db.user").stdout
    assert json.loads(desk.run(program, "--list", "--list-format", "json").stdout)["tasks"]
    desk.mount(MOUNTED.replace("mine", "help"))
    assert desk.run(program, "help").stdout == "help ran\n"


@first_line
def test_documented_bashrc_line_enables_tab_completion(desk: Workspace) -> None:
    manual = (CHECKOUT / "docs/reference/completion.md").read_text()
    rc = desk.root / "bashrc"
    rc.write_text("PS1='ready> '\n" + manual.split("```bash\n")[1].split("```")[0])
    with at_a_terminal(desk, "/bin/bash", "--rcfile", str(rc), "-i") as (screen, process):
        read_until(screen, b"ready> ")
        os.write(screen, b"pgha resto\t")
        read_until(screen, b"pgha restore ")
        os.write(screen, b"--in-p\t")
        read_until(screen, b"--in-place ")
        os.write(screen, b"\x15exit\n")
        read_until(screen, b"")
        assert process.wait(LIMIT_S) == 0


def test_bash_completes_commands_and_flags(desk: Workspace) -> None:
    done = desk.run("pgha", "--print-completion-script", "bash")
    assert done.returncode == 0
    script = desk.root / "completion.bash"
    script.write_text(done.stdout)
    ask = (
        f"source {script};"
        "COMP_WORDS=(pgha failo); _complete_pgha pgha failo; echo ${COMPREPLY[@]};"
        "COMP_WORDS=(pgha failover --d); _complete_pgha pgha --d; echo ${COMPREPLY[@]}"
    )
    answer = subprocess.run(
        ["/bin/bash", "-c", ask],
        env=desk.environ,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=True,
    )
    assert answer.stdout.splitlines() == ["failover", "--dry-run"]
    assert answer.stderr == ""
    half_typed = desk.run("pgha", "--complete", "--", "pgha 'failo")
    assert (half_typed.returncode, half_typed.stderr) == (0, "")


# Signals


def wait_for_file(path: Path, process: subprocess.Popen[str]) -> None:
    deadline = time.monotonic() + LIMIT_S
    while not path.exists():
        assert process.poll() is None, process.communicate()
        assert time.monotonic() < deadline
        time.sleep(0.01)


PROGRAMS, SIGNALS = ("inv", "pgha", "fab"), (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@pytest.mark.parametrize(
    ("program", "number"),
    [*(itertools.product(PROGRAMS, SIGNALS) if SOAK else zip(PROGRAMS, SIGNALS, strict=True))],
)
def test_signal_ends_a_command_with_a_one_line_message(
    desk: Workspace, program: str, number: int
) -> None:
    started = desk.hanging_docker()
    process = desk.start(program, "stop")
    wait_for_file(started, process)
    process.send_signal(number)
    out, err = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 1
    assert err.startswith("Cluster traps-")
    assert (out, err.splitlines()[1:]) == ("", ["Interrupted. Nothing was changed."])


@first_line
def test_json_flag_prints_an_interruption_as_a_json_document(desk: Workspace) -> None:
    started = desk.hanging_docker()
    process = desk.start("inv", "stop", "--json")
    wait_for_file(started, process)
    process.send_signal(signal.SIGTERM)
    out, err = process.communicate(timeout=LIMIT_S)
    assert json.loads(out)["error"] == "Interrupted. Nothing was changed."
    assert err == ""


@first_line
def test_no_lock_is_left_behind_by_an_interrupted_command(desk: Workspace) -> None:
    started = desk.hanging_docker()
    process = desk.start("inv", "stop")
    wait_for_file(started, process)
    process.kill()
    process.communicate(timeout=LIMIT_S)
    (desk.bin / "docker").unlink()
    assert desk.run("inv", "stop").returncode != 6


def test_second_concurrent_command_exits_immediately_as_locked(desk: Workspace) -> None:
    started = desk.hanging_docker()
    first = desk.start("inv", "stop")
    wait_for_file(started, first)
    first.send_signal(signal.SIGSTOP)
    second = desk.run("inv", "stop", "--json")
    first.kill()
    first.communicate(timeout=LIMIT_S)
    assert (second.returncode, json.loads(second.stdout)["exit_code"]) == (6, 6)


def test_second_signal_exits_without_waiting_for_cleanup(desk: Workspace) -> None:
    (desk.root / "tasks.py").write_text(
        "import pgha.cluster, pathlib, threading\n"
        "from pgha.tasks import namespace\n"
        "def close(self):\n"
        "    pathlib.Path('closing').touch()\n"
        "    threading.Event().wait(300)\n"
        "pgha.cluster.Cluster.close = close\n"
    )
    process = desk.start("inv", "status", "--watch")
    assert process.stdout is not None
    process.stdout.readline()
    process.send_signal(signal.SIGTERM)
    wait_for_file(desk.root / "closing", process)
    process.send_signal(signal.SIGTERM)
    process.communicate(timeout=LIMIT_S)
    assert process.returncode == 1


def test_a_signal_that_nohup_ignores_stays_ignored(desk: Workspace) -> None:
    process = subprocess.Popen(
        ["/usr/bin/nohup", *desk.argv(("inv", "status", "--watch"))],
        cwd=desk.root,
        env=desk.environ,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    )
    assert process.stdout is not None
    for _ in range(2):
        while "localhost: unreachable" not in process.stdout.readline():
            assert process.poll() is None
        process.send_signal(signal.SIGHUP)
    process.terminate()
    process.communicate(timeout=LIMIT_S)
    assert process.returncode == 5


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_watch_without_a_terminal_prints_again_and_ends_with_the_last_exit_code(
    desk: Workspace, number: int
) -> None:
    process = desk.start("inv", "status", "--watch")
    assert process.stdout is not None
    seen = ""
    while seen.count("localhost: unreachable") < 2:
        line = process.stdout.readline()
        assert line, process.communicate()
        seen += line
    process.send_signal(number)
    _, err = process.communicate(timeout=LIMIT_S)
    assert (process.returncode, err) == (5, "")


# Interactive terminals


def at_a_terminal(
    desk: Workspace, *words: str
) -> contextlib.AbstractContextManager[tuple[int, subprocess.Popen[bytes]]]:
    return terminal.at_a_terminal(desk.argv(words), desk.root, desk.environ)


@first_line
def test_password_prompt_asks_twice_and_does_not_echo(desk: Workspace) -> None:
    with at_a_terminal(desk, "inv", "user.create", "bob") as (screen, process):
        read_until(screen, b"Password: ")
        os.write(screen, b"hunter2\n")
        read_until(screen, b"Repeat the password: ")
        os.write(screen, b"hunter3\n")
        rest = read_until(screen, b"")
        assert process.wait(LIMIT_S) == 2
        assert b"The passwords do not match" in rest
        assert b"hunter" not in rest


def test_ctrl_c_at_the_password_prompt_changes_nothing(desk: Workspace) -> None:
    with at_a_terminal(desk, "pgha", "user.password", "bob") as (screen, process):
        read_until(screen, b"Password: ")
        os.write(screen, b"\x03")
        rest = read_until(screen, b"")
        assert process.wait(LIMIT_S) == 1
        assert b"Interrupted. Nothing was changed." in rest
        assert b"Traceback" not in rest


def test_watch_on_a_terminal_refreshes_in_place_and_restores_the_cursor(desk: Workspace) -> None:
    with at_a_terminal(desk, "inv", "status", "--watch") as (screen, process):
        read_until(screen, b"Ctrl-C to quit")
        read_until(screen, b"Ctrl-C to quit")
        os.write(screen, b"\x03")
        rest = read_until(screen, b"")
        assert process.wait(LIMIT_S) == 5
        assert b"\x1b[?25h" in rest
        assert b"Traceback" not in rest
        assert b"Interrupted" not in rest


def test_closing_the_terminal_ends_watch_without_an_internal_error(desk: Workspace) -> None:
    words = desk.argv(("inv", "status", "--watch"))
    ours, process = terminal.start_on_terminal(words, desk.root, desk.environ)
    read_until(ours, b"Ctrl-C to quit")
    os.close(ours)
    assert process.wait(LIMIT_S) in (1, 5)
    assert list(desk.root.parent.glob("pgha-error-*")) == []
