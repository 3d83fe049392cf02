"""Runs SECRETS_COMMAND and parses its output as env lines.

Messages never show a value.
"""

from __future__ import annotations

import contextlib
import io
import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

from pgha.messages.errors import Usage
from pgha.messages.plain_text import InvalidText, decode_text
from pgha.settings.envfile import parse_assignments
from pgha.settings.mistakes import COMMAND, ENVIRONMENT, differs_by_one_typo
from pgha.settings.resolution import Overrides, process_environment, resolve_variables
from pgha.settings.variables import BY_NAME

_MAX_BYTES = 1_000_000
# The difflib cutoff at which POSTGRES_PASS matches POSTGRES_PASSWORD, but POSTGRES_HOST matches
# nothing.
_SIMILARITY_CUTOFF = 0.8
# The command may contain a token, so it is not passed as an argument, which the process list would
# show. The syntax check's output is discarded, because a shell's error quotes the line.
_SHELL = """printf '%s\\n' "$PGHA_COMMAND" | /bin/sh -n 2>/dev/null ||
    { echo 'SECRETS_COMMAND has a shell syntax error.' >&2; exit 2; }
eval "unset PGHA_COMMAND; $PGHA_COMMAND"
"""


class SecretsCommandError(ValueError):
    """The command failed or printed invalid output.

    The message is a predicate, which the caller appends to the command's name.
    """


def with_secrets(
    text: str, *, source: str, environ: Mapping[str, str], cwd: Path
) -> Mapping[str, str]:
    """Return the environment combined with the output of the file's SECRETS_COMMAND.

    The command is not run again if `environ` already has its output. Raises Usage.
    """
    shell = process_environment(environ)
    given = resolve_variables(parse_assignments(text.removeprefix("\ufeff"))[0], shell)[0][COMMAND]
    # The value is None if its line has an error, which `parse` reports.
    if not given.value:
        return shell
    if isinstance(environ, Overrides) and environ.command == given.value:
        return environ
    try:
        return Overrides(shell, given.value, *parse_output(_run_command(given.value, shell, cwd)))
    except SecretsCommandError as why:
        place = f"{source}:{given.line}" if given.line else f"the {ENVIRONMENT}"
        raise Usage(
            f"{COMMAND} in {place} {why}; no host was contacted.",
            details=(
                f"The command runs in {cwd}, and must print lines such as POSTGRES_PASSWORD=….",
            ),
        ) from None


def parse_output(output: bytes) -> tuple[dict[str, str], tuple[str, ...]]:
    """Return the pgha variables in the command's output, and any warnings.

    A `$` is literal. Raises SecretsCommandError.
    """
    # `dotenv_values` is unsuitable: it logs an invalid line and continues.
    from dotenv.parser import parse_stream

    try:
        text = decode_text(output)
    except InvalidText:
        raise SecretsCommandError("printed invalid UTF-8") from None
    found, others, warnings = dict[str, str](), dict[str, int](), list[str]()
    for key, value, original, error in parse_stream(io.StringIO(text)):
        # A parsed statement includes the blank lines above it.
        line = original.line + re.split(r"\S", original.string, maxsplit=1)[0].count("\n")
        if error or (key is not None and value is None):
            raise SecretsCommandError(f"printed something other than NAME=value on line {line}")
        if key is None or key == COMMAND:
            continue
        if key in BY_NAME:
            found[key] = value or ""
            warnings += _truncation_warnings(key, found[key], original.string)
        else:
            others[key] = line
    if not found:
        raise SecretsCommandError("printed no pgha variable" if text.strip() else "printed nothing")
    # `echo BACKUP_KEY=$(pass …)` exits with 0 even if `pass` fails.
    if empty := [name for name, value in found.items() if BY_NAME[name].kind.hidden and not value]:
        raise SecretsCommandError(f"printed an empty {' and '.join(empty)}")
    for key, line in others.items():
        warnings += _misspelling_warnings(key, line, found)
    return found, tuple(f"{COMMAND}: {each}" for each in warnings)


def _truncation_warnings(name: str, value: str, statement: str) -> Iterator[str]:
    """Warn if parsing shortened an unquoted value.

    `sops --output-type dotenv` quotes nothing.
    """
    raw = statement.partition("=")[2].rstrip("\r\n")
    if raw.lstrip().startswith(("'", '"')):
        return
    advice = "Make SECRETS_COMMAND put quotes around this variable's value."
    if raw.strip() != value:
        yield f"{name} is truncated at ' #', which starts a comment. {advice}"
    elif raw != value and BY_NAME[name].masked:
        yield f"{name} is read without the white space around it. {advice}"


def _misspelling_warnings(key: str, line: int, found: Mapping[str, str]) -> Iterator[str]:
    """Warn if a name such as NOTIFY_ULR or notifyUrl resembles a pgha variable."""
    import difflib

    plain = re.sub(r"[^A-Z0-9]", "", key.upper())
    known = {name.replace("_", ""): name for name in BY_NAME if name != COMMAND}
    slips = (
        [plain] if plain in known else [each for each in known if differs_by_one_typo(plain, each)]
    )
    for each in (slips or difflib.get_close_matches(plain, known, cutoff=_SIMILARITY_CUTOFF))[:1]:
        if slips or known[each] not in found:
            # The key may contain a secret: the parser reads `POSTGRES_PASSWORD:abc=` as a name.
            shown = key if slips or re.fullmatch(r"[A-Z_]+", key) else "the name"
            yield (
                f"{shown} in line {line} is not a pgha variable, and is ignored; did you mean"
                f" {known[each]}?"
            )


def _run_command(command: str, environ: Mapping[str, str], cwd: Path) -> bytes:
    """Run the command and return its standard output; standard error is inherited.

    There is no timeout, because the command may prompt the user.
    """
    try:
        with _command_stdin() as stdin:
            process = subprocess.Popen(
                _SHELL,
                shell=True,
                cwd=cwd,
                env={**os.environ, **environ, "PGHA_COMMAND": command},
                stdin=stdin,
                stdout=subprocess.PIPE,
            )
    except OSError as error:
        raise SecretsCommandError(f"cannot be started: {error.strerror}") from None
    with process:
        assert process.stdout is not None
        try:
            output = process.stdout.read(_MAX_BYTES + 1)
            if len(output) > _MAX_BYTES:
                raise SecretsCommandError("printed more than 1 MB")
            code = process.wait()
        except BaseException:
            process.terminate()
            raise
    if code:
        raise SecretsCommandError(
            f"failed with exit code {code}" if code > 0 else f"got signal {-code}"
        )
    return output


@contextlib.contextmanager
def _command_stdin() -> Iterator[int]:
    """Yield a descriptor for the command's standard input: the terminal, or /dev/null.

    pgha's own standard input may be a script or a dump that the command must not consume.
    """
    if os.isatty(0):
        yield 0
        return
    try:
        terminal = os.open("/dev/tty", os.O_RDWR)
    except OSError:
        terminal = os.open(os.devnull, os.O_RDONLY)
    try:
        yield terminal
    finally:
        os.close(terminal)
