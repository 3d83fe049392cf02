"""Turns `Settings` back into the variables of an env file. No I/O."""

from __future__ import annotations

from enum import Enum

from pgha.settings.locales import Locale
from pgha.settings.resolution import default_of, parse_value
from pgha.settings.variables import VARIABLES, Settings, Variable


def has_default(settings: Settings, variable: Variable) -> bool:
    default = variable.kind.read(default_of(variable, settings.volume_root))
    return variable.value_in(settings) == default


def _is_set(settings: Settings, variable: Variable) -> bool:
    return not variable.local and not has_default(settings, variable)


def public_variables(settings: Settings) -> dict[str, str]:
    """Return the cluster's variables that differ from their defaults, except the secret ones."""
    chosen = (each for each in VARIABLES if not each.masked and _is_set(settings, each))
    return {each.name: _as_text(each, getattr(settings, each.name.lower())) for each in chosen}


def secret_names(settings: Settings) -> list[str]:
    """Return the names of the cluster's secret variables that differ from their defaults."""
    return [each.name for each in VARIABLES if each.masked and _is_set(settings, each)]


def _as_text(variable: Variable, value: object) -> str:
    if isinstance(value, bool):
        texts = ("on", "true") if value else ("off", "false")
    elif isinstance(value, tuple):
        words = [each.name if isinstance(each, Locale) else str(each) for each in value]
        texts = (",".join(words), " ".join(words))
    else:
        text = str(value.value if isinstance(value, Enum) else value)
        texts = (text, text.removesuffix(".0"))
    return next((each for each in texts if parse_value(variable, each)[0] == value), texts[0])
