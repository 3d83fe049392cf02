"""Prints the commands' output: errors, plans, outcomes, prompts and JSON.

Messages for people go to stderr. The requested result (a table, a plan, a JSON document) goes to
stdout. Rich is imported only to draw a table or an animation, so that errors print quickly.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol, TextIO

from pgha.messages.advice import AGAIN, Advice
from pgha.messages.causes import CORRECT_AND_REPEAT
from pgha.messages.errors import NOTHING_CHANGED, PghaError, Refused
from pgha.messages.plain_text import visible, visible_json
from pgha.messages.shown import format_seconds
from pgha.tasks.terminal import (
    BOLD,
    GREEN,
    RED,
    columns_of,
    fitted,
    rich_console,
    supports_animation,
    supports_color,
)

if TYPE_CHECKING:
    from pgha.checks.findings import Checkup
    from pgha.history.history import History
    from pgha.messages.problem import Problem
    from pgha.operations.execute import Outcome
    from pgha.operations.plan import Plan, Step
    from pgha.status.certificates import Certificates
    from pgha.status.document import Status
    from pgha.status.listing import Listing
    from pgha.status.state import ClusterState
    from pgha.tasks.progress import Progress


COMMANDS_HINT = "To see the command lines of these steps, add --show-commands."
# A line of `_command_lines`. It is never wrapped, so that it can be copied.
_COMMAND_LINE = re.compile(r" +\S+\$ ")


class Caller(Protocol):
    """How the operator invoked the command; implemented in `pgha.tasks.invocation`."""

    @property
    def as_json(self) -> bool: ...

    @property
    def shows_commands(self) -> bool: ...

    @property
    def task(self) -> str: ...

    def typed(self, text: str) -> str:
        """Rewrite the pgha commands in a text the way this operator would type them."""

    def command(self, name: str, *words: str) -> str:
        """Return a pgha command with these arguments, the way this operator would type it."""

    def again(self, *more: str) -> str:
        """Return the current command line, with more flags added."""


class Printer:
    """Prints the output of one invocation of a command."""

    def __init__(
        self, caller: Caller, *, out: TextIO | None = None, err: TextIO | None = None
    ) -> None:
        self.caller = caller
        self.out, self.err = (
            _stream_or_devnull(out or sys.stdout),
            _stream_or_devnull(err or sys.stderr),
        )
        self._progress: Progress | None = None
        for stream in (self.out, self.err):
            # If the terminal's encoding has no "✓", print "?" instead of failing.
            if hasattr(stream, "reconfigure"):
                stream.reconfigure(errors="replace")

    # Results, on stdout

    def document(self, document: Mapping[str, object]) -> None:
        is_utf_8 = (self.out.encoding or "").lower().replace("-", "") == "utf8"
        text = json.dumps(document, ensure_ascii=not is_utf_8)
        print(visible_json(text), file=self.out, flush=True)

    def text(self, name: str, text: str) -> None:
        """Print a single result as plain text, or with --json under the key `name`."""
        if self.caller.as_json:
            self.document({name: text})
        else:
            print(visible(text), file=self.out, flush=True)

    def status(self, status: Status) -> None:
        if self.caller.as_json:
            self.document(status.as_dict(self.caller.typed))
            return
        print(self._status_text(status), file=self.out, flush=True)

    def _status_text(self, status: Status) -> str:
        from pgha.status.view import status_lines

        columns, wraps = columns_of(self.out), supports_animation(self.out)
        return "\n".join(
            "".join(self._colorize(visible(text), style, self.out) for text, style in line)
            for line in status_lines(status, self.caller.typed, columns=columns, wraps=wraps)
        )

    def checkup(self, checkup: Checkup) -> None:
        if self.caller.as_json:
            self.document(checkup.as_dict(self.caller.typed))
            return
        from pgha.checks.view import print_checkup

        print_checkup(checkup, self.caller.typed, rich_console(self.out))

    def history(self, history: History) -> None:
        if self.caller.as_json:
            self.document(history.as_dict())
            return
        from pgha.history.view import print_history

        notes = tuple(map(self.caller.typed, history.notes))
        print_history(replace(history, notes=notes), rich_console(self.out))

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
        """Yield a function that shows a status: redrawn in place on a terminal, else appended."""
        if not supports_animation(self.out):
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
            # If the terminal has hung up (SIGHUP), the cursor cannot be restored.
            with contextlib.suppress(OSError):
                live.stop()

    def plan(self, outcome: Outcome) -> None:
        """Print the plan of a dry run."""
        self.stop_progress()
        plan = outcome.plan
        if self.caller.as_json:
            self.document(plan_document(plan, outcome.state, self.caller))
            return
        if plan.changes:
            from pgha.tasks.changes import print_changes

            print_changes(plan.changes, self.caller.typed, rich_console(self.out))
        for line in plan_lines(plan, outcome.state, self.caller):
            style = BOLD if line == plan.title else ""
            shown = visible(line) if _COMMAND_LINE.match(line) else fitted(line, self.out)
            print(self._colorize(shown, style, self.out), file=self.out)

    # Messages, on stderr

    def say_if_terminal(self, line: str) -> None:
        """Explain a delay, but only if stderr is a terminal."""
        if self.err.isatty():
            self.say(line)

    def outcome(self, outcome: Outcome) -> None:
        """Print the result of a command that changes the cluster; `progress` showed its steps."""
        self.stop_progress()
        if self.caller.as_json:
            self.document(outcome_document(outcome, self.caller))
            return
        if not outcome.done:
            self.say(as_sentence(outcome.plan.title))
        else:
            self.say(f"Done in {format_seconds(outcome.seconds)}.", GREEN)
        for note in outcome.plan.notes:
            self.say(note)

    def to_do(self, heading: str, items: Sequence[Problem]) -> None:
        """Print what is left for the operator, each item with its command on a line of its own."""
        if items:
            self.say(heading, BOLD)
        for item in items:
            self.say(item.message)
            for line in self.caller.typed(item.remedy).splitlines():
                self._write(f"→ {line}", BOLD)

    def error(self, error: PghaError) -> None:
        """Print an error: its message, its details, and the command to run next."""
        self.stop_progress(failed=True)
        next, details = self.caller.typed(error.next), tuple(map(self.caller.typed, error.details))
        if error.again is not None or error.next.is_one_of(AGAIN):
            next = self.caller.again(*error.again or ())
        elif error.next.is_one_of(CORRECT_AND_REPEAT):
            next = error.next.render(Advice.shown, again=self.caller.again())
        if self.caller.as_json:
            failure = {"ok": False, "error": self.caller.typed(error.summary), "next": next}
            self.document({**failure, "exit_code": error.exit_code, "details": list(details)})
            return
        self.say(error.summary, RED)
        for detail in details:
            for line in detail.splitlines() or ("",):
                self._write(f"  {line}")
        if next:
            self._write(f"→ {next}", BOLD)

    def interrupted(self) -> None:
        """Report an interruption: the finished steps, and the command that completes the work."""
        done = self._progress.done if self._progress else ()
        running = self._progress.running if self._progress else ()
        # `status` never changes anything, and pgha cannot know what the other two have changed.
        unchanged = self.caller.task not in ("status", "psql", "shell")
        error = PghaError("Interrupted.", unchanged=unchanged)
        if done or running:
            error = PghaError(
                "Interrupted: run the same command again to finish.",
                next=self.caller.again(),
                details=tuple(f"Interrupted: {title}." for title in running),
            )
            error.add_done(done, first=True)
        self.error(error)

    def internal_error(self, traceback_file: str, error: Exception) -> None:
        """Report a bug in pgha.

        traceback_file: the file that has the traceback; "" if none was written.
        """
        where = (
            f"; please report it with {traceback_file}" if traceback_file else "; please report it"
        )
        self.error(PghaError(f"Internal error in pgha ({type(error).__name__}){where}."))
        if os.environ.get("DEBUG") == "1":
            import traceback

            print(visible("".join(traceback.format_exception(error))), file=self.err)

    def progress(self, *, asks: bool = False, busy: bool = False) -> Progress:
        """Create the listener that shows each step; with --json it only records the steps.

        asks: on a terminal, prompt before a plan whose effects lose data.
        busy: the command works until it prints its result, so it is never silent for long.
        """
        from pgha.tasks.progress import Progress

        self.stop_progress()
        stream = None if self.caller.as_json else self.err
        confirm = self.confirm if asks and self._is_interactive else None
        self._progress = Progress(stream, confirm, typed=self.caller.typed, busy=busy)
        return self._progress

    @property
    def _is_interactive(self) -> bool:
        return bool(sys.stdin and sys.stdin.isatty() and self.err.isatty())

    @contextlib.contextmanager
    def prompting(self) -> Iterator[None]:
        """Hide the progress while a prompt waits, since a spinner would overwrite it."""
        self.stop_progress()
        yield
        if self._progress is not None:
            self._progress.reopen()

    def accept(self, plan: Plan) -> bool:
        """Confirm a plan for `--yes`, and show what the prompt would have warned of."""
        if self._progress is not None:
            self._progress.said(f"Warning: {as_sentence(plan.loses)}")
        return True

    def confirm(self, plan: Plan) -> bool:
        """Ask for confirmation of a plan that may lose data.

        Raises Refused if the user declines, or if there is no terminal.
        """
        self.stop_progress()
        yes = self.caller.again("--yes")
        if not self._is_interactive:
            raise Refused(
                "Confirmation requires a terminal or --yes. The prompt "
                f'would have been: "{as_sentence(plan.loses)}"',
                next=yes,
                unchanged=True,
            )
        self.say(f"{plan.title}.")
        self.say(as_sentence(plan.loses), RED)
        question = f"To continue, type {plan.to_type}: " if plan.to_type else "Continue? [y/N] "
        print(question, end="", file=self.err, flush=True)
        answer = sys.stdin.readline().strip()
        if plan.to_type and answer != plan.to_type:
            # Do not suggest --yes: a typo must not lead the user to skip the prompt.
            raise Refused(f"You did not type {plan.to_type}.", next=AGAIN, unchanged=True)
        if not plan.to_type and answer.lower() not in ("y", "yes"):
            raise Refused("You did not answer yes.", next=yes, unchanged=True)
        if self._progress is not None:
            self._progress.reopen()
        return True

    def say(self, line: str, style: str = "") -> None:
        """Print a message on stderr, with its pgha commands as this operator would type them."""
        self._write(self.caller.typed(line), style)

    def suggest(self, command: str) -> None:
        """Print the command to run next, which is already in the operator's form."""
        self._write(f"→ {command}")

    def _write(self, line: str, style: str = "") -> None:
        """Print a line on stderr, wrapped to the terminal's width unless it is a command."""
        line = visible(line) if line.startswith("→") else fitted(line, self.err)
        # If the terminal has hung up (SIGHUP), the message is dropped.
        with contextlib.suppress(OSError):
            print(self._colorize(line, style, self.err), file=self.err, flush=True)

    def stop_progress(self, *, failed: bool = False) -> None:
        """Stop the progress animation.

        failed: mark the steps that were running as failed.
        """
        if self._progress is not None:
            self._progress.close(failed=failed)

    def flush(self) -> None:
        self.stop_progress()
        self.out.flush()

    def _colorize(self, line: str, style: str, stream: TextIO) -> str:
        return f"\x1b[{style}m{line}\x1b[0m" if style and supports_color(stream) else line


