"""Corrects the behavior of Invoke's parser, for pgha's tasks only.

Invoke exits with 1 on a parse error, which for pgha means "failed partway". It passes `-e` only to
the last of several tasks. It accepts its own flags after a task's name (`start -f F` would read an
Invoke configuration). And it has no optional positional arguments.

Invoke has no hook for any of this (Invoke 2.2.1, `Program.run` and `Parser`), so
`Parser.parse_argv` and `ParseMachine.handle` are wrapped. The wrappers recognize pgha's tasks by
their ClusterArgument, and leave all other tasks alone.
"""

from __future__ import annotations

import copy
import os
import shlex
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from invoke.exceptions import Exit, ParseError
from invoke.parser import parser as invoke_parser

from pgha.tasks import typos
from pgha.tasks.arguments import ClusterArgument, pgha_task_name
from pgha.tasks.invocation import program_name, record_mounted_name
from pgha.tasks.usage import (
    UnknownWord,
    is_parsing_pgha_task,
    to_usage_error,
    unknown_word,
    wrong_usage,
)
from pgha.tasks.usage import WrongUsage as WrongUsage

if TYPE_CHECKING:
    from invoke.parser.context import ParserContext

# Invoke's global flags that mean nothing to pgha, but would take effect after a task's name.
INVOKE_GLOBAL_FLAGS = ("config", "collection", "search-root")
_HELP = ("-h", "--help")


_has_third_party_tasks = True
_pgha_task_count = 0


def is_final_exit_code(code: int) -> bool:
    """Tell whether a pgha task's exit code `code` will be the exit code of the process.

    That is so if the task failed, or if it is the only one. It is not so if a third-party task may
    have called it, since that task can continue.
    """
    return not _has_third_party_tasks and (code != 0 or _pgha_task_count == 1)


def patch_invoke_parser() -> None:
    """Wrap Invoke's parser with the corrections for pgha's tasks, once per process."""
    if getattr(invoke_parser.Parser.parse_argv, "minds_pgha", False):
        return
    parse_argv, handle = invoke_parser.Parser.parse_argv, invoke_parser.ParseMachine.handle

    def patched_parse_argv(
        self: invoke_parser.Parser, argv: list[str]
    ) -> invoke_parser.ParseResult:
        if not any(pgha_task_name(context) for context in self.contexts.values()):
            return parse_argv(self, argv)
        for context in self.contexts.values():
            if pgha_task_name(context):
                # Record every name, since a third-party task may call one that is not on the
                # command line.
                record_mounted_name(pgha_task_name(context), context.name or "")
        try:
            result = _parse_help_command(self, argv) or parse_argv(self, argv)
        except ParseError as error:
            raise to_usage_error(error) from None
        _validate_command_line(result)
        return result

    def patched_handle(self: invoke_parser.ParseMachine, token: str) -> None:
        _reject_repeated_flag(self, token)
        if (argument := _trailing_argument_for(self, token)) is not None:
            argument.value = token
            return
        _allow_help_without_arguments(self, token)
        try:
            handle(self, token)
        except ParseError as error:
            # Invoke's parse errors can be distinguished only by their message.
            if str(error).startswith("No idea what") and is_parsing_pgha_task(self):
                raise UnknownWord(unknown_word(self, token), self.context) from None
            raise

    patched_parse_argv.minds_pgha = True  # type: ignore[attr-defined]
    invoke_parser.Parser.parse_argv = patched_parse_argv  # type: ignore[method-assign]
    invoke_parser.ParseMachine.handle = patched_handle  # type: ignore[method-assign]


def _parse_help_command(
    parser: invoke_parser.Parser, argv: list[str]
) -> invoke_parser.ParseResult | None:
    """Parse `help` as `--list` and `help COMMAND` as `--help COMMAND`, unless a task is so named.

    `help` is not a pgha task, since `stop help` and `help stop` would then both stop the cluster.
    """
    if argv[:1] != ["help"] or "help" in parser.contexts or parser.initial is None:
        return None
    core = copy.deepcopy(parser.initial)
    command = next((word for word in argv[1:2] if word not in ("help", *_HELP)), None)
    if command is None:
        core.args["help" if program_name() == "pgha" else "list"].set_value(True, cast=False)
    elif command in parser.contexts:
        core.args["help"].value = command
    else:
        # Imported here because most command lines need neither the codes nor the variables.
        from pgha.tasks import topics

        if explanation := topics.explain(command):
            print(topics.wrapped(explanation))
            raise Exit
        raise UnknownWord(typos.unknown_command(command, parser.contexts) + topics.related(command))
    result = invoke_parser.ParseResult()
    result.append(core)
    return result


def _allow_help_without_arguments(machine: invoke_parser.ParseMachine, token: str) -> None:
    """Keep Invoke from taking the `--help` of `user.create --help` for the role's name."""
    if token in _HELP and pgha_task_name(machine.context) and not machine.waiting_for_flag_value:
        for argument in machine.context.missing_positional_args:
            argument.value = ""


