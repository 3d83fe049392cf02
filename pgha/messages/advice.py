"""Advice as a value: the commands that an error or a problem suggests, and how they are printed.

Pure. A `Remedy` reads as the manual spells it (`inv recovery --node node-1`), since programs
receive it as a string. Code that decides uses its commands, and never its text.

A sentence in a message may mention a command too. `rewrite_advice` finds those, only to print them
in the operator's form.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import reduce
from itertools import pairwise
from typing import Self, TypeAlias

from pgha.messages.repositories import BackupVariable

# Command → its flags (`--node`, `-f`) → whether the flag takes a value.
Grammar = Mapping[str, Mapping[str, bool]]

_COMMAND = re.compile(r"\binv ([a-z]+(?:[.-][a-z]+)*)")
_FLAG = re.compile(r" (--?[a-z]+(?:-[a-z]+)*)\b")
# A value never ends with a full stop or a colon, which belong to the surrounding sentence.
_VALUE = re.compile(r"""[ =]((?:'[^']*'|"'")+|[\w./@:=+%…-]*[\w@/…-])""")
_ENV = ("-e", "--env")


@dataclass(frozen=True)
class Advice:
    """A pgha command that a message suggests.

    command: the command's name.
    flags: its flags with their values, quoted for a shell.
    env: the cluster, as `-e` takes it; None for the default cluster, or if none is concerned.
    arguments: its positional arguments, quoted for a shell.
    """

    command: str
    flags: tuple[str, ...] = ()
    env: str | None = None
    arguments: tuple[str, ...] = ()

    def shown(self, program: str = "inv", prefix: str = "", *, env_first: bool = False) -> str:
        """Return the command line. Nothing else in pgha spells one.

        prefix: the namespace in which pgha's tasks are mounted, such as `db.`.
        env_first: put `-e` right after the command, as it is before positional arguments.
        """
        env = () if self.env is None else ("-e", shlex.quote(self.env))
        rest = (*self.arguments, *self.flags)
        words = (*env, *rest) if env_first or self.arguments else (*rest, *env)
        return " ".join((program, prefix + self.command, *words))

    def with_flags(self, **flags: object) -> Advice:
        """Return the command with further flags, given as for `inv`."""
        return replace(self, flags=(*self.flags, *_flag_words(flags)))

    def extends(self, other: Advice) -> bool:
        """Tell whether this is the other command, with further flags at most."""
        return self.command == other.command and self.flags[: len(other.flags)] == other.flags

    @property
    def repository(self) -> int:
        """The number of the backup repository that the command names; 1 if it names none."""
        return 2 if ("--repo", "2") in pairwise(self.flags) else 1

    def for_repository(self, number: int) -> Advice:
        """Return the command for a backup repository, if it works on one and names none."""
        takes_repository = self.command in ("backup", "backups", "restore")
        if number == 1 or not takes_repository or "--repo" in self.flags:
            return self
        return replace(self, flags=("--repo", str(number), *self.flags))


class Marker(Enum):
    """A part of a remedy that has a meaning, with its wording.

    THEN: separates two steps.
    AGAIN: the command that has just failed. Only the caller knows how it was typed.
    """

    THEN = ", then "
    AGAIN = "the same command again"


Part: TypeAlias = str | Advice | BackupVariable | Marker


