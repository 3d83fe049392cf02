"""Warnings about env file settings that are valid but probably unintended.

No I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from pgha.messages.plain_text import describe_stray_characters
from pgha.settings.envfile import parse_assignments
from pgha.settings.mistakes import COMMAND, SECRETS_COMMAND_LINE, Mask, format_location
from pgha.settings.resolution import (
    Overrides,
    overridden_variables,
    process_environment,
    resolve_variables,
    without_variables,
)
from pgha.settings.variables import BY_NAME, VARIABLES, Settings

# pgha variables that the user's shell may also set for PostgreSQL's own programs.
POSTGRES_SHELL_VARIABLES = ("PGPORT", "PGDATA")
# Matches a password that the user expects a shell or a secret manager to expand.
_SECRET_LOOKUP = re.compile(r"\$\(.+\)|`.+`|(op|vault|ref\+\w+)://.+|vault:.+|ENC\[.+\]")
# Matches what jq, yq, Go templates and scripts print for a missing key, with exit code 0.
_MISSING = re.compile(
    r"\W*(null|nil|none|undefined|no value|nan|false|object object)\W*|~|\{\}|\[\]", re.I
)


def env_file_warnings(text: str, *, source: str, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each valid but suspicious setting in a file or its environment."""
    text = text.removeprefix("\ufeff")
    if not text.strip():
        # A failed export or a full disk can leave an empty file.
        yield f"{source} is empty: every variable has its default."
    assignments, _ = parse_assignments(text)
    last = {each.name: each for each in assignments}
    for each in assignments:
        final = last[each.name]
        if each.name not in environ and each.value != final.value:
            yield (
                f"{source}:{final.line}: {each.name} is also set on line {each.line}; the last "
                "value is used."
            )
    for each in last.values():
        if each.note and each.name not in environ:
            yield f"{source}:{each.line}: {each.name}: {each.note}."
        masked = each.name in BY_NAME and BY_NAME[each.name].masked
        if each.cut and masked and each.name not in environ:
            yield (
                f"{source}:{each.line}: {each.name} is truncated at ' #', which starts a comment."
                " Put the value in quotes."
            )
    if isinstance(environ, Overrides):
        yield from environ.warnings
    given, _ = resolve_variables(assignments, environ)
    for name, by in given.items():
        if by.line is not None and by.value and (found := describe_stray_characters(by.value)):
            yield f"{format_location(by.line, source)}: {name} {found}."
        if (
            by.line
            and by.value
            and BY_NAME[name].kind.hidden
            and _SECRET_LOOKUP.fullmatch(by.value)
        ):
            where = format_location(by.line, source)
            yield f"{where}: {name} looks like a command or vault lookup, but is used literally."
        if by.value and BY_NAME[name].kind.hidden and _MISSING.fullmatch(by.value):
            yield (
                f"{format_location(by.line, source)}: {name} looks like a placeholder for a "
                "missing value "
                "(such as null), and is used literally. Check where the value comes from."
            )
        if by.line == SECRETS_COMMAND_LINE and name in last:
            yield f"{source}:{last[name].line}: {name} comes from {COMMAND}; this line is not used."
    names = (*POSTGRES_SHELL_VARIABLES, *overridden_variables(assignments, environ))
    here = {name: environ[name] for name in names if name in process_environment(environ)}
    theirs, _ = resolve_variables(assignments, without_variables(environ, *here))
    for name, value in here.items():
        if value != theirs[name].value:
            won, lost = Mask(given).shown(name), Mask(theirs).shown(name)
            over = COMMAND if theirs[name].line == SECRETS_COMMAND_LINE else source
            yield f"{won} comes from the environment and overrides {lost} from {over}."


def public_passwords(settings: Settings) -> tuple[str, ...]:
    """Return the password variables that still have their public default from env/default.env."""
    return tuple(
        each.name
        for each in VARIABLES
        if each.kind.hidden
        and each.default
        and getattr(settings, each.name.lower()) == each.kind.read(each.default)
    )


def default_password_warning(settings: Settings) -> str:
    """Return a warning about passwords that still have their public default, or ""."""
    names = public_passwords(settings)
    if not names:
        return ""
    *others, last = names
    named = f"{', '.join(others)} and {last} are" if others else f"{last} is"
    return f"{named} still the default, which is publicly known."
