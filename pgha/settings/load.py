"""Loads `Settings` from an env file and the process environment, reporting all errors at once.

`parse` does no I/O; `load` finds and reads the file, and runs its SECRETS_COMMAND. The process
environment overrides that command's output, and both override the file.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from pathlib import Path

from pgha import time_scale
from pgha.messages.errors import Usage
from pgha.messages.plain_text import InvalidText, decode_text
from pgha.settings.consistency import find_conflicts
from pgha.settings.env_warnings import env_file_warnings, public_passwords
from pgha.settings.envfile import AmbiguousValue, Assignment, BadLine, Undefined, parse_assignments
from pgha.settings.mistakes import (
    COMMAND,
    Mask,
    Mistake,
    did_you_mean,
    is_misspelled_variable,
    location_to_report,
    usage_error,
)
from pgha.settings.resolution import Overrides, default_of, parse_value, resolve_variables
from pgha.settings.secrets_command import with_secrets
from pgha.settings.variables import BY_NAME
from pgha.settings.variables import VARIABLES as VARIABLES
from pgha.settings.variables import ImageDistribution as ImageDistribution
from pgha.settings.variables import LocaleProvider as LocaleProvider
from pgha.settings.variables import Mode as Mode
from pgha.settings.variables import Settings as Settings
from pgha.settings.variables import SynchronousMode as SynchronousMode
from pgha.settings.variables import Variable as Variable

# No env file is this large. The limit fails fast if a disk image is named by mistake.
_MAX_BYTES = 1_000_000


def parse(text: str, *, source: str, environ: Mapping[str, str]) -> Settings:
    """Parse an env file's text and the process environment into `Settings`.

    source: the file's name for error messages.

    Raises Usage with every error in its details.
    """
    assignments, bad = parse_assignments(text.removeprefix("\ufeff"))
    settings, mistakes = judged(assignments, bad, environ)
    if mistakes:
        raise usage_error(mistakes, source)
    return settings


def judged(
    assignments: tuple[Assignment, ...], bad: tuple[BadLine, ...], environ: Mapping[str, str]
) -> tuple[Settings, list[Mistake]]:
    """Build `Settings` from a file's assignments, and return them with every error found.

    Invalid values are replaced by defaults, so the settings must not be used if there are errors.
    """
    given, unclear = resolve_variables(assignments, environ)
    mask = Mask(given)
    lines = {each.name: each.line for each in assignments}
    mistakes = [
        Mistake(each.line, _describe_expansion_error(each, why, lines, mask))
        for each, why in unclear
    ]
    mistakes += _syntax_errors(bad, assignments, environ)

    values: dict[str, object] = {}
    wrong: set[str] = set()
    for each in VARIABLES:
        value, expected = parse_value(each, given[each.name].value)
        if value is None:
            # Substitute the default so that the other variables can still be checked for conflicts.
            wrong.add(each.name)
            value = each.kind.read(default_of(each, str(values.get("VOLUME_ROOT"))))
        if expected:
            sentence = f"{mask.shown(each.name)}: expected {expected}"
            mistakes.append(Mistake(given[each.name].line, sentence))
        values[each.name] = value
    settings = Settings(**{name.lower(): value for name, value in values.items()})  # type: ignore[arg-type]

    for clash in find_conflicts(settings):
        if not wrong.intersection(clash.names):
            sentence = f"{' and '.join(map(mask.shown, clash.names))}: {clash.expected}"
            mistakes.append(
                Mistake(location_to_report(given[each].line for each in clash.names), sentence)
            )
    if isinstance(environ, Overrides):
        # A misspelled name in the secret store must not create a cluster with a default password.
        missing = (name for name in public_passwords(settings) if name not in {*environ, *wrong})
        lacks = f"{COMMAND} did not print {{}}, and the default password is not used as a fallback"
        mistakes += (Mistake(given[COMMAND].line, lacks.format(name)) for name in missing)
    return settings, mistakes


def _describe_expansion_error(
    assignment: Assignment, why: Undefined | AmbiguousValue, lines: Mapping[str, int], mask: Mask
) -> str:
    if isinstance(why, AmbiguousValue):
        return f"{mask.shown(assignment.name)}: {why}"
    name, nothing = str(why.args[0]), "is not set above this line or in the environment"
    # A malformed ${…} may contain anything, even a password, so it is not shown.
    if BY_NAME[assignment.name].masked or not re.fullmatch(r"[A-Za-z_]\w*", name):
        return f"{mask.shown(assignment.name)}: a variable in ${{…}} {nothing}"
    below = f" (it is set on line {lines[name]})" if name in lines else ""
    return f"{mask.shown(assignment.name)}: ${{{name}}} {nothing}{below}"


def _syntax_errors(
    bad: tuple[BadLine, ...], assignments: tuple[Assignment, ...], environ: Mapping[str, str]
) -> list[Mistake]:
    """Return errors for invalid lines and unknown variable names."""
    mistakes = [Mistake(each.line, each.why) for each in bad]
    for each in assignments:
        known = each.name in BY_NAME
        if known and each.value is None:
            mistakes.append(Mistake(each.line, f"{each.name}: expected {each.name}=value"))
        elif not known and each.value is not None and re.fullmatch(r"[A-Za-z_]\w*", each.name):
            text = f"{each.name} is not a pgha variable{did_you_mean(each.name)}"
            mistakes.append(Mistake(each.line, text))
        elif not known:
            # The line may be the continuation of a password, so it is not shown.
            mistakes.append(Mistake(each.line, "expected NAME=value"))
    slips = (
        name for name in sorted(environ) if name not in BY_NAME and is_misspelled_variable(name)
    )
    return mistakes + [
        Mistake(0, f"{name} is not a pgha variable{did_you_mean(name)}") for name in slips
    ]


def load(
    env: str | None,
    *,
    environ: Mapping[str, str],
    cwd: Path,
    tell: Callable[[str], None] | None = None,
) -> Settings:
    """Load the settings from the env file that `find` selects.

    Raises Usage.

    tell: called with each warning about a valid but probably unintended setting.
    """
    return load_with_environment(env, environ, cwd, tell)[0]


def load_with_environment(
    env: str | None, environ: Mapping[str, str], cwd: Path, warn: Callable[[str], None] | None
) -> tuple[Settings, Mapping[str, str]]:
    """Return the same settings as `load`, and the environment with SECRETS_COMMAND's output."""
    time_scale.parse_factor(environ)
    path, shown = find(env, environ=environ, cwd=cwd)
    text = file_text(path, shown, details=_env_file_hints(cwd))
    environ = with_secrets(text, source=shown, environ=environ, cwd=project_directory(path, cwd))
    # Warn before parsing: a warning may explain an error, such as a PGPORT from the user's shell.
    if warn is not None:
        for remark in env_file_warnings(text, source=shown, environ=environ):
            warn(remark)
    return parse(text, source=shown, environ=environ), environ


