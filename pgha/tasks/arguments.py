"""The arguments of our tasks, by which we tell them from other people's in Invoke's parser."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.parser.argument import Argument

if TYPE_CHECKING:
    from invoke.parser.context import ParserContext


class ClusterArgument(Argument):
    """An argument of one of our tasks; `task` is that task's own name."""

    task: str = ""
    trailing: bool = False

    @classmethod
    def of(cls, argument: Argument, task: str, *, trailing: bool = False) -> ClusterArgument:
        """trailing: it may also stand without its flag, behind the positional arguments."""
        made = cls(
            names=argument.names,
            kind=argument.kind,
            default=argument.default,
            help=argument.help,
            positional=argument.positional,
            attr_name=argument.attr_name,
        )
        made.task, made.trailing = task, trailing
        return made

    def __repr__(self) -> str:
        """As Invoke's sentences show it: «Flag --env needed value»."""
        return f"--{self.names[0]}"


def task_of(context: ParserContext | None) -> str:
    """Our task's own name; "" where the context is none of ours."""
    if context is None or not context.name:
        return ""
    found = (a.task for a in context.args.values() if isinstance(a, ClusterArgument))
    return next(found, "")
