"""The commands' text and JSON output, rendered from states and plans without a cluster."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Mapping
from dataclasses import replace

import pytest
from rich.table import Table

from pgha.checks.findings import Checkup
from pgha.commands.base import Command, Secret
from pgha.commands.pgpool import Backend
from pgha.messages.errors import Failed, Locked, PghaError, Refused
from pgha.messages.problem import Level, Problem
from pgha.messages.shown import format_seconds, format_size
from pgha.operations.change import Change, Cost
from pgha.operations.conditions import always_true
from pgha.operations.effects import Effect
from pgha.operations.execute import Outcome, StepDone
from pgha.operations.plan import Plan, Run, Step, Verb, stages, verb
from pgha.protocol import verbs
from pgha.protocol.report import Assignment, Door, Follower, Postgres, Report, Role, Wal
from pgha.settings.load import parse
from pgha.settings.topology import LOCAL_HOST, Kind, topology
from pgha.status.document import Status, status_of
from pgha.status.state import ClusterState, ContainerStatus, NodeState
from pgha.status.verdict import Verdict
from pgha.status.view import node_cells, status_lines
from pgha.tasks.console import Printer, outcome_document, plan_document, plan_lines
from pgha.tasks.invocation import Invocation
from pgha.tasks.progress import Progress
from pgha.tasks.terminal import rich_console

TOPOLOGY = topology(parse("WITNESS_NODE=node-2\nREAD_BALANCE=on", source="test.env", environ={}))
LSN = 0x3_000148


class Terminal(io.StringIO):
    """An in-memory stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


def pgpool_report(*up: str, running: bool = True) -> Door:
    names = ("node-0", "node-1")
    roles = {"node-0": "primary", "node-1": "standby"}
    backends = tuple(Backend(n, "up" if n in up else "down", roles[n]) for n in names)
    return Door(running, backends)


def node(name: str, report: Report | None = None, **changed: object) -> NodeState:
    kind = TOPOLOGY.node(name).kind
    made = NodeState(name, kind, LOCAL_HOST, ContainerStatus.RUNNING, report)
    return replace(made, **changed)  # type: ignore[arg-type]


def primary(name: str, *followers: Follower, host: str = LOCAL_HOST) -> NodeState:
    postgres = Postgres(True, True, False, 3, LSN, followers=followers, opened=True)
    report = Report(
        name,
        Assignment(3, Role.PRIMARY),
        True,
        postgres=postgres,
        door=pgpool_report("node-0", "node-1"),
    )
    return node(name, report, host=host)


def standby(name: str, host: str = LOCAL_HOST) -> NodeState:
    postgres = Postgres(True, True, True, 3, LSN - 512)
    report = Report(
        name,
        Assignment(3, Role.STANDBY),
        True,
        postgres=postgres,
        door=pgpool_report("node-0", "node-1"),
    )
    return node(name, report, host=host)


def witness(name: str, host: str = LOCAL_HOST) -> NodeState:
    report = Report(
        name,
        Assignment(3, Role.WITNESS),
        True,
        wal=Wal(True, 3, LSN),
        door=pgpool_report("node-0", "node-1"),
    )
    return node(name, report, host=host)


def follower(name: str, lag_bytes: int = 0, state: str = "streaming") -> Follower:
    return Follower(name, state, "quorum", LSN - lag_bytes, lag_bytes)


def cluster(*nodes: NodeState) -> ClusterState:
    return ClusterState(TOPOLOGY, nodes)


HEALTHY = cluster(
    primary("node-0", follower("node-1", 512), follower("node-2")),
    standby("node-1"),
    witness("node-2"),
)
STOPPED = cluster(
    primary("node-0", follower("node-2")),
    node("node-1", container=ContainerStatus.STOPPED),
    node("node-2", container=ContainerStatus.UNKNOWN, error="connection timed out"),
)


