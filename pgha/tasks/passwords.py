"""Validates role names, and reads passwords from an argument, a file or a prompt."""

from __future__ import annotations

import sys

from pgha.commands.base import Secret
from pgha.messages.errors import Usage
from pgha.messages.plain_text import InvalidText, decode_text, describe_stray_characters
from pgha.settings.role_list import parse_roles
from pgha.tasks.terminal import PROMPT

# No password is longer. The limit keeps a wrong file, such as a disk image, from being read whole.
MAX_BYTES = 65_536
MAX_LIST_BYTES = 16 * 1024 * 1024

NOT_UTF_8 = "The password is not valid UTF-8."


def validate_name(name: str) -> str:
    """Return a role or database name unchanged if it is valid.

    Raises Usage if it is empty, not UTF-8, or a flag that Invoke mistook for a name.
    """
    if name.startswith("-"):
        raise Usage(f"Invalid name '{name}': it must not begin with '-'.")
    if not name:
        raise Usage("The name is empty.")
    if not _is_valid_utf_8(name):
        raise Usage("The name is not valid UTF-8.")
    return name


def read_password(argument: str | None, file: str | None, *, dry_run: bool) -> Secret:
    """Return the password from the argument, the file or a prompt.

    A dry run does not prompt, since its commands never show the password.

    Raises Usage if the password is missing, empty or given twice.
    """
    if argument is not None and file is not None:
        raise Usage("The password was given twice: as an argument and with --password-file.")
    if argument is not None:
        return _validate_password(argument)
    if file is not None and not (file == "-" and at_a_terminal()):
        return _validate_password(_read_password_file(file))
    if dry_run:
        return Secret("not asked for in a dry run")
    if not at_a_terminal():
        raise Usage(
            "No password was given, and there is no terminal to prompt for one.",
            details=(
                "--password-file FILE reads it from a file, --password-file - from standard input",
            ),
        )
    return _validate_password(_prompt_twice())


def _validate_password(password: str) -> Secret:
    if not password:
        raise Usage("The password is empty.")
    if not _is_valid_utf_8(password):
        raise Usage(NOT_UTF_8)
    if "\0" in password:
        raise Usage("The password contains a NUL character, which PostgreSQL does not accept.")
    return _secret_with_warning(password)


def _secret_with_warning(password: str) -> Secret:
    """Wrap a password as a Secret, and warn if it has a likely mistake such as a trailing space."""
    if "\n" not in password and (found := describe_stray_characters(password)):
        print(f"The password {found}.", file=sys.stderr)
    return Secret(password)


def _is_valid_utf_8(text: str) -> bool:
    """Tell whether a string came from valid UTF-8; Python keeps invalid bytes as surrogates."""
    return not any("\ud800" <= character <= "\udfff" for character in text)


def at_a_terminal() -> bool:
    """Tell whether standard input is a terminal.

    It may also have been closed (`<&-`).
    """
    return sys.stdin is not None and sys.stdin.isatty()


def prompt_secret(text: str) -> Secret:
    """Prompt for a secret without echoing it; empty at the end of input."""
    try:
        return _secret_with_warning(_read_hidden(text))
    except EOFError:
        return Secret("")


def _read_hidden(prompt: str) -> str:
    """Read a line from the terminal without echoing it.

    Raises EOFError at the end of input.
    """
    import getpass

    try:
        with PROMPT:
            typed = getpass.getpass(prompt, sys.stderr)
    except UnicodeDecodeError:
        # The terminal has another encoding, or backspace erased half a character (stty -iutf8).
        raise Usage(NOT_UTF_8) from None
    if not _is_valid_utf_8(typed):
        raise Usage(NOT_UTF_8)
    return typed


def _prompt_twice() -> str:
    try:
        first, second = _read_hidden("Password: "), _read_hidden("Repeat the password: ")
    except EOFError:
        raise Usage("No password was given.") from None
    if first != second:
        raise Usage("The passwords do not match.", unchanged=True)
    return first


def read_role_passwords(file: str | None, *, dry_run: bool) -> dict[str, Secret]:
    """Read roles and their passwords from a file (`-`: standard input), or prompt for each.

    Raises Usage if no role is given or the list is malformed.
    """
    if file is not None and not (file == "-" and at_a_terminal()):
        return parse_roles(_read_text_file(file, "list of roles", MAX_LIST_BYTES))
    if not at_a_terminal():
        raise Usage(
            "No list of roles was given, and there is no terminal to prompt for one.",
            details=("--file FILE reads 'name password' lines, --file - from standard input",),
        )
    found: dict[str, Secret] = {}
    while name := _prompt_role_name():
        found[validate_name(name)] = (
            Secret("not asked for in a dry run") if dry_run else _validate_password(_prompt_twice())
        )
    if not found:
        raise Usage("No role was given.")
    return found


def _prompt_role_name() -> str:
    with PROMPT:
        print("Role (leave empty to finish): ", end="", file=sys.stderr, flush=True)
        return sys.stdin.readline().removesuffix("\n")


def _read_password_file(file: str) -> str:
    """Read a password file, without trailing newlines: `password_problem` allows none."""
    return _read_text_file(file, "password file", MAX_BYTES).rstrip("\r\n")


def _read_text_file(file: str, what: str, max_bytes: int) -> str:
    try:
        if file == "-":
            if sys.stdin is None:
                raise Usage(f"There is no standard input to read the {what.split()[0]} from.")
            data = sys.stdin.buffer.read(max_bytes + 1)
        else:
            with open(file, "rb") as opened:
                data = opened.read(max_bytes + 1)
        text = decode_text(data)
    except OSError as error:
        why = error.strerror or type(error).__name__
        raise Usage(f"The {what} {file} cannot be read: {why}.") from None
    except InvalidText as no_text:
        raise Usage(f"The {what} {file} is not valid UTF-8: it seems to be {no_text}.") from None
    if len(data) > max_bytes:
        raise Usage(f"The {what} {file} is larger than {max_bytes} bytes.")
    return text
