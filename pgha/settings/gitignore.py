"""The .gitignore that `new` writes, and a matcher for existing .gitignore files.

No I/O.
"""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase

GITIGNORE = """\
# pgha's env files hold passwords. One with SECRETS_COMMAND may be let in: !/env/NAME.env
/env/*
!/env/*.postgresql.conf
!/env/*.checks.sql
!/env/*.ca.crt
# An application's DATABASE_URL, and the keys of TLS_FILES.
.env
*.key
# The scripts of undo contain your data.
undo-*.sql
__pycache__/
"""


def ignores(gitignore: str, path: str) -> bool:
    """Tell whether a .gitignore ignores a relative path, following gitignore(5).

    `*.env` and `/env/` ignore `env/prod.env`; `.env` and `/*.env` do not.
    """
    parts = path.split("/")
    for depth in range(1, len(parts) + 1):
        ignored = False
        for line in gitignore.splitlines():
            pattern = line.rstrip(" ").removeprefix("!")
            for_directories = pattern.endswith("/")
            if not pattern or line.startswith("#") or (for_directories and depth == len(parts)):
                continue
            anchored = pattern if "/" in pattern.rstrip("/") else f"**/{pattern}"
            if _matches(anchored.strip("/").split("/"), parts[:depth]):
                ignored = not line.startswith("!")
        # A file inside an ignored directory cannot be re-included.
        if ignored:
            return True
    return False


def _matches(pattern: Sequence[str], parts: Sequence[str]) -> bool:
    if not pattern or not parts:
        return not pattern and not parts
    if pattern[0] == "**":
        rest = pattern[1:]
        return not rest or any(_matches(rest, parts[at:]) for at in range(len(parts)))
    return fnmatchcase(parts[0], pattern[0]) and _matches(pattern[1:], parts[1:])
