"""Reads passwords from passfiles (PostgreSQL 17, "The Password File")."""

from __future__ import annotations

import re

from pgha.protocol import paths


def password_of(user: str) -> str:
    """Return a role's password from this node's passfile; "" if the role has no entry."""
    for line in paths.PGPASS.read_text().split("\n"):
        fields = [re.sub(r"\\(.)", r"\1", f) for f in re.findall(r"((?:\\.|[^:\\])*)(?::|$)", line)]
        if len(fields) > 4 and fields[3] == user:
            return fields[4]
    return ""


def last_password(text: str) -> str:
    """Return the last field of a one-line passfile, also of pcppass, which has one field fewer."""
    fields = re.findall(r"(?:\\.|[^:\\\n])+", text)
    return re.sub(r"\\(.)", r"\1", fields[-1]) if fields else ""