def project_directory(file: Path, cwd: Path) -> Path:
    """Return the parent of an env file's env/ directory, or `cwd` if the file is elsewhere."""
    return file.parent.parent if file.parent.name == "env" and file != _bundled_env_file() else cwd


def find(env: str | None, *, environ: Mapping[str, str], cwd: Path) -> tuple[Path, str]:
    """Return the path of the env file that `-e` names, and its name for messages.

    A value with a slash is a path. Any other value is the NAME of env/NAME.env under `cwd`; if it
    ends in `.env`, it may also be a file in env/ or in `cwd`. Without `-e`, PGHA_ENV is used, and
    then `default`, which the package also ships. Raises Usage if the file does not exist.
    """
    chosen = env if env is not None else environ.get("PGHA_ENV") or "default"
    candidates = [chosen] if "/" in chosen else [f"env/{chosen}.env"]
    if "/" not in chosen and chosen.endswith(".env"):
        candidates += [f"env/{chosen}", chosen]
    for candidate in candidates:
        # Accept anything that exists, even a directory: reading it reports the problem.
        if chosen and exists(cwd / candidate):
            return cwd / candidate, candidate
    if chosen == "default":
        return _bundled_env_file(), "the package's env/default.env"
    said = " (PGHA_ENV)" if env is None else ""
    what = f"file {candidates[0]}" if chosen else "env file with an empty name"
    raise Usage(f"There is no {what}{said}.", details=_env_file_hints(cwd))


def exists(path: Path) -> bool:
    """Tell whether a path exists, even if it is not readable."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError, ValueError:
        # ValueError means that the name contains a NUL.
        return False
    except OSError:
        # Permission is denied or the name is too long; reading the file will report that.
        return True
    return True


def _bundled_env_file() -> Path:
    """Return the path of the bundled env/default.env.

    The file is next to the package in a checkout, and inside it in a wheel.
    """
    package = Path(__file__).resolve().parents[1]
    inside = package / "env" / "default.env"
    return inside if inside.exists() else package.parent / "env" / "default.env"


def _env_file_hints(cwd: Path) -> tuple[str, ...]:
    names = sorted({path.stem for path in cwd.glob("env/*.env")} | {"default"})
    return (
        f"available env files: {', '.join(names)}",
        "choose one with -e NAME (env/NAME.env), -e path/to/file, or PGHA_ENV",
    )


def file_text(path: Path, shown: str, details: tuple[str, ...] = ()) -> str:
    """Read a settings file as text.

    display_name: the file's name for messages.
    details: extra lines for the Usage that is raised if the file cannot be read.
    """
    try:
        with path.open("rb") as file:
            data = file.read(_MAX_BYTES + 1)
    except OSError as error:
        # Use only strerror: the full message would repeat the path in another form.
        why = error.strerror or type(error).__name__
        raise Usage(f"{shown} cannot be read: {why}.", details=details) from None
    if len(data) > _MAX_BYTES:
        raise Usage(f"{shown} is too large for a settings file.", details=details)
    try:
        return decode_text(data)
    except InvalidText as no_text:
        mistake = f"expected UTF-8 text, but this is {no_text}"
        raise usage_error([Mistake(no_text.at + 1, mistake)], shown) from None
