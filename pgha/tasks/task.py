"""ClusterTask: an Invoke task that fails with pgha's exit codes and a message, not a traceback."""

from __future__ import annotations

import errno
import inspect
import os
import tempfile
import termios
import traceback
from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING, Any

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.parser.argument import Argument
from invoke.tasks import Task

from pgha.cluster.held_locks import as_a_task
from pgha.messages.errors import PghaError
from pgha.tasks.arguments import ClusterArgument
from pgha.tasks.calling import create_session
from pgha.tasks.interrupts import Interrupted, handle_signals, unwrap_interrupts
from pgha.tasks.invocation import SHORT_FLAGS, Invocation
from pgha.tasks.leaving import discard_broken_output, set_exit_code
from pgha.tasks.parsing import is_final_exit_code
from pgha.tasks.session import TaskResult, Work

if TYPE_CHECKING:
    from pgha.tasks.console import Printer

HELP = {
    "env NAME": "The cluster's name (uses env/NAME.env) or the path to an env file. Default: "
    "$PGHA_ENV, then the `env` key under `pgha:` in invoke.yaml, then env/default.env.",
    "dry-run": "Print the plan, and change nothing.",
    "show-commands": "Like --dry-run, but also print the command lines of the plan's steps.",
    "yes": "Do not ask for confirmation, even if data may be lost.",
    "repo N": "The backup repository to use: 1 for BACKUP_REPO, 2 for BACKUP_2_REPO.",
    "json": "Print one JSON document on standard output, and nothing else.",
}


class Group(Enum):
    """The headings under which help and the reference list the commands, in this order."""

    SETUP = "Set up"
    INSPECT = "Monitor and diagnose"
    CONNECT = "Connect"
    DATABASES = "Databases and roles"
    OPERATE = "Run and change"
    FAILOVER = "Failover and recovery"
    BACKUPS = "Backup and restore"
    CLEAN_UP = "Clean up"
    OTHER = "Other"


class TaskExit(Exit):
    """Raised if a task's exit code is not 0.

    result: the task's result, such as a Status, or its error.
    """

    def __init__(self, ended: TaskResult) -> None:
        super().__init__(code=ended.exit_code)
        self.result = ended.result


