"""Plans `user.rotate`: give a role's other login a password, and later disable the old login.

Does no I/O. Each change on the primary is one transaction that also records the new phase, so
repeating a command finishes an interrupted run.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from pgha.commands import docker, pgpool
from pgha.commands.base import Command, Secret
from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.commands.second_login import MARK, mirror_block, second_login_name
from pgha.commands.session import NO_LOGGING_SQL
from pgha.commands.synchronous_commit import NOT_WAITING_FOR_QUORUM
from pgha.limits import SQL_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations import users
from pgha.operations.databases.catalog import Catalog
from pgha.operations.databases.logins import (
    Logins,
    Phase,
    application_logins,
    login_obstacle,
    logins_of,
)
from pgha.operations.databases.psql import Psql, do_block
from pgha.operations.plan import Plan, Run, Stage, Step, stages, step_on_running_node, verb
from pgha.operations.poolers import wait_for_login_steps, wait_for_logout_steps
from pgha.protocol import verbs
from pgha.settings.load import Settings
from pgha.status.state import ClusterState, NodeState

# Fails if a line of the file begins with the input.
_NOT_LISTED = 'IFS= read -r it; export it; awk \'index($0, ENVIRON["it"]) == 1 {exit 1}\' "$1"'
_UNSEEN_CLIENTS = (
    "A client that connects only now and then, such as a cron job, may not have been noticed."
)

# The descriptions of each login's clients.
Clients = Mapping[str, Sequence[str]]


@dataclass(frozen=True)
class Issue:
    """A new password for one of a role's logins.

    logins: the role's state while the password has not been shown.
    """

    logins: Logins
    password: Secret
    verifier: Secret


def select_roles(catalog: Catalog, settings: Settings, names: Sequence[str] | None) -> list[Logins]:
    """Return the logins of the named roles, or with None those of all applications.

    Raises Refused for a name that is not a role's.
    """
    if names is None:
        return application_logins(catalog, settings)
    for name in names:
        if name not in catalog.roles:
            raise Refused(f"There is no role {name}.", next=inv("user.list"), unchanged=True)
        refuse_second_login(catalog, name, "user.rotate")
    return [logins_of(catalog, name) for name in dict.fromkeys(names)]


def refuse_second_login(catalog: Catalog, name: str, command: str) -> None:
    """Raise Refused if a command was given a second login instead of its role."""
    if role := catalog.second_logins().get(name):
        raise Refused(
            f"{name} is the second login of the role {role}. Name the role instead.",
            next=inv(command, shlex.quote(role)) if command == "user.rotate" else inv("user.list"),
            unchanged=True,
        )


def start_obstacle(logins: Logins, catalog: Catalog) -> Refused | None:
    """Return why a role cannot get a new URL; None if it can."""
    name, second = logins.name, second_login_name(logins.name)
    next: str = inv("user.list")
    if why := pgpool.name_problem(name):
        why = f"Pgpool-II cannot use its name. {why.rstrip('.')}"
    elif not logins.has_password:
        why, next = "it has no password", inv("user.password", shlex.quote(name))
    elif logins.phase is Phase.FINISHING:
        why, next = "the previous --finish did not complete", finish_command([logins])
    elif logins.second is None and second in catalog.roles:
        why = f"another role has the name of its second login, {second}"
        next = Remedy("rename that role, or run ", inv("user.delete", shlex.quote(second)))
    elif not (why := login_obstacle(logins.role)):
        return None
    return Refused(f"The role {name} cannot get a new URL: {why}.", next=next, unchanged=True)


def next_logins(logins: Logins) -> Logins:
    """Return a role's state once its new login has a password that has not been shown."""
    to_second = logins.to_second if logins.is_under_way else not logins.to_second
    return replace(logins, phase=Phase.UNSHOWN, to_second=to_second)


def needs_password(logins: Logins, clients: Clients, *, renew: bool, force: bool) -> bool:
    """Tell whether to issue a password. One that is in use is replaced only with `force`.

    renew: the user has lost the URL of the rotation that is under way.
    Raises Refused if `renew` would lock clients out.
    """
    if not logins.is_under_way:
        return True
    using = () if force else clients.get(logins.new, ())
    if renew and using:
        error = Refused(
            f"These clients use the new URL of {logins.name}, which --new-password would end:",
            details=(*using, "Copy the URL from one of them, or add --force."),
            unchanged=True,
        )
        error.again = ("--force",)
        raise error
    return renew or (logins.phase is Phase.UNSHOWN and not using)


