"""ClusterTask: an Invoke task that ends with our exit codes, one sentence, and no traceback."""

from __future__ import annotations

import errno
import os
import sys
import tempfile
import termios
import traceback
from collections.abc import Callable
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.parser.argument import Argument
from invoke.tasks import Task

from pgha.errors import PghaError, Usage
from pgha.tasks.arguments import ClusterArgument
from pgha.tasks.interrupts import Interrupted, as_interruption, catching
from pgha.tasks.invocation import SHORT, Invocation
from pgha.tasks.leaving import will_end_with
from pgha.tasks.parsing import decides

if TYPE_CHECKING:
    from pgha.tasks.console import Printer
    from pgha.tasks.session import Session, Work

HELP = {
    "env NAME": "The cluster: env/NAME.env, or a path. Default: PGHA_ENV, else env/default.env.",
    "dry-run": "Print the plan with its commands, and change nothing.",
    "yes": "Do not ask for confirmation, even if data may be lost.",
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


class ClusterTask(Task[Callable[..., Any]]):
    """One of our tasks: its flags are the same everywhere, and how it ends is the contract's.

    `cluster_task` explains the arguments.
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
    ) -> None:
        texts = {key.partition(" ")[0]: text for key, text in help.items()}
        super().__init__(body, name=path.rpartition(".")[2], auto_shortflags=False, help=texts)
        self.path, self.trailing, self.group, self.examples = path, trailing, group, examples or {}
        self._value_names = dict(key.split(" ", 1) for key in help if " " in key)

    def value_name(self, argument: Argument) -> str:
        """Return what help calls the argument's value: the NODE of `--to NODE`."""
        return self._value_names.get(argument.names[0], argument.names[0].upper())

    def arg_opts(self, name: str, default: str, taken_names: set[str]) -> dict[str, Any]:
        opts = super().arg_opts(name, default, taken_names)
        if name in SHORT:
            opts["names"] = [*opts["names"], SHORT[name]]
        return opts

    def get_arguments(self, ignore_unknown_help: bool | None = None) -> list[Any]:
        # Invoke takes texts out of `help` as it reads them: the second reader would find none.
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
        """Run it. Raises invoke.exceptions.Exit with the code, unless that is 0."""
        from pgha.tasks.console import Printer

        given = dict(zip(self.argspec(self.body).parameters, args[1:], strict=False))
        flags = {**self._defaults(), **given, **kwargs}
        invocation = Invocation.of(self.path, flags, self._defaults())
        will_end_with(None)
        with catching():
            code = self._ended(Printer(invocation), invocation, *args, **kwargs)
        # Where other tasks follow a success, the code is theirs to say.
        will_end_with(code if decides(code) else None)
        if code:
            raise Exit(code=code)

    def _ended(self, printer: Printer, invocation: Invocation, *args: Any, **kwargs: Any) -> int:
        """Do the work, say how it ended, and with which exit code."""
        try:
            return self._said(printer, invocation, *args, **kwargs)
        except OSError:
            if not _terminal_is_gone():
                raise
            _reader_went_away()
            return 1

    def _said(self, printer: Printer, invocation: Invocation, *args: Any, **kwargs: Any) -> int:
        try:
            _mind_the_caller(args[0], invocation)
            with as_interruption():
                work: Work = super().__call__(*args, **kwargs)
                code = work(_session(args[0], invocation, printer))
            printer.flush()
            return code
        except PghaError as error:
            printer.error(error)
            return error.exit_code
        except Interrupted:
            printer.interrupted()
            return 1
        except BrokenPipeError:
            _reader_went_away()
            return 1
        except Exception as error:
            if isinstance(error, OSError) and _terminal_is_gone():
                raise
            printer.unexpected(_kept(error), error)
            return 1

    def _defaults(self) -> dict[str, Any]:
        parameters = self.argspec(self.body).parameters.values()
        return {p.name: p.default for p in parameters if p.default is not p.empty}


def cluster_task(
    path: str,
    *,
    group: Group = Group.OTHER,
    examples: dict[str, str] | None = None,
    trailing: str = "",
    help: dict[str, str] | None = None,
) -> Callable[[Callable[..., Any]], ClusterTask]:
    """Make a function a task; in `pgha/tasks/commands/` that makes it a command.

    path: its name (`user.create`). group: where help lists it. examples: command lines without the
    program, each with what it does. trailing: the argument that may follow the positional ones
    without its flag. help: the texts of its own flags; the key "to NODE" also names the value.
    """

    def made(body: Callable[..., Any]) -> ClusterTask:
        code = body.__code__
        names = code.co_varnames[1 : code.co_argcount]
        shared = {k: v for k, v in HELP.items() if k.split()[0].replace("-", "_") in names}
        texts = {**shared, **(help or {})}
        return ClusterTask(
            body, path=path, trailing=trailing, help=texts, group=group, examples=examples
        )

    return made


def _mind_the_caller(context: object, invocation: Invocation) -> None:
    """Raise Usage where Invoke or Fabric would run something else than what was meant."""
    fabric = sys.modules.get("fabric")
    if fabric is not None and isinstance(context, fabric.Connection):
        raise Usage(
            f"{invocation.called_as} is about a whole cluster, whose hosts it finds by itself: "
            "it does not run once for each host of -H.",
            next=invocation.again(),
        )
    takes_env = "env" in invocation.flags
    if takes_env and invocation.env is None and _run_config(context).get("echo"):
        raise Usage(
            "Before the command's name `-e` switches on Invoke's echo, and names no environment: "
            "put it after the command's name.",
            next=f"{invocation.again()} -e NAME",
        )


def _session(context: object, invocation: Invocation, printer: Printer) -> Session:
    """`inv --dry failover` and `-R` mean --dry-run: Invoke's own would run our tasks for real."""
    from pgha.tasks.session import Session, root_of

    flags = invocation.flags
    project = getattr(cast(Context, context).config, "_project_prefix", None)
    return Session(
        printer,
        env=invocation.env,
        dry_run=bool(flags.get("dry_run") or _run_config(context).get("dry")),
        yes=bool(flags.get("yes")),
        root=root_of(invocation.env, Path.cwd(), project if isinstance(project, str) else None),
    )


def _run_config(context: object) -> dict[str, object]:
    config = cast(Context, context).config
    return dict(config.get("run", {}))


def _terminal_is_gone() -> bool:
    """Whether we were shown at a terminal that hung up: each write to it fails (EIO) from then on,
    which is no defect of ours."""
    for descriptor in (1, 2):
        try:
            termios.tcgetattr(descriptor)
        except termios.error as error:
            if error.args[0] == errno.EIO:
                return True
    return False


def _reader_went_away() -> None:
    """Whoever reads our output has enough (`| head`): Python's last flush must not fail again."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    for stream in filter(None, (sys.stdout, sys.stderr)):
        try:
            stream.flush()
        except OSError:
            os.dup2(nowhere, stream.fileno())


def _kept(error: Exception) -> str:
    """The file with the traceback of an error that should not be; "" where none was written."""
    try:
        handle, path = tempfile.mkstemp(prefix="pgha-error-", suffix=".txt")
        with os.fdopen(handle, "w", encoding="utf-8") as file:
            file.writelines(traceback.format_exception(error))
    except OSError:
        return ""
    return path
