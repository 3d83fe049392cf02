"""The commands `user.create`, `user.list`, `user.delete`, `user.password` and `user.passwords`."""

from __future__ import annotations

import csv

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.passwords import read_password, read_role_passwords, validate_name
from pgha.tasks.session import Session, Work, run_operation
from pgha.tasks.task import Group, cluster_task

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

    Prompts for the password if none is given.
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