def file_lacks_new_url(logins: Logins, file: str) -> Refused:
    """Return the error for a dotenv file that cannot get a URL which was issued earlier."""
    error = Refused(
        f"{logins.name} already has a new URL, whose password pgha cannot write to {file} now.",
        details=(
            f"Put the user name {logins.new} and that password into the file's URL, or add "
            "--new-password to replace them.",
        ),
        unchanged=True,
    )
    error.again = ("--new-password",)
    return error


def start(issues: Sequence[Issue], kept: Sequence[Logins], psql: Psql, state: ClusterState) -> Plan:
    """Plan new passwords. When the plan ends, they work at every address.

    kept: the roles whose rotation is under way, and keeps its new URL.
    """
    everyone = [*(each.logins for each in issues), *kept]
    notes = [
        f"{each.name} already has a new URL, with the user name {each.new}. If you have lost it: "
        f"{inv('user.rotate', shlex.quote(each.name), new_password=True)}"
        for each in kept
    ]
    if everyone:
        notes.append(
            "The old and the new URL both work. When all clients have the new one: "
            f"{finish_command(everyone)}"
        )
    planned = list(stages(*(_mirror_step(each, psql) for each in kept if each.differs)))
    if not issues:
        title = "No role needs a new URL" if kept else "No application's role has a password"
        return Plan(title, tuple(planned), notes=tuple(notes))
    for each in issues:
        login = each.logins.new
        planned += stages(
            psql.step(f"Set a password for {login}", psql.script(_issue_sql(each))),
            users.set_pgpool_password_steps(state, login, each.password),
        )
    last = issues[-1]
    has_verifier = (
        f"EXISTS (SELECT FROM pg_authid WHERE rolname = {quote_literal(last.logins.new)}"
        f" AND rolpassword = {quote_literal(last.verifier.reveal())})"
    )
    replayed = tuple(
        _wait_step(f"Wait until {n.name} accepts the new URL", n, has_verifier, psql, state)
        for n in _servers(state)
        if n is not state.primary
    )
    # Standbys and poolers get the changes in order, so the last one shows that they have all.
    planned += stages(replayed, wait_for_login_steps(state, last.logins.new, last.verifier))
    return Plan(
        f"Issue a new URL for {_names([each.logins for each in issues])}",
        tuple(planned),
        notes=(*users.unreachable_pgpool_notes(state), *notes),
    )


def _issue_sql(issue: Issue) -> Secret:
    logins = issue.logins
    role, second = map(quote_identifier, (logins.name, second_login_name(logins.name)))
    create = f"CREATE ROLE {second}; GRANT {role} TO {second} WITH INHERIT TRUE, SET TRUE;\n"
    # Otherwise a repeated `db.create` would replace both passwords.
    unmark = f"COMMENT ON ROLE {role} IS NULL;\n"
    password = quote_literal(issue.verifier.reveal())
    return Secret(
        f"{NO_LOGGING_SQL}{create * (logins.second is None)}{unmark * logins.role.never_shown}"
        f"{do_block(mirror_block(logins.name))}\n{_state_sql(logins)}"
        f"ALTER ROLE {quote_identifier(logins.new)} PASSWORD {password};\n"
    )


def mark_shown_command(roles: Sequence[Logins], psql: Psql) -> Command:
    """Return the command which records that the user has these roles' new URLs."""
    return psql.script("".join(_state_sql(replace(each, phase=Phase.BOTH)) for each in roles))


def finish_command(roles: Sequence[Logins]) -> Remedy:
    return inv("user.rotate", *(shlex.quote(each.name) for each in roles), finish=True)


def require_new_urls(roles: Sequence[Logins], *, force: bool) -> None:
    """Raise Refused if finishing would leave a role without a password that the user knows."""
    for each in roles:
        if not each.new_has_password or (each.phase is Phase.UNSHOWN and not force):
            command = "user.password" if each.phase is Phase.FINISHING else "user.rotate"
            raise Refused(
                f"{each.name} has no new URL yet, because an earlier command was interrupted.",
                next=inv(command, shlex.quote(each.name)),
                unchanged=True,
            )


def absent_nodes(state: ClusterState) -> list[str]:
    """Return the nodes that cannot learn now that a password was removed."""
    current = {node.name for node in _servers(state)}
    stale = {node.name for node in state.topology.data_nodes} - current
    return [node.name for node in state.nodes if not node.answers or node.name in stale]


def require_all_nodes(state: ClusterState) -> None:
    """Raise Refused unless every node can be asked for its clients, and told of the change."""
    if absent := absent_nodes(state):
        raise Refused(
            f"--finish needs every node, but {_unavailable(absent)}.",
            details=("--force disables the old URL on the other nodes now.",),
            next=inv("status"),
            unchanged=True,
        )


