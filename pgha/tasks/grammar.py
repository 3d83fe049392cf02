"""Lists pgha's commands and their flags, as the Invoke Collection declares them."""

from __future__ import annotations

from functools import cache

from invoke.collection import Collection
from invoke.parser.context import to_flag

from pgha.messages.advice import Grammar

_declared: list[Collection] = []


def register_collection(collection: Collection) -> None:
    """Register the Collection that `grammar` reads.

    It cannot be imported here, because it is built from modules that import this one.
    """
    _declared.append(collection)


@cache
def grammar() -> Grammar:
    """Map each command to its flags, and each flag to whether it takes a value."""
    return {
        command: {
            to_flag(name): argument.takes_value
            for argument in collection[command].get_arguments()
            for name in argument.names
        }
        for collection in _declared
        for command in collection.task_names
    }
