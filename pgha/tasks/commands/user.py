"""The `user.*` commands, which manage the applications' roles and their passwords."""

from __future__ import annotations

import csv
import sys
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import Failed, Usage
from pgha.tasks.commands.dsn import URL_HELP, print_notes
from pgha.tasks.passwords import read_password, read_role_passwords, validate_name
from pgha.tasks.session import Session, Work, run_operation
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.cluster.procedures.databases.rotate import RotatedUsers

NAME_HELP = "The role's name."
PASSWORD_HELP = {
    "name": NAME_HELP,
    "password": "The password. Other users of this machine can see it in the process list: "
    "prefer the prompt or a file.",
    "password-file FILE": "Read the password from this file (-: standard input), without the"
    " trailing newline.",
}


@cluster_task(
    "user.create",
    group=Group.DATABASES,
    examples={
        "user.create shop -e prod": "Ask for the password, and create the role.",
        "user.create shop --password-file shop.pw -e prod": "Read the password from a file.",
        "user.create reports --reads shop,blog -e prod": "Create a role with read access to the "
        "databases shop and blog.",
    },
    trailing="password",
    help={
        **PASSWORD_HELP,
        "reads DATABASES": "Grant read access to all current and future tables in these databases"
        " (comma-separated).",
        "writes DATABASES": "Like --reads, but also grant INSERT, UPDATE and DELETE.",
    },
)
def create(
    c: Context,
    name: str,
    password: str | None = None,
    password_file: str | None = None,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    reads: str | None = None,
    writes: str | None = None,
) -> Work:
    """Create a login role, in PostgreSQL and Pgpool-II.

    Prompts for the password if none is given. An existing role is granted the privileges of --reads
    and --writes if the password matches.
    """
    name = _validate_name_and_password(name, password)
    read, written = _parse_database_list(reads, "--reads"), _parse_database_list(writes, "--writes")

    return run_operation(
        lambda cluster, how: cluster.user_create(
            name,
            read_password(password, password_file, dry_run=how.dry_run),
            dry_run=how.dry_run,
            reads=read,
            writes=written,
        )
    )


@cluster_task("user.list", group=Group.DATABASES, examples={"user.list -e prod": "List the roles."})
def list_(c: Context, env: str | None = None, json: bool = False) -> Work:
    """List the roles, what they own, and their access."""

    def work(session: Session) -> object:
        from pgha.tasks.tables import print_users

        with session.cluster() as cluster:
            found = cluster.user_list()
        print_users(found, session.printer)
        return found

    return work


