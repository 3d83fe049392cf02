"""The current user's name, home directory and working directory.

In a container, the user may have only a numeric UID and no entry in the user database.
"""

from __future__ import annotations

import getpass
import os
from pathlib import Path

from pgha.messages.errors import Usage

# The home directory that Debian gives to accounts that have none.
_NO_HOME = "/nonexistent"


def user_name() -> str:
    """Return the current user's name, or the numeric UID if the user has no name."""
    try:
        return getpass.getuser()
    except OSError:
        return str(os.getuid())


def home() -> Path:
    """Return the current user's home directory, or /nonexistent if the user has none."""
    found = os.path.expanduser("~")
    return Path(_NO_HOME if found == "~" else found)


def current_directory() -> Path:
    """Return the working directory. Raises Usage if it has been deleted."""
    try:
        return Path.cwd()
    except FileNotFoundError:
        raise Usage(
            "The current directory has been deleted or replaced.",
            next="cd to your project's directory by its full path, and repeat the command",
        ) from None


def expand_home(path: str) -> Path:
    """Return `path` with a leading `~` expanded to the home directory."""
    return home() / path[2:] if path.startswith("~/") else Path(os.path.expanduser(path))