def as_sentence(text: str) -> str:
    """Add a full stop to a text, unless it already ends like a sentence."""
    return text if text.endswith((".", "!", "?")) else f"{text}."


def plan_lines(plan: Plan, state: ClusterState, caller: Caller) -> Iterator[str]:
    """Yield a plan as text: its title, its numbered stages with their steps, and its notes."""
    title, shows = caller.typed(plan.title), caller.shows_commands
    if not plan.stages:
        yield as_sentence(title)
        yield from map(caller.typed, plan.notes)
        yield NOTHING_CHANGED
        return
    yield title
    for number, stage in enumerate(plan.stages, 1):
        if len(stage) == 1:
            yield f"{number:3}. {stage[0].title}"
            yield from _command_lines(stage[0], state, "       ") if shows else ()
            continue
        yield f"{number:3}. in parallel:"
        for step in stage:
            yield f"     - {step.title}"
            yield from _command_lines(step, state, "         ") if shows else ()
    if plan.loses:
        yield caller.typed(as_sentence(plan.loses))
    stated = " ".join((plan.loses, *plan.notes))
    effects = (effect.message for effect in plan.effects if effect.message not in stated)
    yield from map(caller.typed, (*effects, *plan.notes))
    if not shows:
        yield COMMANDS_HINT
    yield NOTHING_CHANGED