def _reject_repeated_flag(machine: invoke_parser.ParseMachine, token: str) -> None:
    """Raise WrongUsage if a flag that takes one value is given twice.

    Invoke would drop the second value, or take it for the next argument: the second NAME in
    `user.create bob -e NAME -e NAME` would become the password.
    """
    context = machine.context
    if not pgha_task_name(context) or machine.waiting_for_flag_value or token not in context.flags:
        return
    flag = context.flags[token]
    if flag.takes_value and flag.kind is not list and flag.raw_value is not None:
        sentence = f"{context.name} accepts {token} only once."
        raise wrong_usage(sentence, f"{program_name()} --help {context.name}", context)


def _trailing_argument_for(
    machine: invoke_parser.ParseMachine, token: str
) -> ClusterArgument | None:
    """Return the optional positional argument that `token` fills, such as a password, if any."""
    context = machine.context
    if token.startswith("-") or machine.waiting_for_flag_value:
        return None
    if not pgha_task_name(context) or context.missing_positional_args:
        return None
    free = (
        a
        for a in context.args.values()
        if isinstance(a, ClusterArgument) and a.trailing and (a.kind is list or a.raw_value is None)
    )
    # A database may have a command's name. But `dsn status` and `user.create bob status` have
    # always meant two commands.
    chains = pgha_task_name(context).startswith(("dsn", "user.")) and token in machine.contexts
    return None if chains else next(free, None)


def _validate_command_line(result: invoke_parser.ParseResult) -> None:
    """Raise WrongUsage if the parsed command line as a whole is invalid or ambiguous."""
    global _has_third_party_tasks, _pgha_task_count
    ours = [context for context in result if pgha_task_name(context)]
    _pgha_task_count = len(ours)
    # A command line without any task name runs a third-party default task.
    _has_third_party_tasks = not ours or len(ours) != sum(1 for context in result if context.name)
    for context in ours:
        record_mounted_name(pgha_task_name(context), context.name or "")
    if not ours:
        return
    for name in INVOKE_GLOBAL_FLAGS:
        if name in result[0].args and result[0].args[name].got_value:
            sentence = f"--{name} is a global flag and must come before {ours[-1].name}."
            raise wrong_usage(sentence, f"{program_name()} --help {ours[-1].name}", ours[-1])
    _check_environments(ours)
    _disable_dedupe(ours, result[0])


def _disable_dedupe(pgha_contexts: list[ParserContext], core: ParserContext) -> None:
    """Make Invoke run a repeated command each time, or raise WrongUsage if that is not possible.

    Invoke runs identical calls only once (`tasks.dedupe`), which is meant for pre-tasks. It would
    skip the last `status` of `status failover status`.
    """
    calls = [
        (pgha_task_name(each), {a.name: a.value for a in each.args.values()})
        for each in pgha_contexts
    ]
    again = next((each for i, each in enumerate(pgha_contexts) if calls[i] in calls[:i]), None)
    if again is None:
        return
    # Fabric never deduplicates. Invoke's flags before the first task are not in `core`, so check
    # sys.argv.
    if "hosts" in core.args or "--no-dedupe" in sys.argv:
        return
    known = "no-dedupe" in core.args
    if _has_third_party_tasks or not known:
        raise wrong_usage(
            f"Nothing was run: `{again.name}` was given twice on the command line.",
            f"{program_name()} --no-dedupe …" if known else "",
            again,
        )
    core.args["no-dedupe"].value = True


def _check_environments(pgha_contexts: list[ParserContext]) -> None:
    default = os.environ.get("PGHA_ENV") or "default"
    chosen = [(each.name, each.args["env"].value) for each in pgha_contexts if "env" in each.args]
    if all(env is None for _, env in chosen) or all(env is not None for _, env in chosen):
        return
    if len({env or default for _, env in chosen}) == 1:
        return
    said = ", ".join(f"`{name}` has {f'-e {env}' if env else 'no -e'}" for name, env in chosen)
    raise wrong_usage(
        f"Nothing was run: {said}. Each command needs its own -e.",
        _advice_for_missing_env(pgha_contexts, chosen),
        pgha_contexts[0],
    )


def _advice_for_missing_env(
    pgha_contexts: list[ParserContext], chosen: Sequence[tuple[str | None, str | None]]
) -> str:
    """Return the corrected command line, or what to add if the line has more than names and -e.

    Without its other words, such as --dry-run, the line would do something else. They are not
    repeated either, since one of them may be a password.
    """
    envs = {env for _, env in chosen if env is not None}
    env = shlex.quote(min(envs)) if len(envs) == 1 else "NAME"
    given = {a.name for each in pgha_contexts for a in each.args.values() if a.got_value}
    is_whole = not _has_third_party_tasks and len(chosen) == len(pgha_contexts)
    if is_whole and len(envs) == 1 and given == {"env"}:
        return " ".join((program_name(), *(f"{name} -e {env}" for name, _ in chosen)))
    lacking = dict.fromkeys(f"`{name}`" for name, value in chosen if value is None)
    return f"add -e {env} after {' and '.join(lacking)}"