def require_no_clients(roles: Sequence[Logins], clients: Clients) -> None:
    """Raise Refused, and name the clients, if an old login is in use."""
    if used := [each for each in roles if clients.get(each.old)]:
        error = Refused(
            f"Clients still use the old URL of {_names(used)}.",
            details=(
                *(client for each in used for client in clients[each.old]),
                "Give them the new URL, and repeat this command. --force disconnects them instead.",
            ),
            unchanged=True,
        )
        error.again = ()
        raise error


def finish(roles: Sequence[Logins], clients: Clients, psql: Psql, state: ClusterState) -> Plan:
    """Plan to disable the old logins, and to bring the second logins that remain up to date.

    While a node is absent, the rotation stays in the phase FINISHING.
    clients: those that lose their sessions.
    """
    open_, absent = [each for each in roles if each.is_under_way], absent_nodes(state)
    planned = list(stages(*(_mirror_step(e, psql) for e in roles if e.differs and e not in open_)))
    if not open_:
        title = "Update the second logins" if planned else "No rotation is under way"
        return Plan(title, tuple(planned))
    notes = list[str]()
    for each in open_:
        planned += stages(disable_step(each, psql), *_logout_stages(each.old, psql, state))
        if not absent:
            planned += stages(*_settle_steps(each, psql))
            notes.append(
                f"Every node rejects the old password of {each.name}, and its sessions have ended. "
                f"Applications log in as {each.new}."
            )
        notes += (f"Disconnected: {client}" for client in clients.get(each.old, ()))
    last = _UNSEEN_CLIENTS
    if absent:
        last = (
            f"The rotation is not finished: {_unavailable(absent)}, and may still accept the old "
            f"URL. When all nodes are back: {finish_command(open_)}"
        )
    return Plan(f"Disable the old URL of {_names(open_)}", tuple(planned), notes=(*notes, last))


def with_replacement(
    plan: Plan,
    names: Collection[str],
    unchanged: Collection[str],
    catalog: Catalog,
    psql: Psql,
    state: ClusterState,
) -> Plan:
    """Extend a plan that sets passwords, so that a role's new password is its only one.

    names: the logins that the plan gives a password. A second login among them stays.
    unchanged: those that have this password already.
    """
    if any(name not in catalog.roles for name in names):
        return plan  # Its first step refuses, so no login may be disabled before that.
    first, last, notes = list[Stage](), list[Stage](), list[str]()
    seconds = catalog.second_logins()
    for name in names:
        logins = logins_of(catalog, seconds.get(name, name))
        resumes = logins.phase is Phase.FINISHING and logins.new == name == logins.name
        if name in unchanged and not resumes:
            continue
        if logins.second and logins.second.name not in names:
            # The recorded phase lets a repeated command see that this part is unfinished.
            disable, *rest = remove_second_login_stages(logins, psql, state)
            first, last = [*first, disable], [*last, *rest]
            notes.append(
                f"The login {logins.second.name} is removed. Log in as {name} from now on."
            )
    return replace(plan, stages=(*first, *plan.stages, *last), notes=(*plan.notes, *notes))


def with_deletion(plan: Plan, name: str, catalog: Catalog, psql: Psql, state: ClusterState) -> Plan:
    """Extend the plan of `user.delete`, so that it drops the second login after its check.

    Raises Refused if `name` is itself a second login.
    """
    refuse_second_login(catalog, name, "user.delete")
    if (second := catalog.second_login(name)) is None:
        return plan
    check, *rest = plan.stages
    free = replace(
        check[0],
        title=f"Check that {second.name} owns nothing",
        action=verb(verbs.SqlUserCheck(second.name, "free"), SQL_S),
    )
    removal = remove_second_login_stages(logins_of(catalog, name), psql, state)
    return replace(plan, stages=(check, (free,), *removal, *rest))


def disable_step(logins: Logins, psql: Psql) -> Step:
    """Return the step that removes the old login's password.

    The role keeps LOGIN, which `pgha psql --user` and pg_cron need.
    """
    text = f"ALTER ROLE {quote_identifier(logins.old)} PASSWORD NULL;\n"
    text += _state_sql(replace(logins, phase=Phase.FINISHING))
    return psql.step(f"Remove the password of {logins.old}", psql.script(text))


def remove_second_login_stages(
    logins: Logins, psql: Psql, state: ClusterState
) -> tuple[Stage, ...]:
    """Return the stages that disable a role's second login, end its sessions and drop it."""
    if logins.second is None:
        return ()
    back = replace(logins, to_second=False)
    logout = _logout_stages(back.old, psql, state)
    return stages(disable_step(back, psql), *logout, _drop_step(back, psql))


