"""What `source_inspection` finds on the source server of a copy or a move."""

from __future__ import annotations

from typing import Any, TypedDict


class DatabaseFacts(TypedDict, total=False):
    """One database. If it is not `open`, it has only the keys up to `why`.

    used: it has objects of its own.
    owners: the roles that own its tables.
    settings: the server's settings that change results, as NAME=VALUE, if they are not pgha's.
    broken_triggers: those that use a schema which is not copied.
    """

    name: str
    open: bool
    bytes: int
    locales: list[str]
    limit: int
    why: str | None
    used: bool
    superuser: bool
    encoding: str
    money: str | None
    owner_code: list[str]
    owners: list[str]
    oids: list[str]
    unreadable: list[str]
    row_security: list[str]
    mappings: list[str]
    settings: list[str]
    broken_triggers: list[str]
    schemas: list[str]
    extensions: list[str]
    excluded_schemas: list[str]
    excluded_extensions: list[str]
    excluded_triggers: list[str]
    # For logical replication. A table has its name, why it is not published, and its size.
    tables: list[tuple[str, str, int]]
    published: list[int]
    # Unpublished tables that have a foreign key; and those that an index could identify.
    referencing: list[int]
    unique_keys: list[tuple[str, str]]
    # Functions that are called for replicated rows, and need a search path.
    unqualified: list[str]
    unreplicable: list[tuple[str, str, str]]  # Each with its kind, object and remedy.
    # Each session's role, its address if visible, and whether it is known to be unencrypted.
    clients: list[tuple[str, str | None, bool]]
    may_publish: bool
    owns: bool
    replica_triggers: list[str]


class ReplicationFacts(TypedDict):
    wal_level: str
    allowed: bool
    free_slots: int
    free_senders: int


class SourceServer(TypedDict, total=False):
    """The result of the verb `look_at`.

    limited_roles: the roles that are not superusers.
    extensions, locales: those in use that the image is missing.
    contents: an `Inventory`, as JSON.
    files: what physical replication depends on.
    """

    version: int
    user: str
    superuser: bool
    standby: bool
    pgha: bool
    provider: str
    next_xid: int
    md5: list[str]
    limited_roles: list[str]
    replication: ReplicationFacts
    databases: list[DatabaseFacts]
    other_databases: list[str]
    extensions: list[str]
    locales: list[str]
    tablespaces: list[str]
    contents: dict[str, Any]
    files: dict[str, Any]
