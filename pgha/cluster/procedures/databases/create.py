"""`db.create`: create a database and its owner, and reveal the URL with the password only once."""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import unquote

from pgha.cluster.context import Context
from pgha.cluster.procedures.access.dsn import ConnectionStrings, build_connection_strings
from pgha.cluster.procedures.access.dsn import UrlOptions as UrlOptions
from pgha.cluster.procedures.access.sql import run_privileged
from pgha.cluster.procedures.configuration.certificates import ensure_local_ca_file
from pgha.cluster.procedures.databases.catalog import psql_on_primary, read_catalog
from pgha.cluster.procedures.databases.dotenv_file import KEY, DotenvFile, password_in
from pgha.cluster.procedures.databases.extensions import plan_extensions
from pgha.commands import scram
from pgha.commands.base import Secret
from pgha.commands.second_login import second_login_name
from pgha.limits import SQL_S
from pgha.messages.causes import CORRECT_AND_REPEAT
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.operations import policies
from pgha.operations.databases.catalog import Catalog
from pgha.operations.databases.create import (
    DatabaseRequest,
    check,
    clear_password_mark_command,
    db_create,
)
from pgha.operations.databases.logins import current_login
from pgha.operations.databases.psql import Psql
from pgha.operations.execute import Outcome, with_notes
from pgha.operations.plan import Plan
from pgha.settings.dsn import URL_OF, rails8_databases
from pgha.settings.dsn_compose import Verbatim, default_env_file
from pgha.settings.dsn_notes import missing_host_warnings
from pgha.settings.extensions import canonical_name
from pgha.settings.locales import database_locale
from pgha.settings.placing import write_public_file
from pgha.settings.variables import Tls
from pgha.status.state import ClusterState

_REWRITE_HINT = (
    "The URL in the file has another address than this command would write. To rewrite it, add "
    "--for uri, or your driver's format."
)


@dataclass(frozen=True)
class CreatedDatabase:
    """The result of `Cluster.db_create`.

    name: the database's name.
    owner: the role that owns the database.
    url: the connection URL, with the owner's password. None in a dry run, or if the owner kept a
        password that pgha does not know.
    written: the dotenv file to which the URL was written; None if no URL was written.
    outcome: the plan, and the steps that were executed.
    snippet: the configuration in the requested form, if that form is not a URL.
    hints: advice for the user on how to use the URL or the snippet.
    compose: the lines for the application's Compose file; None in a dry run, or if the URL is not
        for containers.
    """

    name: str
    owner: str
    url: Secret | None
    written: Path | None
    outcome: Outcome
    snippet: Secret | None = None
    hints: tuple[str, ...] = ()
    compose: str | None = None

    def __str__(self) -> str:
        return str(self.outcome)


def create(
    context: Context,
    name: str,
    owner: str | None,
    write: Path | str | None,
    options: UrlOptions,
    *,
    form: str | None,
    new_password: bool,
    dry_run: bool,
    tell: Callable[[CreatedDatabase], None] | None,
    extensions: Sequence[str] = (),
    trust_owners: bool = False,
    locale: str | None = None,
) -> CreatedDatabase:
    """Create the database and its owner if they are missing.

    See `Cluster.db_create`.
    """
    wanted = _request(context, name, owner, locale, new_password, for_extensions=bool(extensions))
    others = rails8_databases(name) if form == "rails8" else {}
    for each in (name, *others.values()):
        check(context.settings, each, wanted.owner)
    file = None if write is None else DotenvFile(Path(write))
    has_url = file is None or file.check()
    rewrites = bool(form or options.proxy or options.ca_path or options.fail_fast)
    logins = (wanted.owner, second_login_name(wanted.owner)) if file and rewrites else ()
    in_url = {login: password_in(file.url(), login, name) for login in logins if file}
    kept_login, kept = next(((k, v) for k, v in in_url.items() if v), (None, None))
    form = form or "uri"
    form = URL_OF.get(form, form) if file or form == "env" else form
    # Do everything that can fail before changing anything. A dry run fetches no certificate.
    options.check(context.settings, form)
    beside = file.path.parent if file else None
    found = (
        None
        if dry_run
        else build_connection_strings(context, wanted.owner, name, form, options, beside)
    )
    in_file = _strings_in_file(context, file, wanted) if found and file and not rewrites else None
    seen = list[tuple[Psql, Catalog]]()
    asked = [canonical_name(word) for each in extensions for word in each.split(",") if word]

    def plan(state: ClusterState) -> Plan:
        psql = psql_on_primary(context, state)
        catalog = read_catalog(context, psql)
        seen.append((psql, catalog))
        added = plan_extensions(
            context, psql, catalog, name, wanted.owner, asked, trust_owners=trust_owners
        )
        planned = db_create(wanted, psql, catalog, state, tuple(others.values()), added)
        if file is None or wanted.sets_password(catalog):
            return planned
        if not has_url or name not in catalog.databases or (rewrites and kept is None):
            raise _unknown_password_error(wanted, file)
        what = f"The password in {file.path}" if kept else file.path
        return replace(planned, notes=(*planned.notes, f"{what} is unchanged."))

    with nullcontext() if dry_run else context.changing.locked_for_all("db.create"):
        outcome = context.changing.change(policies.DB_CREATE, plan, dry_run=dry_run, hold=False)
        psql, catalog = seen[-1]
        made = CreatedDatabase(name, wanted.owner, None, None, outcome)
        is_new = not dry_run and wanted.sets_password(catalog)
        if found:
            login = wanted.owner if is_new else kept_login or current_login(catalog, wanted.owner)
            found = replace(found, door=replace(found.door, user=login))
            delivery = _UrlDelivery(found, form, options, file, rewrites, in_file, others)
            made = _deliver_url(context, made, delivery, wanted.password if is_new else None, kept)
        if tell is not None:
            tell(made)
        return _mark_password_delivered(context, psql, made) if is_new else made