def plan(loses: str = "") -> Plan:
    secret = {"password": Secret("hunter2")}
    fence = Step(
        "Fence node-0", "node-0", always_true(), verb(verbs.Fence(reason="a b")), always_true()
    )
    create = Step(
        "Create bob",
        "node-1",
        always_true(),
        Verb("sql_user_create", secrets=secret),
        always_true(),
    )
    run = Step(
        "Start node-2",
        "node-2",
        always_true(),
        Run((Command(("docker", "start", "x")),)),
        always_true(),
    )
    return Plan("Move the primary", stages(fence, (create, run)), loses, ("Then `inv status`.",))


def caller(**flags: object) -> Invocation:
    return Invocation("failover", flags, "inv", "failover")


def status_text(status: Status, columns: int, env: str | None = None) -> str:
    lines = status_lines(status, caller(env=env).typed, columns=columns, wraps=False)
    return "".join("".join(text for text, _ in line) + "\n" for line in lines)


def printer_with_streams(**flags: object) -> tuple[Printer, io.StringIO, io.StringIO]:
    out, err = io.StringIO(), io.StringIO()
    return Printer(caller(**flags), out=out, err=err), out, err


# status


def test_the_table_of_a_healthy_cluster_fits_80_columns() -> None:
    text = status_text(status_of(HEALTHY), 80)
    assert max(len(line.rstrip()) for line in text.splitlines()) <= 80
    assert "timeline" in text
    assert "Pgpool-II" in text
    assert text.endswith("localhost: healthy\n  Writes continue if any one node is lost.\n")


def test_status_table_shows_host_names_and_shortens_headers_if_narrow() -> None:
    hosts = ("db-frankfurt-1", "db-amsterdam-1", "db-paris-1")
    nodes = (
        primary("node-0", follower("node-1"), host=hosts[0]),
        standby("node-1", host=hosts[1]),
        witness("node-2", host=hosts[2]),
    )
    wide, narrow = (status_text(status_of(cluster(*nodes)), columns) for columns in (120, 80))
    for host in hosts:
        assert host in wide
    assert "timeline" in wide
    assert " TL " in narrow
    assert max(len(line.rstrip()) for line in narrow.splitlines()) <= 80


def test_narrow_status_table_omits_hosts_that_are_named_like_their_nodes() -> None:
    nodes = (
        primary("node-0", follower("node-1", 3 << 20), host="node-0"),
        standby("node-1", host="node-1"),
        witness("node-2", host="node-2"),
    )
    assert "host" in status_text(status_of(cluster(*nodes)), 120).splitlines()[0]
    assert "host" not in status_text(status_of(cluster(*nodes)), 80).splitlines()[0]


@pytest.mark.parametrize("columns", [30, 40, 48, 60, 72])
def test_narrow_status_table_drops_columns_but_keeps_node_and_role(
    columns: int,
) -> None:
    table = status_text(status_of(HEALTHY), columns).splitlines()[:4]
    assert max(len(line.rstrip()) for line in table) <= columns
    assert [line.split()[:2] for line in table[1:]] == [
        ["node-0", "primary"],
        ["node-1", "standby"],
        ["node-2", "witness"],
    ]


def test_overlong_host_name_is_omitted_rather_than_split() -> None:
    host = "a-very-long-name.of-a-host.in-frankfurt.example.com"
    state = cluster(primary("node-0", host=host), standby("node-1"), witness("node-2"))
    table = status_text(status_of(state), 80).split("\n\n")[0].splitlines()
    assert max(map(len, table)) <= 80
    assert (len(table), "host" in table[0]) == (4, False)
    assert host in status_text(status_of(state), 160)


