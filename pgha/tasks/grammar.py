"""Our commands and their flags, as the Collection declares them."""

from __future__ import annotations

from functools import cache

from invoke.collection import Collection
from invoke.parser.context import to_flag

from pgha.advice import Grammar

_declared: list[Collection] = []


def declare(collection: Collection) -> None:
    """Take the commands from this Collection. It is made of the modules that ask for them."""
    _declared.append(collection)


@cache
def grammar() -> Grammar:
    """Return every command with its flags."""
    return {
        command: {
            to_flag(name): argument.takes_value
            for argument in collection[command].get_arguments()
            for name in argument.names
        }
        for collection in _declared
        for command in collection.task_names
    }
