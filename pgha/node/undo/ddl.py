"""Says which relations a transaction dropped, truncated or altered. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from pgha.node.undo.pg_class import Edit


def actions(
    edits: Sequence[Edit], touched: Collection[int], *, changes_columns: bool
) -> Iterator[tuple[str, int]]:
    """Yield an action and an OID for each relation that existed before the transaction.

    edits: of pg_class. touched: other relations whose definition changed. changes_columns: it
    updated pg_attribute, which tells ALTER TYPE from VACUUM FULL.
    """
    created = {new.oid: new.name for old, new in edits if new and not old}
    transient = set(created.values())
    found = dict.fromkeys(touched, "altered")
    for old, new in edits:
        if old is None:
            continue
        if new is None:
            found[old.oid] = "dropped"
        elif new.file == old.file or new.tablespace != old.tablespace:
            found.setdefault(old.oid, "altered")
        elif f"pg_temp_{old.oid}" not in transient:
            found[old.oid] = "truncated" if old.kind == "r" else "rewrote"
        elif found.get(old.oid) != "truncated":
            found[old.oid] = "altered" if changes_columns else "rewrote"
    return ((action, oid) for oid, action in found.items() if oid not in created)
