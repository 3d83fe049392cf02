"""`user.rotate`: change an application's password in two steps, between which both URLs work."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from pgha.cluster.context import Context
from pgha.cluster.procedures.access.dsn import (
    ConnectionStrings,
    UrlOptions,
    build_connection_strings,
)
from pgha.cluster.procedures.configuration.certificates import ensure_local_ca_file
from pgha.cluster.procedures.databases.catalog import psql_on_primary, read_catalog
from pgha.cluster.procedures.databases.dotenv_file import KEY, DotenvFile, database_in
from pgha.cluster.procedures.databases.login_clients import read_clients
from pgha.commands import scram
from pgha.commands.base import Command, Secret
from pgha.limits import SQL_S
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import PghaError, Refused, Usage
from pgha.operations import policies, users
from pgha.operations.apply.differences import POOL_RULES
from pgha.operations.databases import rotate as plans
from pgha.operations.databases.catalog import TEMPLATES, Catalog, check_name
from pgha.operations.databases.logins import (
    Logins,
    Phase,
    usual_database,
)
from pgha.operations.databases.psql import Psql
from pgha.operations.execute import Outcome, with_notes
from pgha.operations.plan import Plan
from pgha.protocol import paths
from pgha.provision import pooler
from pgha.provision.allow import omits_second_login
from pgha.settings.dsn import URL_OF, rails8_databases
from pgha.settings.dsn_notes import missing_host_warnings
from pgha.settings.placing import write_public_file
from pgha.status.state import ClusterState

_KEEP_OPTIONS = (
    "If an application's URL has another format or further options, such as sslmode=verify-full, "
    "keep them: replace only its user name and password."
)


@dataclass(frozen=True)
class RotatedUsers:
    """The result of `Cluster.user_rotate`.

    urls: the new URL, with its password, of each role that got one in this call.
    logins: the user name in the new URL of each role whose rotation is under way.
    written: the dotenv file to which the URL was written; None if no URL was written.
    outcome: the plan, and the steps that were executed.
    snippets: each role's configuration in the requested form, if that form is not a URL.
    hints: advice for the user on how to use the URLs or the snippets.
    """

    urls: Mapping[str, Secret]
    logins: Mapping[str, str]
    written: Path | None
    outcome: Outcome
    snippets: Mapping[str, Secret] = field(default_factory=dict)
    hints: tuple[str, ...] = ()

    def __str__(self) -> str:
        return str(self.outcome)


@dataclass(frozen=True)
class UrlRequest:
    """Which URL to build, and where to put it. `Cluster.user_rotate` documents the fields."""

    options: UrlOptions
    form: str | None = None
    database: str | None = None
    write: Path | str | None = None

    @property
    def file(self) -> DotenvFile | None:
        return None if self.write is None else DotenvFile(Path(self.write))

    @property
    def chosen_form(self) -> str:
        form = self.form or "uri"
        return URL_OF.get(form, form) if self.file or form == "env" else form

    @property
    def keeps_address(self) -> bool:
        """Whether the file's own URL gets the new login, instead of being replaced."""
        is_plain = self.options == UrlOptions() and not (self.form or self.database)
        return is_plain and self.file is not None and bool(self.file.url().reveal())


@dataclass(frozen=True)
class _Start:
    """What the planner of the first step has decided.

    strings: the connection strings of the roles in `issues`; none in a dry run, or if the file
        keeps its address.
    """

    psql: Psql
    issues: Sequence[plans.Issue]
    kept: Sequence[Logins]
    strings: Mapping[str, ConnectionStrings]