def test_status_on_a_terminal_colors_roles_and_wraps_messages_but_not_commands(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.delenv("NO_COLOR", raising=False)
    remedy = "docker start a-container-with-a-name-longer-than-a-line"
    problem = Problem("some", "node-1", "\x1b[2J" + "word " * 12, remedy)
    out = Terminal()
    Printer(caller(), out=out).status(Status(HEALTHY, Verdict.DEGRADED, (problem,)))
    assert "\x1b[1;32mprimary\x1b[0m" in out.getvalue()
    assert out.getvalue().splitlines()[-3:] == [
        "  ␛[2Jword word word word word word word",
        "  word word word word word  [some]",
        f"\x1b[1m    → {remedy}\x1b[0m",
    ]


def test_status_cells_show_known_values_and_a_question_mark_for_unknown_ones() -> None:
    assert node_cells(HEALTHY, HEALTHY.node("node-1")) == {
        "node": "node-1",
        "host": "localhost",
        "role": "standby",
        "container": "running",
        "timeline": "3",
        "LSN": "0/2FFFF48",
        "lag": "512 B",
        "replication": "quorum",
        "Pgpool-II": "→ node-0 +1",
    }
    unknown = node_cells(STOPPED, STOPPED.node("node-2"))
    assert (unknown["timeline"], unknown["LSN"], unknown["Pgpool-II"]) == ("?", "?", "?")


def test_standby_that_is_catching_up_shows_catchup_instead_of_its_sync_state() -> None:
    state = cluster(
        primary("node-0", follower("node-1", 1 << 20, "catchup")),
        standby("node-1"),
        witness("node-2"),
    )
    cells = node_cells(state, state.node("node-1"))
    assert (cells["replication"], cells["lag"]) == ("catchup", "1.0 MB")
    assert node_cells(state, state.node("node-2"))["replication"] == "none"


def test_remedy_of_a_problem_includes_the_operators_env_flag() -> None:
    text = status_text(status_of(STOPPED), 80, env="my prod")
    assert "node-1's container is stopped." in text
    assert "    → inv recovery --node node-1 -e 'my prod'" in text.splitlines()


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("a\x1b[2J\x1b]0;x\x07", "a␛[2J␛]0;x␇"),
        ("back\b\r\x7f", "back␈␍␡"),
        ("\x9b31m \u202eevil", "\ufffd31m \ufffdevil"),
    ],
)
def test_control_characters_in_untrusted_text_are_printed_as_symbols(text: str, shown: str) -> None:
    """Such text can be the name of a role, a host or a file."""
    printer, out, err = printer_with_streams()
    printer.say(text)
    table = Table(text)
    table.add_row(text)
    rich_console(out).print(table)
    printer.error(Refused(text, details=(text,)))
    said = out.getvalue() + err.getvalue()
    assert shown in said
    assert not set(text) & set("\x1b\x07\b\r\x7f\x9b\u202e") & set(said)


def test_control_characters_in_a_json_error_are_escaped_and_round_trip() -> None:
    message = "a\x1b[2J\x9b31m\u202eevil ü is at work."
    out = io.StringIO()
    Printer(Invocation("stop", {"json": True}), out=out, err=io.StringIO()).error(Locked(message))
    assert not set("\x1b\x9b\u202e") & set(out.getvalue())
    assert json.loads(out.getvalue())["error"] == message


def test_a_long_remedy_is_never_broken_into_two_lines() -> None:
    text = status_text(
        status_of(STOPPED), 40, env="a/very/long/path/to/an/environment/of/production.env"
    )
    assert any(
        line.endswith("node-1 -e a/very/long/path/to/an/environment/of/production.env")
        for line in text.splitlines()
    )


def test_status_json_is_one_document_whose_remedies_include_the_env_flag() -> None:
    printer, out, err = printer_with_streams(json=True, env="prod")
    printer.status(status_of(STOPPED))
    document = json.loads(out.getvalue())
    assert "inv recovery --node node-1 -e prod" in {p["remedy"] for p in document["problems"]}
    assert err.getvalue() == ""


def test_command_inside_a_problem_message_gets_the_env_flag() -> None:
    message = "`inv init` has not come to its end."
    problem = Problem("init-unfinished", "node-1", message, "")
    status = Status(HEALTHY, Verdict.DEGRADED, (problem,))
    typed = "`inv init -e prod` has not come to its end."
    assert f"  {typed} [init-unfinished]" in status_text(status, 80, env="prod").splitlines()
    printer, out, _ = printer_with_streams(json=True, env="prod")
    printer.status(status)
    assert [p["message"] for p in json.loads(out.getvalue())["problems"]] == [typed]


