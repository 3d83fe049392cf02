"""`user.create`, `user.delete`, `user.password`, `user.passwords`."""

from __future__ import annotations

from invoke.context import Context

from pgha.errors import Usage
from pgha.tasks.passwords import named, roles_from, secret_from
from pgha.tasks.session import Work, changes
from pgha.tasks.task import Group, cluster_task

NAME = "The role's name."
PASSWORD_HELP = {
    "name": NAME,
    "password": "The password. Other users of this machine can see it in the process list: "
    "prefer the prompt or a file.",
    "password-file FILE": "Read the password from this file (-: standard input), without the "
    "newline at its end.",
}


@cluster_task(
    "user.create",
    group=Group.DATABASES,
    examples={
        "user.create shop -e prod": "Ask for the password, and create the role.",
        "user.create shop --password-file shop.pw -e prod": "Read the password from a file.",
    },
    trailing="password",
    help=PASSWORD_HELP,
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
) -> Work:
    """Create a login role, in PostgreSQL and Pgpool-II.

    Asks for the password if you give none.
    """
    name = _named(name, password)

    return changes(
        lambda cluster, how: cluster.user_create(
            name,
            secret_from(password, password_file, dry_run=how.dry_run),
            dry_run=how.dry_run,
        )
    )


@cluster_task(
    "user.password",
    group=Group.DATABASES,
    examples={"user.password shop -e prod": "Ask for the new password, and set it."},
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
    """Change a role's password, also in Pgpool-II.

    Asks for the password if you give none.
    """
    name = _named(name, password)

    return changes(
        lambda cluster, how: cluster.user_password(
            name,
            secret_from(password, password_file, dry_run=how.dry_run),
            dry_run=how.dry_run,
        )
    )


@cluster_task(
    "user.passwords",
    group=Group.DATABASES,
    examples={"user.passwords --file roles.txt -e prod": "Set every password in the file."},
    help={
        "file": "A file with «name password» lines (-: standard input). Without it, the command "
        "asks for each role's password."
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
    """Set the passwords of many roles, also in Pgpool-II.

    Use it after you restored a dump with roles: Pgpool-II accepts a role only if it knows its
    password. A role that has the password already keeps it, so you can give the same file twice.
    """
    return changes(
        lambda cluster, how: cluster.user_passwords(
            roles_from(file, dry_run=how.dry_run), dry_run=how.dry_run
        )
    )


@cluster_task(
    "user.delete",
    group=Group.DATABASES,
    examples={"user.delete shop -e prod": "Delete the role shop."},
    help={"name": NAME},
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

    If the role owns objects, the command refuses and names them.
    """
    name = named(name)
    return changes(lambda cluster, how: cluster.user_delete(name, dry_run=how.dry_run))


def _named(name: str, password: str | None) -> str:
    if password is not None and password.startswith("-") and len(password) > 1:
        # `--password --yes`: more likely a flag that was taken for the password than a password.
        raise Usage(
            "A password that begins with «-» looks like a flag: it has to come by --password-file."
        )
    return named(name)