def start(
    context: Context,
    names: Sequence[str] | str | None,
    request: UrlRequest,
    *,
    new_password: bool,
    force: bool,
    dry_run: bool,
    tell: Callable[[RotatedUsers], None] | None,
) -> RotatedUsers:
    """Issue a second URL for each role. See `Cluster.user_rotate`."""
    named = _checked_names(context, names)
    _check_request(context, named, request)
    decided = list[_Start]()

    def plan(state: ClusterState) -> Plan:
        psql = psql_on_primary(context, state)
        catalog = read_catalog(context, psql)
        roles, skipped = _startable_roles(context, catalog, named)
        doubtful = [each for each in roles if new_password or each.phase is Phase.UNSHOWN]
        clients = {} if force else _read_new_clients(context, psql, state, doubtful)
        due = [
            e for e in roles if plans.needs_password(e, clients, renew=new_password, force=force)
        ]
        kept = [each for each in roles if each not in due]
        if (file := request.file) and kept and not database_in(file.url(), (kept[0].new,)):
            raise plans.file_lacks_new_url(kept[0], str(file.path))
        issues = [_random_issue(plans.next_logins(each)) for each in due]
        _require_current_rules(
            context, state, [e.logins.name for e in issues if e.logins.to_second]
        )
        strings = _build_strings(context, catalog, issues, request, dry_run=dry_run)
        decided.append(_Start(psql, issues, kept, strings))
        planned = plans.start(issues, kept, psql, state)
        return replace(planned, notes=(*skipped, *planned.notes))

    with context.changing.locked_for_all("user.rotate", dry_run=dry_run):
        outcome = context.changing.change(policies.USER_ROTATE, plan, dry_run=dry_run, hold=False)
        roles = [*(each.logins for each in decided[-1].issues), *decided[-1].kept]
        result = RotatedUsers({}, {each.name: each.new for each in roles}, None, outcome)
        if not dry_run:
            for issue in decided[-1].issues:
                strings = decided[-1].strings.get(issue.logins.name)
                result = _deliver(context, result, issue, strings, request)
        if tell is not None:
            tell(result)
        unshown = [each for each in roles if each.phase is Phase.UNSHOWN and not dry_run]
        return _mark_shown(context, decided[-1].psql, unshown, result) if unshown else result


def finish(
    context: Context, names: Sequence[str] | str | None, *, force: bool, dry_run: bool
) -> Outcome:
    """Disable the old URL of each role. See `Cluster.finish_user_rotation`."""
    named = _checked_names(context, names)

    def plan(state: ClusterState) -> Plan:
        psql = psql_on_primary(context, state)
        roles = plans.select_roles(read_catalog(context, psql), context.settings, named)
        under_way = [each for each in roles if each.is_under_way]
        plans.require_new_urls(under_way, force=force)
        old = [each.old for each in under_way if each.phase is not Phase.FINISHING]
        clients: plans.Clients = {}
        notes: tuple[str, ...] = ()
        if under_way and not force:
            plans.require_all_nodes(state)
            plans.require_no_clients(under_way, read_clients(context, psql, old))
        elif not plans.absent_nodes(state):
            try:
                clients = read_clients(context, psql, old)
            except PghaError as error:
                notes = (f"The clients of the old URL could not be listed. {error.message}",)
        planned = plans.finish(roles, clients, psql, state)
        return replace(planned, notes=(*notes, *planned.notes))

    return context.changing.change(policies.USER_ROTATE, plan, dry_run=dry_run, hold=False)


def _checked_names(context: Context, names: Sequence[str] | str | None) -> Sequence[str] | None:
    named = [names] if isinstance(names, str) else names
    if named is not None and not named:
        raise Usage("No role was named.")
    for name in named or ():
        users.check(context.settings, name, None)
    return named


def _check_request(context: Context, names: Sequence[str] | None, request: UrlRequest) -> None:
    request.options.check(context.settings, request.chosen_form)
    if request.database is not None:
        check_name(request.database, but=TEMPLATES)
    if file := request.file:
        if names is None or len(names) > 1:
            raise Usage("--write takes one role, because a file has one DATABASE_URL.")
        file.check()


def _startable_roles(
    context: Context, catalog: Catalog, names: Sequence[str] | None
) -> tuple[list[Logins], list[str]]:
    """Return the roles that can get a new URL, and notes on those that `--all` leaves out.

    Raises Refused if a named role cannot.
    """
    roles, notes = list[Logins](), list[str]()
    for each in plans.select_roles(catalog, context.settings, names):
        if (obstacle := plans.start_obstacle(each, catalog)) is None:
            roles.append(each)
        elif names is None:
            notes.append(f"Warning: {obstacle.message} Next: {obstacle.next}")
        else:
            raise obstacle
    return roles, notes


def _read_new_clients(
    context: Context, psql: Psql, state: ClusterState, roles: Sequence[Logins]
) -> plans.Clients:
    """Return the clients of those new logins whose password is about to be replaced."""
    issued = [e.new for e in roles if e.is_under_way and e.new_has_password]
    if issued and (absent := plans.absent_nodes(state)):
        raise Refused(
            f"Cannot tell whether clients of {' and '.join(absent)} already use the new URL.",
            details=("--force replaces that URL regardless.",),
            next=inv("status"),
            unchanged=True,
        )
    return read_clients(context, psql, issued)