@pytest.mark.parametrize(
    ("size_bytes", "text"),
    [(0, "0 B"), (1023, "1023 B"), (16 << 20, "16.0 MB"), (5 << 40, "5120.0 GB")],
)
def test_sizes_are_formatted_in_a_readable_unit(size_bytes: int, text: str) -> None:
    assert format_size(size_bytes) == text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0.123, "0.12 s"), (12.34, "12.3 s"), (75, "75.0 s"), (605, "10 min 05 s")],
)
def test_durations_are_formatted_in_seconds_or_minutes(seconds: float, text: str) -> None:
    assert format_seconds(seconds) == text


# Plans


def test_a_dry_run_shows_the_titles_and_names_the_flag_for_the_commands() -> None:
    assert list(plan_lines(plan(), HEALTHY, caller())) == [
        "Move the primary",
        "  1. Fence node-0",
        "  2. in parallel:",
        "     - Create bob",
        "     - Start node-2",
        "Then `inv status`.",
        "To see the command lines of these steps, add --show-commands.",
        "Nothing was changed.",
    ]


def test_a_dry_run_on_a_terminal_wraps_sentences_but_not_commands(monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "24")
    out, made = Terminal(), plan("Some of the latest writes may be lost")
    Printer(caller(show_commands=True), out=out).plan(Outcome(made, (), HEALTHY, 0.0))
    assert "Some of the latest\nwrites may be lost.\n" in out.getvalue()
    assert "node-0$ pgha-node fence 'reason=a b'\n" in out.getvalue()


@pytest.mark.parametrize("as_json", [False, True])
def test_every_kind_of_message_names_the_operators_program_and_env(as_json, monkeypatch) -> None:
    text = "Run inv restart."
    change = Change("TLS", "on", "off", Cost.RELOAD, (), warning=text)
    effects = (Effect("some", f"First: {text}", (), False),)
    made = replace(plan(text), title=text, notes=(text,), changes=(change,), effects=effects)
    out = Terminal()
    monkeypatch.setenv("TERM", "dumb")
    monkeypatch.setattr("sys.stdin", Terminal("y\n"))
    typed = Invocation("apply", {"env": "prod", "json": as_json}, "pgha")
    printer = Printer(typed, out=out, err=out)
    progress = printer.progress()
    for show in (progress.planned, progress.announce, printer.accept, printer.confirm):
        show(made)
    for say in (progress.said, printer.say, printer.say_if_terminal):
        say(text)
    for show in (printer.plan, printer.outcome):
        show(Outcome(made, (), HEALTHY, 0.0))
    printer.error(Failed(text, next=text, details=(text,)))
    assert set(re.findall(r"Run (.*?)\.", out.getvalue())) == {"pgha restart -e prod"}


def test_a_command_in_the_operators_form_is_not_rewritten_again() -> None:
    printer, _, err = printer_with_streams(env="prod")
    printer.suggest(f"{printer.caller.command('psql', 'shop')} < undo.sql")
    assert err.getvalue() == "→ inv psql shop -e prod < undo.sql\n"