def _request(
    context: Context,
    name: str,
    owner: str | None,
    locale: str | None,
    new_password: bool,
    *,
    for_extensions: bool,
) -> DatabaseRequest:
    """Return what to create. Extensions alone leave an existing database to its owner."""
    if owner is None and for_extensions:
        owner = _current_owner(context, name)
    wanted = _request_with_random_password(name, name if owner is None else owner, new_password)
    if locale is None:
        return wanted
    return replace(wanted, locale=database_locale(locale, context.settings.locales))


@dataclass(frozen=True)
class _UrlDelivery:
    """How `db.create` hands the URL to the user.

    strings: the connection strings for the requested address and `form`.
    file: the dotenv file to write; None if the URL is only printed.
    rewrites: the user has asked for another URL than the one in the file.
    in_file: the connection strings for the address that the file has, if pgha recognizes it.
    others: the further databases of Rails 8, by their variables.
    """

    strings: ConnectionStrings
    form: str
    options: UrlOptions
    file: DotenvFile | None
    rewrites: bool
    in_file: ConnectionStrings | None
    others: Mapping[str, str]


def _deliver_url(
    context: Context,
    made: CreatedDatabase,
    delivery: _UrlDelivery,
    new_password: Secret | None,
    kept_password: Secret | None,
) -> CreatedDatabase:
    """Add the URL and the Compose lines to the result, and write the dotenv file."""
    strings, form, file = delivery.strings, delivery.form, delivery.file
    password = new_password or kept_password
    if password:
        made = _with_url(made, strings, form, password)
    if file is None:
        made = made if password else _with_placeholder_url(made, strings, form)
        return _with_compose_lines(made, strings, default_env_file(form))
    has_ca = strings.verifies(form) and not strings.ca_error
    authority = ensure_local_ca_file(context) if has_ca else None
    known = {KEY: made.name, **rails8_databases(made.name)}
    logins = made.owner, second_login_name(made.owner)
    urls = file.with_login(logins, known, made.owner, new_password) if new_password else {}
    own, is_plain = urls.pop(KEY, None), delivery.options == UrlOptions()
    described: ConnectionStrings | None = strings
    if not password or (own and not delivery.rewrites and is_plain):
        # The file keeps its address.
        described = delivery.in_file
        hints = described.notes("uri") if described else ()
        fits = _has_address(file.url().reveal(), *strings.door.addresses()[0])
        hints += () if fits or (described and is_plain) else (_REWRITE_HINT,)
        made = replace(made, url=own, snippet=None, hints=hints)
    urls |= _urls_for_databases(strings, delivery.others, password) if password else {}
    made = replace(made, written=_write_dotenv_file(file, made.url, urls, authority))
    return _with_compose_lines(made, described, file.path.name) if described else made


def _current_owner(context: Context, name: str) -> str | None:
    """Return the owner of a database; None if it does not exist or belongs to a superuser."""
    text = """SELECT rolname FROM pg_database JOIN pg_roles r ON r.oid = datdba
WHERE datname = %s AND NOT rolsuper"""
    return next((owner for (owner,) in run_privileged(context, text, (name,))), None)