def _random_issue(logins: Logins) -> plans.Issue:
    password = secrets.token_hex(16)
    verifier = scram.verifier(password, secrets.token_bytes(16))
    return plans.Issue(logins, Secret(password), Secret(verifier))


def _require_current_rules(context: Context, state: ClusterState, roles: Sequence[str]) -> None:
    """Raise Refused if a node's access rules would admit a role but not its second login."""
    for node in state.answering if roles else ():
        for rules in _read_rules(context, node.name):
            if omitted := [role for role in roles if omits_second_login(rules, role)]:
                raise Refused(
                    f"An earlier release wrote the ALLOW rules of {node.name}, which would reject "
                    f"the new URL of {omitted[0]}.",
                    next=Remedy(inv("apply")).then(AGAIN),
                    unchanged=True,
                )


def _read_rules(context: Context, node: str) -> list[str]:
    script = 'for each; do [ ! -e "$each" ] || cat "$each" || exit; printf "\\0"; done'
    words = ("sh", "-c", script, "sh", str(paths.CLIENTS_HBA), POOL_RULES, pooler.RULES)
    container = context.access.reach.container(node)
    return container.run(Command(words, user="postgres"), timeout_s=SQL_S).stdout.split("\0")


def _build_strings(
    context: Context,
    catalog: Catalog,
    issues: Sequence[plans.Issue],
    request: UrlRequest,
    *,
    dry_run: bool,
) -> dict[str, ConnectionStrings]:
    """Do everything for the URLs that can fail, before anything is changed."""
    found, file = dict[str, ConnectionStrings](), request.file
    if request.database is not None:
        catalog.database(request.database)
    for logins in (each.logins for each in issues):
        in_file = file and database_in(file.url(), (logins.old, logins.new))
        if file and file.url().reveal() and not in_file:
            raise Refused(
                f"{KEY} in {file.path} is not a URL with a password of {logins.name}.",
                next=Remedy("remove it from the file, or leave out --write"),
                unchanged=True,
            )
        if not dry_run and not request.keeps_address:
            database = request.database or in_file or usual_database(catalog, logins.name)
            beside = file.path.parent if file else None
            found[logins.name] = build_connection_strings(
                context, logins.new, database, request.chosen_form, request.options, beside
            )
    return found


def _deliver(
    context: Context,
    result: RotatedUsers,
    issue: plans.Issue,
    strings: ConnectionStrings | None,
    request: UrlRequest,
) -> RotatedUsers:
    """Add one role's URL to the result, and write it to the dotenv file."""
    logins, form, file = issue.logins, request.chosen_form, request.file
    urls = dict[str, Secret]()
    if file:
        database = database_in(file.url(), (logins.old, logins.new)) or ""
        known = {KEY: database, **rails8_databases(database)}
        urls = file.with_login((logins.old, logins.new), known, logins.new, issue.password)
    if strings:
        texts = strings.forms(issue.password)
        urls[KEY] = Secret(texts["uri" if form in URL_OF else form])
        snippet = {logins.name: Secret(texts[form])} if form in URL_OF else {}
        hints = (*result.hints, *missing_host_warnings(strings.door, form), *strings.notes(form))
        hints += (_KEEP_OPTIONS,) * (request.form is None and file is None)
        result = replace(
            result, snippets={**result.snippets, **snippet}, hints=tuple(dict.fromkeys(hints))
        )
    result = replace(result, urls={**result.urls, logins.name: urls[KEY]})
    if file is None:
        return result
    if strings and strings.verifies(form) and not strings.ca_error:
        authority = ensure_local_ca_file(context)
        write_public_file(file.path.with_name(authority.name), authority.read_text())
    file.set(urls.pop(KEY), urls)
    return replace(result, written=file.path)


def _mark_shown(
    context: Context, psql: Psql, roles: Sequence[Logins], result: RotatedUsers
) -> RotatedUsers:
    """Record that the user has the URLs. If that fails they still work, so only add a note."""
    try:
        command = plans.mark_shown_command(roles, psql)
        context.access.reach.host(psql.node.name).run(command, timeout_s=SQL_S)
    except PghaError:
        note = (
            "The new URL works, but pgha could not record that it was shown. Run this command "
            "again before --finish. It keeps the URL only if a client is connected with it."
        )
        return replace(result, outcome=with_notes(result.outcome, *result.outcome.plan.notes, note))
    return result