def _logout_stages(login: str, psql: Psql, state: ClusterState) -> Iterator[Stage]:
    """Yield the stages that make every server forget a removed password, and check that it has."""
    drop = verb(verbs.DoorUserDrop(login))
    yield tuple(
        step_on_running_node(f"Remove {login} from Pgpool-II on {n.name}", n.name, drop)
        for n in state.answering
    )
    yield wait_for_logout_steps(state, login)
    name = quote_literal(login)
    # A session on the local socket has not used the password. One that waits for the quorum must
    # not be signalled, or its commit would look successful.
    sessions = f"pg_stat_activity WHERE usename = {name} AND client_addr IS NOT NULL"
    ended = f"""CASE WHEN EXISTS (SELECT FROM pg_authid WHERE rolname = {name}
 AND rolpassword IS NOT NULL) THEN false ELSE (SELECT count(CASE WHEN {NOT_WAITING_FOR_QUORUM}
 THEN pg_terminate_backend(pid) ELSE false END) FROM {sessions}) = 0 END"""
    yield tuple(
        _wait_step(f"End the sessions of {login} on {node.name}", node, ended, psql, state)
        for node in _servers(state)
    )
    yield tuple(_unlisted_step(login, node.name, state) for node in state.answering)


def _unlisted_step(login: str, node: str, state: ClusterState) -> Step:
    line = pgpool.passwd_line(login, "")
    command = Command(("sh", "-c", _NOT_LISTED, "sh", str(pgpool.PASSWD_FILE)), line, "postgres")
    action = Run(
        (docker.exec_in(state.topology.node(node).container, command),),
        fails=f"Pgpool-II on {node} still has a password for {login}.",
    )
    return step_on_running_node(f"Check that Pgpool-II on {node} has no {login}", node, action)


def _settle_steps(logins: Logins, psql: Psql) -> Iterator[Step]:
    """Yield the last steps of a rotation."""
    if not logins.to_second:
        yield _drop_step(logins, psql)
        return
    text = do_block(mirror_block(logins.name)) + _state_sql(replace(logins, phase=Phase.SETTLED))
    yield psql.step(f"Record that {logins.new} is in use", psql.script(text))


def _drop_step(logins: Logins, psql: Psql) -> Step:
    """Return the step that drops the second login. It owns what it made after SET ROLE NONE."""
    assert logins.second is not None
    role, second = map(quote_identifier, (logins.name, logins.second.name))
    disown = f"REASSIGN OWNED BY {second} TO {role}; DROP OWNED BY {second};\n"
    return psql.step(
        f"Drop the login {logins.second.name}",
        *(psql.script(disown, database=name) for name in logins.second.used_in),
        psql.script(f"{disown}DROP ROLE {second};\n"),
    )


def _mirror_step(logins: Logins, psql: Psql) -> Step:
    title = f"Copy the settings of {logins.name} to {second_login_name(logins.name)}"
    return psql.step(title, psql.script(do_block(mirror_block(logins.name))))


def _wait_step(
    title: str, node: NodeState, condition: str, psql: Psql, state: ClusterState
) -> Step:
    """Return a step that waits until an SQL condition holds on a node."""
    there = replace(psql, node=state.topology.node(node.name))
    body = f"""BEGIN WHILE NOT ({condition}) LOOP
IF clock_timestamp() > now() + interval '{SQL_S:g} s' THEN
  RAISE 'Timed out after {SQL_S:g} s.';
END IF;
PERFORM pg_sleep(0.05), pg_stat_clear_snapshot();
END LOOP; END"""
    return there.step(title, there.script(Secret(NO_LOGGING_SQL + do_block(body))), primary=False)


def _servers(state: ClusterState) -> list[NodeState]:
    """Return the primary, and the standbys that stream from it."""
    data = (state.node(node.name) for node in state.topology.data_nodes)
    return [n for n in data if n.answers and (n is state.primary or state.streams(n.name))]


def _state_sql(logins: Logins) -> str:
    second = quote_identifier(second_login_name(logins.name))
    return f"COMMENT ON ROLE {second} IS '{MARK}{logins.state}';\n"


def _names(roles: Sequence[Logins]) -> str:
    return ", ".join(each.name for each in roles)


def _unavailable(nodes: Sequence[str]) -> str:
    return f"{' and '.join(nodes)} {'are' if len(nodes) > 1 else 'is'} down or not replicating"