def _with_url(
    result: CreatedDatabase, found: ConnectionStrings, form: str, password: Secret
) -> CreatedDatabase:
    texts, plan = found.forms(password), result.outcome.plan
    plan = replace(plan, notes=(*plan.notes, *missing_host_warnings(found.door, form)))
    return replace(
        result,
        url=Secret(texts["uri" if form in URL_OF else form]),
        snippet=Secret(texts[form]) if form in URL_OF else None,
        hints=found.notes(form),
        outcome=replace(result.outcome, plan=plan),
    )


def _with_placeholder_url(
    result: CreatedDatabase, found: ConnectionStrings, form: str
) -> CreatedDatabase:
    """Add the URL as a hint only, since scripts take anything on stdout for a working URL."""
    text = Verbatim(found.forms(Secret("PASSWORD"))[form])
    heading = f"Put the password of {found.door.user} in place of PASSWORD:"
    return replace(result, hints=(heading, text, *found.notes(form)))


def _with_compose_lines(
    result: CreatedDatabase, found: ConnectionStrings, env_file: str
) -> CreatedDatabase:
    lines = found.compose(env_file)
    hint = f"Compose reads DATABASE_URL from {env_file} beside compose.yaml, on the same host."
    return replace(result, compose=lines, hints=result.hints + (hint,) * bool(lines and env_file))


def _strings_in_file(
    context: Context, file: DotenvFile, wanted: DatabaseRequest
) -> ConnectionStrings | None:
    """Describe the URL that the file already has; None unless it is one for containers.

    If that URL is kept, the Compose lines must fit it, whatever flags it was written with.
    """
    url, topology, settings = file.url().reveal(), context.access.topology, context.settings
    is_pooled = _has_address(url, topology.pooler_alias, settings.pooler_port)
    if not is_pooled and not _has_address(url, topology.alias, settings.pgpool_port):
        return None
    ca = None if settings.tls is Tls.OFF else re.search(r"sslrootcert=([^&-][^&]*)", url)
    options = UrlOptions(pooler=is_pooled, inside=True, ca_path=unquote(ca[1]) if ca else None)
    return build_connection_strings(context, wanted.owner, wanted.name, "uri", options)


def _has_address(url: str, host: str, port: int) -> bool:
    return bool(port and re.search(rf"[@/=]{re.escape(host)}:{port}\b", url))


def _urls_for_databases(
    found: ConnectionStrings, databases: Mapping[str, str], password: Secret
) -> dict[str, Secret]:
    """Return a libpq URL for each of `databases`, under the same keys."""
    doors = {key: replace(found.door, database=name) for key, name in databases.items()}
    return {k: Secret(replace(found, door=d).forms(password)["libpq"]) for k, d in doors.items()}


def _request_with_random_password(name: str, owner: str, new_password: bool) -> DatabaseRequest:
    password = secrets.token_hex(16)
    verifier = scram.verifier(password, secrets.token_bytes(16))
    return DatabaseRequest(name, owner, Secret(password), Secret(verifier), new_password)


def _unknown_password_error(wanted: DatabaseRequest, file: DotenvFile) -> Refused:
    error = Refused(
        f"Cannot write {KEY} to {file.path}: the role {wanted.owner} already exists and its "
        "password cannot be retrieved.",
        details=(
            f"To keep the password, put the application's current URL into {file.path} as {KEY}, "
            "and run the same command again.",
            "--new-password sets a new password; the old one stops working.",
        ),
        unchanged=True,
    )
    error.again = ("--new-password",)
    return error


def _write_dotenv_file(
    file: DotenvFile, url: Secret | None, others: Mapping[str, Secret], authority: Path | None
) -> Path | None:
    """Write the URLs to the dotenv file, and return its path; None if there is no URL.

    The CA file is copied beside it even if the URL is unchanged, since the cluster may have a new
    CA.
    """
    try:
        if authority is not None:
            write_public_file(file.path.with_name(authority.name), authority.read_text())
        if url is None:
            return None
        file.set(url, others)
    except Refused as error:
        raise Failed(
            f"The database is ready, but {error.message}", next=CORRECT_AND_REPEAT
        ) from None
    return file.path


def _mark_password_delivered(
    context: Context, psql: Psql, result: CreatedDatabase
) -> CreatedDatabase:
    """Remove the marker on the owner role that says its password was not yet delivered.

    If that fails the URL still works, so the result is returned with a note.
    """
    try:
        context.access.reach.host(psql.node.name).run(
            clear_password_mark_command(result.owner, psql), timeout_s=SQL_S
        )
    except PghaError:
        note = (
            "The URL works, but pgha could not mark this command as finished. Running it again "
            "may reset the password."
        )
        return replace(result, outcome=with_notes(result.outcome, *result.outcome.plan.notes, note))
    return result
