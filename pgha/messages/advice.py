"""Parses the pgha commands that messages suggest, and formats them for a given cluster.

Pure. Messages spell a command as the manual does (`inv recovery --node node-1`), since programs
receive them as strings. Before a message is shown to a user, each command in it is parsed into an
`Advice`, and only that class formats it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass

# As an error's `next`: repeat the failed command. Only the caller knows how it was typed.
AGAIN = "the same command again"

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
    flags: its arguments, quoted for a shell.
    env: the cluster, as `-e` takes it; None for the default cluster, or if none is concerned.
    """

    command: str
    flags: tuple[str, ...] = ()
    env: str | None = None

    def shown(self, program: str = "inv", prefix: str = "") -> str:
        """Return the command line.

        prefix: the namespace in which pgha's tasks are mounted, such as `db.`.
        """
        env = () if self.env is None else ("-e", shlex.quote(self.env))
        return " ".join((program, prefix + self.command, *self.flags, *env))


def rewrite_advice(text: str, grammar: Grammar, show: Callable[[Advice], str]) -> str:
    """Return the text with each pgha command in it formatted by `show`.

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
    """Add a cluster to each command in a text: `inv stop` becomes `inv stop -e staging`.

    but: the commands to leave unchanged.
    """

    def named(found: re.Match[str]) -> str:
        return found[0] if found[1] in but else Advice(found[1], env=env).shown(program)

    return _COMMAND.sub(named, text)


def for_repository(text: str, number: int) -> str:
    """Reword a text about the first backup repository, so that it is about repository `number`."""
    if number == 1:
        return text
    named = re.sub(r"\bBACKUP_(?=REPO|KE[YE]|EXPIRE|S3_|SFTP_|\*)", "BACKUP_2_", text)
    return re.sub(r"\binv (backups?|restore)\b(?! --repo)", r"inv \1 --repo 2", named)
