"""`db.create`: make a database and its owner, and hand the URL over once."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.advice import AGAIN
from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import on_primary, read_catalog
from pgha.cluster.procedures.databases.dotenv_file import KEY, DotenvFile
from pgha.cluster.procedures.dsn import all_forms
from pgha.commands import scram
from pgha.commands.base import Secret
from pgha.errors import Failed, PghaError, Refused
from pgha.limits import SQL_S
from pgha.operations.databases.catalog import Catalog
from pgha.operations.databases.create import Wanted, check, db_create, told
from pgha.operations.databases.psql import Psql
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan
from pgha.settings.dsn import with_password
from pgha.status.state import ClusterState


@dataclass(frozen=True)
class CreatedDatabase:
    """url: with the owner's password; None if the owner has kept its own, and in a dry run.
    written: the file that has got the URL."""

    name: str
    owner: str
    url: Secret | None
    written: Path | None
    outcome: Outcome


def create(
    context: Context,
    name: str,
    owner: str | None,
    write: Path | str | None,
    way: Mapping[str, bool],
    *,
    new_password: bool,
    dry_run: bool,
    tell: Callable[[CreatedDatabase], None] | None,
) -> CreatedDatabase:
    """Make what is lacking. way: the flags of `dsn`. `Cluster.db_create` explains the rest."""
    wanted = _with_password(name, name if owner is None else owner, new_password)
    check(context.settings, name, wanted.owner)
    file = None if write is None else DotenvFile(Path(write))
    has_url = file is None or file.check()
    # What can fail comes first. A dry run fetches no certificate.
    way = {**way, "inside": way["inside"] or dry_run}
    url = with_password(all_forms(context, wanted.owner, name, **way)["uri"], wanted.password)
    seen = list[tuple[Psql, Catalog]]()

    def plan(state: ClusterState) -> Plan:
        psql = on_primary(context, state)
        catalog = read_catalog(context, psql)
        seen.append((psql, catalog))
        planned = db_create(wanted, psql, catalog, state)
        if file is None or wanted.sets_password(catalog):
            return planned
        if not has_url or name not in catalog.databases:
            raise _no_url(wanted, file)
        return replace(planned, notes=(*planned.notes, f"{file.path} stays as it is."))

    with nullcontext() if dry_run else context.changing.locked_for_all("db.create"):
        outcome = context.changing.change("db.create", plan, dry_run=dry_run, hold=False)
        psql, catalog = seen[-1]
        made = CreatedDatabase(name, wanted.owner, None, None, outcome)
        if not dry_run and wanted.sets_password(catalog):
            made = replace(made, url=url, written=_written(file, url))
        if tell is not None:
            tell(made)
        return made if made.url is None else _marked_as_told(context, psql, made)


def _with_password(name: str, owner: str, new_password: bool) -> Wanted:
    password = secrets.token_hex(16)
    verifier = scram.verifier(password, secrets.token_bytes(16))
    return Wanted(name, owner, Secret(password), Secret(verifier), new_password)


def _no_url(wanted: Wanted, file: DotenvFile) -> Refused:
    error = Refused(
        f"The role {wanted.owner} exists and nobody can read its password back, so {file.path} "
        f"cannot get {KEY}. Nothing was changed.",
        details=("--new-password sets another one, and the old one stops working.",),
    )
    error.again = ("--new-password",)
    return error


def _written(file: DotenvFile | None, url: Secret) -> Path | None:
    if file is None:
        return None
    try:
        file.set(url)
    except Refused as error:
        raise Failed(f"The database is there, but {error.message}", next=AGAIN) from None
    return file.path


def _marked_as_told(context: Context, psql: Psql, made: CreatedDatabase) -> CreatedDatabase:
    """Take the owner's mark away. If that fails the URL works all the same, so it is returned."""
    try:
        context.access.reach.host(psql.node.name).run(told(made.owner, psql), timeout_s=SQL_S)
    except PghaError:
        note = (
            f"The URL works, but {psql.node.name} could not note that you have it: the same "
            "command again may set another password."
        )
        plan = replace(made.outcome.plan, notes=(*made.outcome.plan.notes, note))
        return replace(made, outcome=replace(made.outcome, plan=plan))
    return made
