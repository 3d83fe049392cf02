"""`config`: each setting in effect, and where it came from. No host is contacted."""

from __future__ import annotations

import re
from dataclasses import dataclass

from pgha.cluster.context import Context
from pgha.errors import Usage
from pgha.settings.envfile import read
from pgha.settings.giving import given_by
from pgha.settings.load import file_text
from pgha.settings.mistakes import Given, place
from pgha.settings.variables import BY_NAME, births

_OF_A_NODE = re.compile(r"(WITNESS|STANDBY_[0-9]+)_(?:SSH|IP|VOLUME_\w+)")


@dataclass(frozen=True)
class Setting:
    """value: `***` for a secret. origin: `default`, `environment`, `SECRETS_COMMAND`, or
    `env/prod.env:12`."""

    name: str
    value: str
    origin: str


def config(context: Context) -> tuple[Setting, ...]:
    """List the variables, but for those of nodes that there are not. Raises Usage."""
    source, nodes = context.source, births(context.settings)
    if source is None or not source.path.is_file():
        raise Usage("These settings came from no file that can be read again.")
    assignments, _ = read(file_text(source.path, source.shown).removeprefix("\ufeff"))
    given, _ = given_by(assignments, source.environ)
    return tuple(
        Setting(name, _shown(name, given[name]), _origin(given[name], source.shown))
        for name in BY_NAME
        if not (of := _OF_A_NODE.fullmatch(name)) or of[1] in nodes
    )


def _shown(name: str, given: Given) -> str:
    """Hide a secret, and a value that is made of one."""
    names = (name, *re.findall(r"\$\{(\w+)", given.text))
    hidden = any(each in BY_NAME and BY_NAME[each].kind.hidden for each in names)
    return "***" if hidden and given.value else given.value or ""


def _origin(given: Given, file: str) -> str:
    return "default" if given.line is None else place(given.line, file)
