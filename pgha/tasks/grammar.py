"""Our commands and their flags, as the Collection declares them."""

from __future__ import annotations

from functools import cache

from invoke.parser.context import to_flag

from pgha.advice import Grammar


@cache
def grammar() -> Grammar:
    """Return every command with its flags."""
    from pgha.tasks import namespace  # It is complete only after every task's module was read.

    return {
        command: {
            to_flag(name): argument.takes_value
            for argument in namespace[command].get_arguments()
            for name in argument.names
        }
        for command in namespace.task_names
    }