@pytest.mark.parametrize("stream", [io.StringIO, Terminal])
def test_doctor_neither_pads_nor_cuts_a_remedy(stream, monkeypatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("NO_COLOR", "1")
    remedy = "docker start a-container-with-a-name-longer-than-a-line"
    findings = (
        Problem("disk", "node-0", "Fine.", "", level=Level.FINE),
        Problem("disk", "node-1", "The disk is full.", remedy, level=Level.WRONG),
    )
    out = stream()
    Printer(caller(), out=out).checkup(Checkup("shop", findings))
    lines = re.sub("\x1b.*?m", "", out.getvalue()).splitlines()
    assert lines[-1] == f"    → {remedy}"
    assert out.isatty() or lines == [line.rstrip() for line in lines]


def test_show_commands_adds_each_steps_commands_and_no_secret() -> None:
    assert list(plan_lines(plan(), HEALTHY, caller(env="prod", show_commands=True))) == [
        "Move the primary",
        "  1. Fence node-0",
        "       node-0$ pgha-node fence 'reason=a b'",
        "  2. in parallel:",
        "     - Create bob",
        "         node-1$ pgha-node sql_user_create < ***",
        "     - Start node-2",
        "         localhost$ docker start x",
        "Then `inv status -e prod`.",
        "Nothing was changed.",
    ]


def test_a_dry_run_with_nothing_to_do_says_why() -> None:
    lines = list(plan_lines(Plan("node-1 is the primary already."), HEALTHY, caller()))
    assert lines == ["node-1 is the primary already.", "Nothing was changed."]


def test_dry_run_prints_the_data_loss_warning() -> None:
    assert "Writes may be lost." in list(plan_lines(plan("Writes may be lost"), HEALTHY, caller()))


def test_the_json_of_a_dry_run_has_the_commands_and_no_secret() -> None:
    document = plan_document(plan(), HEALTHY, caller())
    text = json.dumps(document)
    assert document["dry_run"] is True
    assert "hunter2" not in text
    assert "sql_user_create < ***" in text
    assert [s["stage"] for s in steps_of(document)] == [1, 2, 2]


def steps_of(document: Mapping[str, object]) -> list[dict[str, object]]:
    steps = document["steps"]
    assert isinstance(steps, list)
    return steps


def outcome(seconds: float = 0.5) -> Outcome:
    made = plan()
    return Outcome(made, tuple(StepDone(s, 0.25) for s in made.steps), HEALTHY, seconds)


def test_the_json_of_an_outcome_has_each_step_with_its_seconds() -> None:
    document = outcome_document(outcome(), caller())
    assert document["ok"] is True
    assert steps_of(document)[0] == {"title": "Fence node-0", "node": "node-0", "seconds": 0.25}
    assert document["seconds"] == 0.5


def test_command_with_nothing_to_do_prints_the_plan_title() -> None:
    printer, out, err = printer_with_streams()
    printer.outcome(Outcome(Plan("The cluster is stopped already"), (), HEALTHY, 0.0))
    assert (out.getvalue(), err.getvalue()) == ("", "The cluster is stopped already.\n")


# Progress


def test_without_a_terminal_progress_is_plain_lines() -> None:
    stream = io.StringIO()
    progress, made = Progress(stream), plan()
    progress.planned(made)
    for step in made.steps:
        progress.started(step)
        progress.said("Step 3/7 : RUN apt-get\n")
        progress.finished(StepDone(step, 0.25))
    progress.close()
    text = stream.getvalue()
    assert "\x1b" not in text
    assert text.splitlines()[:3] == [
        "Move the primary",
        "    Step 3/7 : RUN apt-get",
        "  ✓ Fence node-0    0.25 s",
    ]


def test_transfer_progress_prints_nothing_without_a_terminal() -> None:
    stream = io.StringIO()
    progress = Progress(stream)
    progress.moved("node-1", 1 << 20, None)
    progress.close()
    assert stream.getvalue() == ""


def test_each_host_has_a_progress_bar_until_its_transfer_is_complete(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TERM", "xterm")
    progress = Progress(Terminal())
    progress.moved("node-1", 1 << 20, 4 << 20)
    progress.moved("node-2", 1 << 20, None)
    progress.moved("node-3", 4 << 20, 4 << 20)
    console = rich_console(io.StringIO())
    with console.capture() as shown:
        console.print(progress.view())
    progress.close()
    lines = [" ".join(re.sub("[━╸╺]", " ", line).split()) for line in shown.get().splitlines()]
    assert lines == ["node-1 1.0 MB of 4.0 MB", "node-2 1.0 MB"]


def test_a_step_that_failed_is_marked_and_remembered_as_running() -> None:
    stream = io.StringIO()
    progress, (fence, create, _) = Progress(stream), tuple(plan().steps)
    progress.started(fence)
    progress.finished(StepDone(fence, 0.1))
    progress.started(create)
    progress.close(failed=True)
    assert (progress.done, progress.running) == (("Fence node-0",), ("Create bob",))
    assert stream.getvalue().splitlines()[-1] == "  ✗ Create bob"


def test_no_color_variable_disables_colored_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("NO_COLOR", "1")
    stream = Terminal()
    Printer(caller(), err=stream).error(Refused("No."))
    assert stream.getvalue() == "No.\n"
    monkeypatch.delenv("NO_COLOR")
    Printer(caller(), err=stream).error(Refused("No."))
    assert "\x1b[31;1mNo." in stream.getvalue()


def test_force_color_is_ignored_without_a_terminal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")
    stream = io.StringIO()
    rich_console(stream).print("x", style="bold red")
    assert stream.getvalue() == "x\n"


def test_debug_shows_each_command_once_with_its_secret_masked() -> None:
    from pgha.hosts.host import Result

    stream = io.StringIO()
    progress = Progress(stream)
    progress.debug = True
    command = Command(("psql", "-c", "x y"), Secret("hunter2"))
    progress.ran("node-0", command, None)
    progress.ran("node-0", command, Result(3, "", "", 0.1))
    assert (
        stream.getvalue()
        == "    node-0$ psql -c 'x y' < ***\n    node-0: psql exited with code 3\n"
    )


# Errors and prompts


def test_error_prints_its_message_details_and_next_command() -> None:
    printer, out, err = printer_with_streams(env="prod")
    printer.error(Failed("It broke.", next="inv status", details=("Already done: a.", "b")))
    assert err.getvalue() == "It broke.\n  Already done: a.\n  b\n→ inv status -e prod\n"
    assert out.getvalue() == ""


def test_json_flag_prints_an_error_as_a_single_document_on_stdout() -> None:
    printer, out, err = printer_with_streams(json=True, env="prod")
    printer.error(Locked("Somebody is at work.", next="inv status", details=("bob",)))
    assert json.loads(out.getvalue()) == {
        "ok": False,
        "error": "Somebody is at work.",
        "next": "inv status -e prod",
        "exit_code": 6,
        "details": ["bob"],
    }
    assert err.getvalue() == ""


def test_interrupt_before_any_step_reports_that_nothing_was_changed() -> None:
    printer, _, err = printer_with_streams(env="prod")
    printer.interrupted()
    assert err.getvalue() == "Interrupted. Nothing was changed.\n"


def test_interrupt_during_a_plan_lists_finished_steps_and_the_command_to_resume() -> None:
    printer, _, err = printer_with_streams(env="prod", to="node-1", force=True)
    progress, (fence, create, _) = printer.progress(), tuple(plan().steps)
    progress.started(fence)
    progress.finished(StepDone(fence, 0.1))
    progress.started(create)
    printer.interrupted()
    assert err.getvalue().splitlines()[1:] == [
        "  ✗ Create bob",
        "Interrupted: run the same command again to finish.",
        "  Already done: Fence node-0.",
        "  Interrupted: Create bob.",
        "→ inv failover --to node-1 -f -e prod",
    ]


def test_command_suggested_after_an_interrupt_has_the_env_flag_once() -> None:
    out, err = io.StringIO(), io.StringIO()
    flags = {"name": "app", "password": "hunter2", "env": "prod"}
    printer = Printer(Invocation("user.create", flags, defaults={}), out=out, err=err)
    printer.progress().started(next(plan().steps))
    printer.interrupted()
    assert err.getvalue().splitlines()[-1] == "→ inv user.create app -e prod"


def test_internal_error_names_the_traceback_file_and_prints_no_traceback() -> None:
    printer, _, err = printer_with_streams()
    printer.internal_error("/tmp/pgha-error-x.txt", KeyError("boom"))
    expected = "Internal error in pgha (KeyError); please report it with /tmp/pgha-error-x.txt.\n"
    assert err.getvalue() == expected


def test_confirmation_without_a_terminal_is_refused_and_suggests_the_yes_flag() -> None:
    printer, _, _ = printer_with_streams(env="prod", force=True)
    with pytest.raises(Refused, match="Confirmation requires a terminal") as refusal:
        printer.confirm(plan("Writes may be lost"))
    assert refusal.value.next == "inv failover -f -e prod --yes"
    assert refusal.value.exit_code == 3


@pytest.mark.parametrize(
    ("answer", "goes_on"),
    [("y\n", True), ("YES\n", True), ("\n", False), ("", False), ("no\n", False)],
)
def test_confirmation_prompt_accepts_only_yes(
    answer: str, goes_on: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    stdin = Terminal(answer)
    monkeypatch.setattr("sys.stdin", stdin)
    printer = Printer(caller(), out=io.StringIO(), err=Terminal())
    if goes_on:
        assert printer.confirm(plan("Writes may be lost"))
    else:
        with pytest.raises(Refused):
            printer.confirm(plan("Writes may be lost"))


def test_yes_hides_no_warning_even_behind_a_spinner(monkeypatch):
    monkeypatch.setattr("pgha.tasks.progress.supports_animation", lambda _: True)
    printer = Printer(caller(), out=io.StringIO(), err=(err := Terminal()))
    printer.progress()
    assert printer.accept(plan("Writes may be lost"))
    assert "Warning: Writes may be lost.\n" in err.getvalue()


# Formatting of suggested commands


@pytest.mark.parametrize(
    ("program", "called_as", "env", "text", "typed"),
    [
        ("inv", "failover", None, "inv recovery --node node-0", "inv recovery --node node-0"),
        (
            "inv",
            "failover",
            "prod",
            "inv recovery --node node-0",
            "inv recovery --node node-0 -e prod",
        ),
        ("inv", "failover", "a b", "inv init -f", "inv init -f -e 'a b'"),
        ("inv", "failover", "prod", "inv status -e other", "inv status -e other"),
        ("pgha", "failover", None, "inv status", "pgha status"),
        ("fab", "db.failover", "prod", "inv user.delete", "fab db.user.delete -e prod"),
        ("inv", "failover", "prod", "ssh node-0 docker ps", "ssh node-0 docker ps"),
        (
            "inv",
            "failover",
            "p",
            "inv stop, then inv start: so.",
            "inv stop -e p, then inv start -e p: so.",
        ),
        (
            "inv",
            "failover",
            "p",
            "until `inv recovery --node n-1`.",
            "until `inv recovery --node n-1 -e p`.",
        ),
        ("inv", "failover", "p", "It needs inv start.", "It needs inv start -e p."),
        ("inv", "failover", "p", "inventory start", "inventory start"),
        ("inv", "failover", "p", "", ""),
    ],
)
def test_suggested_command_uses_the_operators_program_namespace_and_env(
    program: str, called_as: str, env: str | None, text: str, typed: str
) -> None:
    assert Invocation("failover", {"env": env}, program, called_as).typed(text) == typed


def test_repeated_command_line_omits_the_password() -> None:
    flags = {"name": "bob", "password": "hunter2", "env": "prod", "password_file": None}
    again = Invocation("user.create", flags, "inv", "user.create", {"password_file": None}).again()
    assert again == "inv user.create bob -e prod"


def test_repeated_command_line_keeps_its_own_flags_but_drops_yes_and_json() -> None:
    flags = {"remove": True, "dry_run": False, "yes": True, "json": True, "env": "prod"}
    assert Invocation("units", flags, "inv", "units").again() == "inv units --remove -e prod"


def test_sample_cluster_has_a_witness_and_failed_is_a_pgha_error() -> None:
    assert HEALTHY.node("node-2").kind is Kind.WITNESS
    assert isinstance(Failed("x"), PghaError)


def test_the_advice_of_a_dry_run_is_a_dry_run():
    again = Invocation("move.start", {"dry_run": True, "yes": True}).again("--trust-owners")
    assert again == "inv move.start --dry-run --trust-owners"
