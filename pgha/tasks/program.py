"""The console script `pgha`: Invoke's Program over our collection, with our exit codes."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from invoke.config import Config
from invoke.exceptions import Exit, ParseError
from invoke.parser.argument import Argument
from invoke.program import Program

from pgha import __version__
from pgha.tasks import namespace
from pgha.tasks.help import columns
from pgha.tasks.leaving import leave, reader_went_away
from pgha.tasks.typos import unknown_command
from pgha.tasks.usage import WrongUsage

# Invoke's own flags that mean something here. The others stay, since Program reads them, but lose
# their short names: `-e` and `-f` are ours, behind the command.
SHOWN = ("complete", "dry", "help", "list", "print-completion-script", "version")
FLAGS = (
    ("-h, --help [COMMAND]", "Show this help, or help for a command."),
    ("-l, --list", "List the commands."),
    ("-V, --version", "Show pgha's version."),
    ("--print-completion-script SHELL", "Print tab completion for bash, zsh or fish."),
)


class PghaConfig(Config):
    """No file and no variable of Invoke's changes what `pgha` does."""

    prefix = "pgha"


class PghaProgram(Program):
    """Parse errors end with 2, as wrong usage does everywhere."""

    def create_config(self) -> None:
        self.config = PghaConfig(lazy=True)
        self.config.merge()

    def core_args(self) -> list[Argument]:
        arguments = super().core_args()
        for argument in arguments:
            if argument.names[0] not in SHOWN:
                argument.names = argument.names[:1]
        # Program reads it where it is there: a command that is named twice is done twice.
        return [*arguments, Argument(names=("no-dedupe",), kind=bool, default=False)]

    def print_help(self) -> None:
        print("Usage: pgha COMMAND [FLAGS]\n")
        print("Run highly available PostgreSQL clusters on your own Docker hosts.\n")
        print("Flags without a command:", *columns(FLAGS), "", sep="\n")
        self.list_tasks()

    def task_list_opener(self, extra: str = "") -> str:
        return "Commands"

    def parse_core(self, argv: list[str] | None) -> None:
        with _wrong_usage():
            super().parse_core(argv)

    def parse_tasks(self) -> None:
        with _wrong_usage():
            super().parse_tasks()

    def parse_cleanup(self) -> None:
        asked = self.args.help.value
        if isinstance(asked, str) and asked and asked not in self.parser.contexts:
            raise WrongUsage(unknown_command(asked, self.parser.contexts), "pgha --list")
        try:
            with _wrong_usage():
                super().parse_cleanup()
        except WrongUsage:
            # A line that is half typed (a quote still open) is nobody's mistake, and no candidate.
            if self.args.complete.value:
                raise Exit from None
            raise


@contextmanager
def _wrong_usage() -> Iterator[None]:
    """What Invoke finds wrong with the words of the command line is wrong usage: 2."""
    try:
        yield
    except WrongUsage:
        raise
    except (ParseError, ValueError) as error:
        raise WrongUsage(str(error), "pgha --help") from None
    except Exit as end:
        if end.message:
            raise WrongUsage(end.message, "pgha --help") from None
        raise


program = PghaProgram(
    version=__version__, namespace=namespace, name="pgha", binary="pgha", binary_names=["pgha"]
)


def main() -> None:
    """The console script."""
    if sys.argv:
        sys.argv[0] = "pgha"
    try:
        program.run()
    except BrokenPipeError:
        # `pgha help | head`. A task minds its own output.
        reader_went_away()
    except SystemExit as end:
        leave(end.code if isinstance(end.code, int) else 0)
        raise


if __name__ == "__main__":
    main()
