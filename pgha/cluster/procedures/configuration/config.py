"""`config`: each setting in effect, and where it came from. No host is contacted."""

from __future__ import annotations

import re
from dataclasses import dataclass

from pgha.cluster.context import Context
from pgha.messages.errors import Usage
from pgha.settings.envfile import Assignment, parse_assignments
from pgha.settings.load import file_text
from pgha.settings.mistakes import format_location
from pgha.settings.resolution import resolve_variables
from pgha.settings.variables import BY_NAME, node_prefixes

_PER_NODE_VARIABLE = re.compile(r"(WITNESS|STANDBY_[0-9]+)_(?:SSH|IP|VOLUME_\w+)")


@dataclass(frozen=True)
class Setting:
    """One setting in effect.

    name: the variable's name.
    value: its value; `***` for a secret.
    origin: where the value came from: `default`, `environment`, `SECRETS_COMMAND`, or a file and
        line such as `env/prod.env:12`.
    """

    name: str
    value: str
    origin: str


def config(context: Context) -> tuple[Setting, ...]:
    """List the settings, except the variables of nodes that the cluster does not have.

    Raises Usage if the settings did not come from an env file on disk.
    """
    source, nodes = context.source, node_prefixes(context.settings)
    if source is None or not source.path.is_file():
        raise Usage("Cannot list the settings: they were not loaded from an env file on disk.")
    assignments, _ = parse_assignments(file_text(source.path, source.shown).removeprefix("\ufeff"))
    given, _ = resolve_variables(assignments, source.environ)
    masked = {name for name in _names_to_mask(assignments) & given.keys() if given[name].value}
    return tuple(
        Setting(
            name,
            "***" if name in masked else given[name].value or "",
            "default"
            if given[name].line is None
            else format_location(given[name].line, source.shown),
        )
        for name in BY_NAME
        if not (of := _PER_NODE_VARIABLE.fullmatch(name)) or of[1] in nodes
    )


def _names_to_mask(assignments: tuple[Assignment, ...]) -> set[str]:
    """Return the names of secret variables, and of variables that refer to one, even indirectly."""
    masked = {name for name, variable in BY_NAME.items() if variable.masked}
    for each in assignments:
        if masked.intersection(re.findall(r"\$\{(\w+)", each.value or "")):
            masked.add(each.name)
    return masked