class Remedy(str):
    """What to do about an error or a problem: a string that carries its commands.

    >>> remedy = Remedy("raise SHM_SIZE_MB").then(inv("apply", dry_run=True))
    >>> remedy, remedy.commands[0].flags
    ('raise SHM_SIZE_MB, then inv apply --dry-run', ('--dry-run',))

    parts: its words, commands, variables and markers, in order. A remedy contributes its parts.
    """

    parts: tuple[Part, ...]

    def __new__(cls, *parts: Part) -> Self:
        nested = (each.parts if isinstance(each, Remedy) else (each,) for each in parts)
        flat = tuple(part for group in nested for part in group if part)
        remedy = super().__new__(cls, _render(flat, Advice.shown, str, Marker.AGAIN.value))
        remedy.parts = flat
        return remedy

    def then(self, *parts: Part) -> Remedy:
        """Return this remedy, followed by another step."""
        return Remedy(self, Marker.THEN, *parts)

    @property
    def commands(self) -> tuple[Advice, ...]:
        """Every pgha command that the remedy names, in order."""
        return tuple(part for part in self.parts if isinstance(part, Advice))

    @property
    def command(self) -> Advice | None:
        """The command, if the remedy is that and nothing else."""
        return self.commands[0] if len(self.parts) == len(self.commands) == 1 else None

    @property
    def steps(self) -> tuple[Remedy, ...]:
        """The remedies that `then` has joined."""
        steps: list[list[Part]] = [[]]
        for part in self.parts:
            if part is Marker.THEN:
                steps.append([])
            else:
                steps[-1].append(part)
        return tuple(Remedy(*step) for step in steps)

    def without_step(self, step: Remedy) -> Remedy:
        """Return the remedy without one of its steps."""
        kept = [each for each in self.steps if not each.is_one_of(step)]
        return reduce(Remedy.then, kept) if kept else Remedy()

    def is_one_of(self, *remedies: Remedy) -> bool:
        """Tell whether this remedy has the same parts as one of those."""
        return any(self.parts == each.parts for each in remedies)

    def with_commands(self, change: Callable[[Advice], Advice]) -> Remedy:
        """Return the remedy with each command replaced by what `change` makes of it."""
        return Remedy(*(change(p) if isinstance(p, Advice) else p for p in self.parts))

    def for_repository(self, number: int) -> Remedy:
        """Return the remedy with the commands and variables of a backup repository."""
        if number == 1:
            return self
        parts = (
            replace(part, repository=number) if isinstance(part, BackupVariable) else part
            for part in self.parts
        )
        return Remedy(*parts).with_commands(lambda command: command.for_repository(number))

    def render(
        self,
        command: Callable[[Advice], str],
        words: Callable[[str], str] = str,
        again: str = Marker.AGAIN.value,
    ) -> Remedy:
        """Return the same remedy, with these forms of the commands, the words and Marker.AGAIN."""
        rendered = str.__new__(Remedy, _render(self.parts, command, words, again))
        rendered.parts = self.parts
        return rendered


def _render(
    parts: tuple[Part, ...],
    command: Callable[[Advice], str],
    words: Callable[[str], str],
    again: str,
) -> str:
    def text_of(part: Part) -> str:
        if isinstance(part, Marker):
            return again if part is Marker.AGAIN else part.value
        if isinstance(part, BackupVariable):
            return str(part)
        return command(part) if isinstance(part, Advice) else words(part)

    return "".join(map(text_of, parts))


NO_REMEDY = Remedy()
AGAIN = Remedy(Marker.AGAIN)


def inv(command: str, /, *arguments: object, env: str | None = None, **flags: object) -> Remedy:
    """Return the remedy that is one pgha command. The caller quotes values for a shell.

    A flag that is None or False is left out.

    >>> inv("drain", "db2", end=True), inv("init", from_="URI", f=True, follow=False)
    ('inv drain db2 --end', 'inv init --from URI -f')
    """
    return Remedy(Advice(command, tuple(_flag_words(flags)), env, tuple(map(str, arguments))))


def _flag_words(flags: Mapping[str, object]) -> Iterator[str]:
    for name, value in flags.items():
        if value is not None and value is not False:
            yield f"-{name}" if len(name) == 1 else f"--{name.strip('_').replace('_', '-')}"
            if value is not True:
                yield str(value)


def rewrite_advice(text: str, grammar: Grammar, show: Callable[[Advice], str]) -> str:
    """Return a message with each pgha command that it mentions formatted by `show`.

    "Then inv recovery -e b --node x." contains Advice("recovery", ("--node", "x"), "b").
    """
    parts, done = list[str](), 0
    for found in _COMMAND.finditer(text):
        if found.start() >= done and found[1] in grammar:
            advice, end = _parse_flags(text, found.end(), found[1], grammar[found[1]])
            parts += (text[done : found.start()], show(advice))
            done = end
    return "".join((*parts, text[done:]))


def _parse_flags(text: str, at: int, command: str, known: Mapping[str, bool]) -> tuple[Advice, int]:
    """Parse the flags that begin at index `at`; return the Advice and the index after it."""
    flags, env = list[str](), None
    while (flag := _FLAG.match(text, at)) and flag[1] in known:
        value = _VALUE.match(text, flag.end()) if known[flag[1]] else None
        at = (value or flag).end()
        if value and flag[1] in _ENV:
            (env,) = shlex.split(value[1])
        else:
            flags += (flag[1], value[1]) if value else (flag[1],)
    return Advice(command, tuple(flags), env), at


def with_env_flag(
    text: str, env: str | None, *, but: tuple[str, ...] = (), program: str = "inv"
) -> str:
    """Add a cluster to each command in a remedy or a message: `inv stop -e staging`.

    but: the commands to leave unchanged.
    """

    def show(advice: Advice) -> str:
        if advice.command in but:
            return advice.shown()
        return replace(advice, env=advice.env or env).shown(program, env_first=True)

    def in_words(words: str) -> str:
        return _COMMAND.sub(lambda found: show(Advice(found[1])), words)

    return text.render(show, in_words) if isinstance(text, Remedy) else in_words(text)
