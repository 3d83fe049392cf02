"""Refuses a restore that could run code of other roles as the superuser. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pgha.errors import Refused

FLAG = "--trust-owners"


def require_no_owner_code(found: Mapping[str, Sequence[str]]) -> None:
    """Raise Refused if any database has some. found: by database, the answer to `OWNER_CODE`."""
    lines = [f"Database {name}: {each}" for name, objects in found.items() for each in objects]
    if lines:
        error = Refused(
            "Restoring these objects could run other users' code as a superuser.",
            details=(
                *lines,
                f"If you trust the listed objects and the functions they call, add {FLAG}.",
            ),
            unchanged=True,
        )
        error.again = (FLAG,)
        raise error