class ClusterTask(Task[Callable[..., Any]]):
    """A pgha command, with the shared flags and the documented exit codes.

    See `cluster_task` for the constructor's parameters.
    """

    def __init__(
        self,
        body: Callable[..., Any],
        *,
        path: str,
        trailing: str,
        help: dict[str, Any],
        group: Group = Group.OTHER,
        examples: dict[str, str] | None = None,
        several: bool = False,
        repeatable: tuple[str, ...] = (),
    ) -> None:
        texts = {key.partition(" ")[0]: text for key, text in help.items()}
        name, lists = path.rpartition(".")[2], [*[trailing] * several, *repeatable]
        super().__init__(body, name=name, auto_shortflags=False, help=texts, iterable=lists)
        self.path, self.trailing, self.group, self.examples = path, trailing, group, examples or {}
        self._value_names = dict(key.split(" ", 1) for key in help if " " in key)

    def value_name(self, argument: Argument) -> str:
        """Return the placeholder for an argument's value in the help: the NODE of `--to NODE`."""
        return self._value_names.get(argument.names[0], argument.names[0].upper())

    def argspec(self, body: Callable[..., Any]) -> inspect.Signature:
        """Return the function's parameters, and `show_commands` if it has `dry_run`."""
        declared = super().argspec(body)
        if "dry_run" not in declared.parameters:
            return declared
        added = inspect.Parameter("show_commands", inspect.Parameter.KEYWORD_ONLY, default=False)
        return declared.replace(parameters=(*declared.parameters.values(), added))

    def arg_opts(self, name: str, default: str, taken_names: set[str]) -> dict[str, Any]:
        opts = super().arg_opts(name, default, taken_names)
        if name in SHORT_FLAGS:
            opts["names"] = [*opts["names"], SHORT_FLAGS[name]]
        return opts

    def get_arguments(self, ignore_unknown_help: bool | None = None) -> list[Any]:
        # Invoke removes entries from `help` as it reads them, so a second call would find none.
        texts = self.help.copy()
        try:
            arguments = super().get_arguments(ignore_unknown_help)
        finally:
            self.help = texts
        return [
            ClusterArgument.of(each, self.path, trailing=each.name == self.trailing)
            for each in arguments
        ]

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Run the task, and return its result.

        Raises TaskExit unless the exit code is 0, and TypeError for arguments that it does not
        take.
        """
        from pgha.tasks.console import Printer

        if not args or not isinstance(args[0], Context):
            raise TypeError(
                f"The first argument of {self.path} must be an invoke.Context or a "
                "fabric.Connection."
            )
        try:
            given = self.argspec(self.body).bind(*args[1:], **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"{self.path}: {error}") from None
        if given.get("show_commands"):
            given["dry_run"] = True
        invocation = Invocation.of(self.path, {**self._defaults(), **given}, self._defaults())
        own = {name: value for name, value in given.items() if name != "show_commands"}
        set_exit_code(None)
        with handle_signals():
            ended = self._ended(Printer(invocation), invocation, args[0], **own)
        code = ended.exit_code
        # If other tasks follow a successful one, they determine the exit code.
        set_exit_code(code if is_final_exit_code(code) else None)
        if code:
            raise TaskExit(ended)
        return ended.result

    def _ended(
        self, printer: Printer, invocation: Invocation, /, *args: Any, **kwargs: Any
    ) -> TaskResult:
        """Run the task, and return its result and exit code, even if the terminal hangs up."""
        try:
            return self._said(printer, invocation, *args, **kwargs)
        except OSError as error:
            if not _terminal_is_gone():
                raise
            discard_broken_output()
            return TaskResult(error, 1)

    def _said(
        self, printer: Printer, invocation: Invocation, /, *args: Any, **kwargs: Any
    ) -> TaskResult:
        """Run the task, print any error, and return the result with its exit code."""
        try:
            session = create_session(args[0], invocation, printer, self)
            with unwrap_interrupts(), as_a_task():
                work: Work = super().__call__(*args, **kwargs)
                result = work(session)
            printer.flush()
            return result if isinstance(result, TaskResult) else TaskResult(result, 0)
        except PghaError as error:
            printer.error(error)
            return TaskResult(error, error.exit_code)
        except Interrupted as error:
            printer.interrupted()
            return TaskResult(error, 1)
        except BrokenPipeError as error:
            discard_broken_output()
            return TaskResult(error, 1)
        except Exception as error:
            if isinstance(error, OSError) and _terminal_is_gone():
                raise
            printer.internal_error(_save_traceback(error), error)
            return TaskResult(error, 1)

    def _defaults(self) -> dict[str, Any]:
        parameters = self.argspec(self.body).parameters.values()
        return {p.name: p.default for p in parameters if p.default is not p.empty}


def cluster_task(
    path: str,
    *,
    group: Group = Group.OTHER,
    examples: dict[str, str] | None = None,
    trailing: str = "",
    several: bool = False,
    repeatable: tuple[str, ...] = (),
    help: dict[str, str] | None = None,
) -> Callable[[Callable[..., Any]], ClusterTask]:
    """Turn a function into a task; in `pgha/tasks/commands/` it becomes a command.

    path: the task's name, such as `user.create`.
    group: the heading under which the help lists it.
    examples: command lines without the program, each with a description.
    trailing: the argument that may follow the positional ones without its flag.
    several: the trailing argument is a list that takes all remaining words, so no command can
        follow.
    repeatable: the flags that may be given more than once.
    help: the help texts of the task's own flags; a key such as "to NODE" also names the value.
    """

    def decorate(body: Callable[..., Any]) -> ClusterTask:
        code = body.__code__
        names = code.co_varnames[1 : code.co_argcount]
        names += ("show_commands",) * ("dry_run" in names)
        shared = {k: v for k, v in HELP.items() if k.split()[0].replace("-", "_") in names}
        texts = {**shared, **(help or {})}
        return ClusterTask(
            body,
            path=path,
            trailing=trailing,
            help=texts,
            group=group,
            examples=examples,
            several=several,
            repeatable=repeatable,
        )

    return decorate


def _terminal_is_gone() -> bool:
    """Tell whether the output goes to a terminal that has hung up.

    Every write then fails with EIO, which is not a bug in pgha.
    """
    for descriptor in (1, 2):
        try:
            termios.tcgetattr(descriptor)
        except termios.error as error:
            if error.args[0] == errno.EIO:
                return True
    return False


def _save_traceback(error: Exception) -> str:
    """Write an error's traceback to a temporary file; return its path, or "" if that fails."""
    try:
        handle, path = tempfile.mkstemp(prefix="pgha-error-", suffix=".txt")
        with os.fdopen(handle, "w", encoding="utf-8") as file:
            file.writelines(traceback.format_exception(error))
    except OSError:
        return ""
    return path