def _command_lines(step: Step, state: ClusterState, indent: str) -> Iterator[str]:
    """Yield a step's commands with secrets masked: `node-0$ pgha-node …`, `host$ docker …`."""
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
        "title": caller.typed(plan.title),
        "loses": caller.typed(plan.loses),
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
        **_consequences(plan, caller),
    }


def outcome_document(outcome: Outcome, caller: Caller) -> dict[str, object]:
    return {
        "ok": True,
        "cluster": outcome.state.topology.cluster,
        "title": caller.typed(outcome.plan.title),
        "notes": [caller.typed(note) for note in outcome.plan.notes],
        "steps": [
            {"title": d.step.title, "node": d.step.node, "seconds": round(d.seconds, 3)}
            for d in outcome.done
        ],
        "seconds": round(outcome.seconds, 3),
        **_consequences(outcome.plan, caller),
    }


def _consequences(plan: Plan, caller: Caller) -> dict[str, object]:
    """Return the JSON key `effects`, and `changes` for a plan of `apply`."""
    effects = [replace(e, message=caller.typed(e.message)).as_dict() for e in plan.effects]
    changes = [replace(c, warning=caller.typed(c.warning)).as_dict() for c in plan.changes or ()]
    return {"effects": effects, **({} if plan.changes is None else {"changes": changes})}


def _stream_or_devnull(stream: TextIO | None) -> TextIO:
    """Return the stream, or /dev/null if it was closed before pgha started (`>&-`)."""
    return stream or open(os.devnull, "w", encoding="utf-8")
