"""Refuses a restore that could run other roles' code as the superuser.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pgha.messages.errors import Refused

FLAG = "--trust-owners"


def require_no_owner_code(found: Mapping[str, Sequence[str]]) -> None:
    """Raise Refused if restoring any database could run other roles' code as the superuser.

    found: the result of the query `OWNER_CODE`, by database.
    """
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