@cluster_task(
    "user.password",
    group=Group.DATABASES,
    examples={"user.password shop -e prod": "Prompt for a new password for the role shop."},
    trailing="password",
    help=PASSWORD_HELP,
)
def password(
    c: Context,
    name: str,
    password: str | None = None,
    password_file: str | None = None,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Change a role's password in PostgreSQL and Pgpool-II.

    Prompts for the password if none is given. The old password stops working at once; `user.rotate`
    avoids that.
    """
    name = _validate_name_and_password(name, password)

    return run_operation(
        lambda cluster, how: cluster.user_password(
            name, read_password(password, password_file, dry_run=how.dry_run), dry_run=how.dry_run
        )
    )


@cluster_task(
    "user.passwords",
    group=Group.DATABASES,
    examples={
        "user.passwords --file roles.txt -e prod": "Give each role its password from roles.txt."
    },
    help={
        "file": "A file with 'name password' lines (-: standard input). Without it, the command"
        " asks for each role's password."
    },
)
def passwords(
    c: Context,
    file: str | None = None,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Set many passwords in PostgreSQL and Pgpool-II.

    Use it after restoring a dump with roles. For connections without TLS, Pgpool-II needs each
    role's password. Passwords that already match are kept, so it is safe to repeat.
    """
    return run_operation(
        lambda cluster, how: cluster.user_passwords(
            read_role_passwords(file, dry_run=how.dry_run), dry_run=how.dry_run
        )
    )


@cluster_task(
    "user.rotate",
    group=Group.DATABASES,
    examples={
        "user.rotate shop -e prod": "Print a new URL for shop. The old one keeps working.",
        "user.rotate shop --finish -e prod": "Disable the old URL, unless a client still uses it.",
        "user.rotate --all -e prod": "Print a new URL for every application's role.",
    },
    trailing="role",
    several=True,
    help={
        "role": "The roles.",
        "all": "Take every role that has a password, except the cluster's own.",
        "finish": "Disable the old URL. Refuses while clients use it, and names them.",
        "force": "With --finish or --new-password: continue although clients use the URL that stops"
        " working, or a node is down.",
        "new-password": "Replace the new URL of an unfinished rotation, if you have lost it.",
        "write FILE": "Update DATABASE_URL in this dotenv file instead of printing the URL.",
        "database NAME": "The database in the URL. Default: one that the role owns or may use.",
        "direct": "Print a URL that connects directly to the primary, bypassing Pgpool-II.",
        "pooler": "The URL connects through PgBouncer.",
        "inside": "Print a URL with the internal Docker network address, even if ports are "
        "published on the hosts (PUBLISH).",
        **URL_HELP,
    },
)
def rotate(
    c: Context,
    role: list[str] | None = None,
    all: bool = False,
    finish: bool = False,
    force: bool = False,
    new_password: bool = False,
    write: str | None = None,
    database: str | None = None,
    direct: bool = False,
    pooler: bool = False,
    inside: bool = False,
    for_: str | None = None,
    proxy: str | None = None,
    ca_path: str | None = None,
    fail_fast: bool = False,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Change an application's password without a failed login.

    Prints a second URL, with a random password that is shown only once, and another user name that
    acts as the same role. Both URLs work until --finish.
    """
    if bool(role) == all:
        raise Usage("Name the roles, or use --all, but not both.")
    names = None if all else [validate_name(each) for each in role or ()]
    if write is not None and (not write or write.startswith("-")):
        raise Usage("--write is missing its file name, such as .env.")
    for_url = (write, database, direct, pooler, inside, for_, proxy, ca_path, fail_fast)
    if finish and any((new_password, *for_url)):
        raise Usage("--finish prints no URL, so it takes none of the flags for one.")
    if finish:
        return run_operation(
            lambda cluster, how: cluster.finish_user_rotation(
                names, force=force, dry_run=how.dry_run
            )
        )

    def work(session: Session) -> RotatedUsers:
        printed_notes = list[str]()

        def tell(result: RotatedUsers) -> None:
            printed_notes.extend(result.outcome.plan.notes)
            _print_rotated(result, session)

        with session.cluster() as cluster:
            result = cluster.user_rotate(
                names,
                database=database,
                write=write,
                new_password=new_password,
                force=force,
                direct=direct,
                pooler=pooler,
                inside=inside,
                form=for_,
                proxy=proxy,
                ca_path=ca_path,
                fail_fast=fail_fast,
                dry_run=session.dry_run,
                tell=tell,
            )
        for note in result.outcome.plan.notes[len(printed_notes) :]:
            session.printer.say(note)
        return result

    return work


def _print_rotated(result: RotatedUsers, session: Session) -> None:
    from pgha.tasks.console import outcome_document

    printer = session.printer
    urls = {} if result.written else {role: url.reveal() for role, url in result.urls.items()}
    snippets = {role: text.reveal() for role, text in result.snippets.items()}
    if urls and sys.stdout is None:
        raise Failed("The new URL was not printed: stdout is closed.", next=printer.caller.again())
    if session.dry_run:
        printer.plan(result.outcome)
    elif printer.caller.as_json:
        own = {
            "urls": urls,
            "logins": dict(result.logins),
            "written": result.written and str(result.written),
            "snippets": snippets,
            "hints": list(map(printer.caller.typed, result.hints)),
        }
        printer.document(outcome_document(result.outcome, printer.caller) | own)
    else:
        printer.outcome(result.outcome)
        if urls:
            printer.say("Save this: each password is shown only once. The user name is new too.")
        for role, url in urls.items():
            heading = f"# {role}\n" * (len(urls) > 1)
            printer.text("url", heading + snippets.get(role, f"DATABASE_URL={url}"))
        if result.written:
            printer.say(f"DATABASE_URL is set in {result.written}.")
        print_notes(printer, result.hints)


@cluster_task(
    "user.delete",
    group=Group.DATABASES,
    examples={"user.delete shop -e prod": "Delete the role shop."},
    help={"name": NAME_HELP},
)
def delete(
    c: Context,
    name: str,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Delete a role, unless it owns something.

    If the role owns objects, the command refuses and lists them. Privileges granted by --reads and
    --writes are revoked.
    """
    name = validate_name(name)
    return run_operation(lambda cluster, how: cluster.user_delete(name, dry_run=how.dry_run))


def _parse_database_list(text: str | None, flag: str) -> list[str]:
    """Split database names at commas: `a,"b,c"` gives `a` and `b,c`.

    Raises Usage.
    """
    if text is None:
        return []
    if not text or "\n" in text or "\r" in text:
        raise Usage(f"{flag} takes database names, such as shop,blog.")
    return next(csv.reader([text], skipinitialspace=True))


def _validate_name_and_password(name: str, password: str | None) -> str:
    if password is not None and password.startswith("-") and len(password) > 1:
        # In `--password --yes`, the value is more likely a misparsed flag than a password.
        raise Usage("A password argument must not begin with '-'. Use --password-file.")
    return validate_name(name)
