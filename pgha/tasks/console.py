"""What people and programs see: errors, plans, outcomes, questions, JSON.

Text for people goes to stderr; what was asked for (a table, a plan, a JSON document) to stdout.
Rich is imported where a table or an animation is drawn: an error must not wait for it.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Protocol, TextIO

from pgha.advice import AGAIN
from pgha.errors import NOTHING_CHANGED, PghaError, Refused
from pgha.plain_text import visible, visible_json, wrapped
from pgha.shown import seconds_shown
from pgha.tasks.terminal import BOLD, GREEN, RED, animated, coloured, columns_of, rich_console

if TYPE_CHECKING:
    from pgha.checks.findings import Checkup
    from pgha.history.history import History
    from pgha.operations.execute import Outcome
    from pgha.operations.plan import Plan, Step
    from pgha.status.certificates import Certificates
    from pgha.status.document import Status
    from pgha.status.listing import Listing
    from pgha.status.state import ClusterState
    from pgha.tasks.progress import Progress


FALLBACK_COLUMNS = 80


class Caller(Protocol):
    """How the operator called us (`pgha.tasks.invocation`)."""

    @property
    def as_json(self) -> bool: ...

    @property
    def task(self) -> str: ...

    def typed(self, text: str) -> str:
        """A command, or a sentence with commands, as this operator types them."""

    def command(self, name: str, *words: str) -> str:
        """One of our commands with these words, as this operator types it."""

    def again(self, *more: str) -> str:
        """The same command once more, with more flags."""


class Printer:
    """Prints for one call of one command."""

    def __init__(
        self, caller: Caller, *, out: TextIO | None = None, err: TextIO | None = None
    ) -> None:
        self.caller = caller
        self.out, self.err = _open(out or sys.stdout), _open(err or sys.stderr)
        self._progress: Progress | None = None
        for stream in (self.out, self.err):
            # A terminal that knows no «✓» shows a «?»: no reason to fail.
            if hasattr(stream, "reconfigure"):
                stream.reconfigure(errors="replace")

    # Answers, on stdout

    def document(self, document: Mapping[str, object]) -> None:
        is_utf_8 = (self.out.encoding or "").lower().replace("-", "") == "utf8"
        text = json.dumps(document, ensure_ascii=not is_utf_8)
        print(visible_json(text), file=self.out, flush=True)

    def text(self, name: str, text: str) -> None:
        """One thing that was asked for. name: its key in the document."""
        if self.caller.as_json:
            self.document({name: text})
        else:
            print(visible(text), file=self.out, flush=True)

    def status(self, status: Status) -> None:
        if self.caller.as_json:
            self.document(self._as_typed(status.as_dict(), "problems"))
            return
        print(self._status_text(status), file=self.out, flush=True)

    def _status_text(self, status: Status) -> str:
        from pgha.status.view import status_lines

        columns, wraps = columns_of(self.out), animated(self.out)
        return "\n".join(
            "".join(self._paint(visible(text), style, self.out) for text, style in line)
            for line in status_lines(status, self.caller.typed, columns=columns, wraps=wraps)
        )

    def checkup(self, checkup: Checkup) -> None:
        if self.caller.as_json:
            self.document(self._as_typed(checkup.as_dict(), "findings"))
            return
        from pgha.checks.view import print_checkup

        print_checkup(checkup, self.caller.typed, rich_console(self.out))

    def history(self, history: History) -> None:
        if self.caller.as_json:
            self.document(history.as_dict())
            return
        from pgha.history.view import print_history

        print_history(history, rich_console(self.out))

    def backups(self, listing: Listing) -> None:
        if self.caller.as_json:
            self.document(listing.as_dict())
            return
        from pgha.status.listing_view import print_listing

        print_listing(listing, rich_console(self.out))

    def certificates(self, found: Certificates) -> None:
        if self.caller.as_json:
            self.document(found.as_dict())
            return
        from pgha.status.certificates import print_certificates

        print_certificates(found, rich_console(self.out))

    @contextlib.contextmanager
    def watching(self) -> Iterator[Callable[[Status], None]]:
        """Shows one status after the other: in place at a terminal, below one another elsewhere."""
        if not animated(self.out):
            yield self.status
            return
        from rich.console import Group
        from rich.live import Live
        from rich.text import Text

        console = rich_console(self.out)
        live = Live(console=console, auto_refresh=False, vertical_overflow="crop")

        def show(status: Status) -> None:
            view = Text.from_ansi(self._status_text(status))
            foot = Text(
                time.strftime("%H:%M:%S, refreshed every second; Ctrl-C to quit"), style="dim"
            )
            live.update(Group(view, Text(), foot), refresh=True)

        live.start()
        try:
            yield show
        finally:
            # Where the terminal is gone (SIGHUP) there is no cursor to give back.
            with contextlib.suppress(OSError):
                live.stop()

    def plan(self, outcome: Outcome) -> None:
        """What a dry run found would be done."""
        plan = outcome.plan
        if self.caller.as_json:
            self.document(plan_document(plan, outcome.state, self.caller))
            return
        if plan.changes:
            from pgha.tasks.changes import print_changes

            print_changes(plan.changes, rich_console(self.out))
        for line in plan_lines(plan, outcome.state, self.caller):
            style = BOLD if line == plan.title else ""
            print(self._paint(visible(line), style, self.out), file=self.out)

    # News, on stderr

    def aside(self, line: str) -> None:
        """Why nothing is seen yet; nobody but a person at a terminal wants to know."""
        if self.err.isatty():
            print(visible(line), file=self.err, flush=True)

    def outcome(self, outcome: Outcome) -> None:
        """What a changing command came to; its steps were shown by `progress`."""
        self.quieten()
        if self.caller.as_json:
            self.document(outcome_document(outcome, self.caller))
            return
        if not outcome.done:
            self.say(sentence(outcome.plan.title))
        else:
            self.say(f"Done in {seconds_shown(outcome.seconds)}.", GREEN)
        for note in outcome.plan.notes:
            self.say(self.caller.typed(note))

    def error(self, error: PghaError) -> None:
        """One sentence, its details as lines, and the command that helps."""
        self.quieten(failed=True)
        next, details = self.caller.typed(error.next), tuple(map(self.caller.typed, error.details))
        if error.again is not None or error.next == AGAIN:
            next = self.caller.again(*error.again or ())
        if self.caller.as_json:
            failure = {"ok": False, "error": self.caller.typed(error.summary), "next": next}
            self.document({**failure, "exit_code": error.exit_code, "details": list(details)})
            return
        self.say(self.caller.typed(error.summary), RED)
        for detail in details:
            for line in detail.splitlines() or ("",):
                self.say(f"  {line}")
        if next:
            self.say(f"→ {next}", BOLD)

    def interrupted(self) -> None:
        """Ctrl-C or a signal: what was done, and that the same command finishes the work."""
        done = self._progress.done if self._progress else ()
        running = self._progress.running if self._progress else ()
        error = PghaError("Interrupted.", unchanged=self.caller.task != "status")
        if done or running:
            error = PghaError(
                "Interrupted: run the same command again to finish.",
                next=self.caller.again(),
                details=tuple(f"Interrupted: {title}." for title in running),
            )
            error.add_done(done, first=True)
        self.error(error)

    def unexpected(self, kept_in: str, error: Exception) -> None:
        """An error that should not be: a defect of ours, whose traceback is in a file."""
        where = f"; please report it with {kept_in}" if kept_in else "; please report it"
        self.error(PghaError(f"Internal error in pgha ({type(error).__name__}){where}."))
        if os.environ.get("DEBUG") == "1":
            import traceback

            print(visible("".join(traceback.format_exception(error))), file=self.err)

    def progress(self, *, asks: bool = False) -> Progress:
        """The listener that shows each step; with --json it keeps what was done, and is silent.

        asks: at a terminal, it asks before a plan's effects lose data.
        """
        from pgha.tasks.progress import Progress

        stream = None if self.caller.as_json else self.err
        self._progress = Progress(stream, self.confirm if asks and self._is_interactive else None)
        return self._progress

    @property
    def _is_interactive(self) -> bool:
        return bool(sys.stdin and sys.stdin.isatty() and self.err.isatty())

    def confirm(self, plan: Plan) -> bool:
        """Ask before something may be lost. Raises Refused on a no, or where nobody is there."""
        self.quieten()
        yes = self.caller.again("--yes")
        if not self._is_interactive:
            raise Refused(
                "Confirmation requires a terminal or --yes. The prompt "
                f'would have been: "{sentence(plan.loses)}"',
                next=yes,
                unchanged=True,
            )
        self.say(f"{plan.title}.")
        self.say(sentence(plan.loses), RED)
        question = f"To continue, type {plan.to_type}: " if plan.to_type else "Continue? [y/N] "
        print(question, end="", file=self.err, flush=True)
        answer = sys.stdin.readline().strip()
        if plan.to_type and answer != plan.to_type:
            # No advice of --yes here: a slip must not lead past the question.
            raise Refused(f"You did not type {plan.to_type}.", next=AGAIN, unchanged=True)
        if not plan.to_type and answer.lower() not in ("y", "yes"):
            raise Refused("You did not answer yes.", next=yes, unchanged=True)
        if self._progress is not None:
            self._progress.reopen()
        return True

    def say(self, line: str, style: str = "") -> None:
        """A line for people. A sentence is wrapped where the terminal ends, a command never."""
        line = visible(line)
        if self.err.isatty() and not line.startswith("→"):
            indent = "  " if line.startswith("  ") else ""
            columns = max(shutil.get_terminal_size((FALLBACK_COLUMNS, 24)).columns, 20)
            line = "\n".join(wrapped(line, columns, indent))
        # Where the terminal is gone (SIGHUP) there is nobody to tell.
        with contextlib.suppress(OSError):
            print(self._paint(line, style, self.err), file=self.err, flush=True)

    def quieten(self, *, failed: bool = False) -> None:
        """End the animation; with `failed` the steps that were running are marked."""
        if self._progress is not None:
            self._progress.close(failed=failed)

    def flush(self) -> None:
        self.quieten()
        self.out.flush()

    def _paint(self, line: str, style: str, stream: TextIO) -> str:
        return f"\x1b[{style}m{line}\x1b[0m" if style and coloured(stream) else line

    def _as_typed(self, document: Mapping[str, object], rows: str) -> dict[str, object]:
        """The document with the commands in the texts of its `rows` as this operator types them."""
        found = document[rows]
        assert isinstance(found, list | tuple)

        def typed(value: object) -> object:
            return self.caller.typed(value) if isinstance(value, str) else value

        texts = [{**r, **{k: typed(r[k]) for k in ("message", "remedy")}} for r in found]
        return {**document, rows: texts}


def sentence(words: str) -> str:
    """A title as a sentence: with one full stop."""
    return words if words.endswith((".", "!", "?")) else f"{words}."


def plan_lines(plan: Plan, state: ClusterState, caller: Caller) -> Iterator[str]:
    """A Plan for people: title, numbered stages with their steps and commands, notes."""
    if not plan.stages:
        yield sentence(plan.title)
        yield from map(caller.typed, plan.notes)
        yield NOTHING_CHANGED
        return
    yield plan.title
    for number, stage in enumerate(plan.stages, 1):
        if len(stage) == 1:
            yield f"{number:3}. {stage[0].title}"
            yield from _command_lines(stage[0], state, "       ")
            continue
        yield f"{number:3}. in parallel:"
        for step in stage:
            yield f"     - {step.title}"
            yield from _command_lines(step, state, "         ")
    if plan.loses:
        yield sentence(plan.loses)
    stated = " ".join((plan.loses, *plan.notes))
    yield from (effect.message for effect in plan.effects if effect.message not in stated)
    yield from map(caller.typed, plan.notes)
    yield NOTHING_CHANGED


def _command_lines(step: Step, state: ClusterState, indent: str) -> Iterator[str]:
    """`node-0$ pgha-node …` in a container, `host$ docker …` on its host, secrets masked."""
    from pgha.operations.plan import Verb

    in_container = isinstance(step.action, Verb)
    hosts = {node.name: node.host for node in state.nodes}
    for node, command in step.placed(state):
        where = node if in_container else hosts.get(node, node)
        yield f"{indent}{where}$ {command.shown}"


def plan_document(plan: Plan, state: ClusterState, caller: Caller) -> dict[str, object]:
    return {
        "ok": True,
        "dry_run": True,
        "cluster": state.topology.cluster,
        "title": plan.title,
        "loses": plan.loses,
        "notes": [caller.typed(note) for note in plan.notes],
        "steps": [
            {
                "title": step.title,
                "node": step.node,
                "stage": number,
                "commands": [command.shown for command in step.commands(state)],
                "seconds": None,
            }
            for number, stage in enumerate(plan.stages, 1)
            for step in stage
        ],
        "seconds": None,
        "effects": [effect.as_dict() for effect in plan.effects],
        **_changes(plan),
    }


def outcome_document(outcome: Outcome, caller: Caller) -> dict[str, object]:
    return {
        "ok": True,
        "cluster": outcome.state.topology.cluster,
        "title": outcome.plan.title,
        "notes": [caller.typed(note) for note in outcome.plan.notes],
        "steps": [
            {"title": d.step.title, "node": d.step.node, "seconds": round(d.seconds, 3)}
            for d in outcome.done
        ],
        "seconds": round(outcome.seconds, 3),
        "effects": [effect.as_dict() for effect in outcome.plan.effects],
        **_changes(outcome.plan),
    }


def _changes(plan: Plan) -> dict[str, object]:
    """What `apply` found to differ; other commands have no such key."""
    if plan.changes is None:
        return {}
    return {"changes": [change.as_dict() for change in plan.changes]}


def _open(stream: TextIO | None) -> TextIO:
    """A stream that was closed before we started (`>&-`) takes everything and shows nothing."""
    return stream or open(os.devnull, "w", encoding="utf-8")
