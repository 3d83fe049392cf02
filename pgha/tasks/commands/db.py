"""The commands `db.create`, `db.list`, `db.delete`, `db.dump` and `db.load`."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, BinaryIO, TextIO

from invoke.context import Context

from pgha.messages.errors import Failed, Usage
from pgha.messages.shown import format_seconds, format_size
from pgha.tasks.commands.dsn import URL_HELP, print_notes
from pgha.tasks.passwords import validate_name
from pgha.tasks.session import Session, Work, run_operation
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.cluster.procedures.databases.create import CreatedDatabase

NAME_HELP = "The database's name."


@cluster_task(
    "db.create",
    group=Group.DATABASES,
    examples={
        "db.create shop -e prod": "Create the database and its owner, and print the URL.",
        "db.create shop --write .env -e prod": "Set DATABASE_URL in .env instead.",
        "db.create shop --extension postgis -e prod": "Also create PostGIS in it.",
    },
    repeatable=("extension",),
    help={
        "name": NAME_HELP,
        "owner ROLE": "The owner. Default: a role with the database's name.",
        "write FILE": "Save the URL as DATABASE_URL in this dotenv file instead of printing it. "
        "The CA file goes into the same directory.",
        "new-password": "Reset the password of the database's owner if that role already exists.",
        "direct": "Print a URL that connects directly to the primary, bypassing Pgpool-II.",
        "pooler": "The URL connects through PgBouncer.",
        "inside": "Print a URL with the internal Docker network address, even if ports are "
        "published on the hosts (PUBLISH).",
        "extension NAME": "Create this extension, also in an existing database. Repeatable.",
        "trust-owners": "With --extension: continue even if the extension's script could run "
        "functions of non-superusers as a superuser.",
        "locale NAME": "Sort text as this locale does, such as en_US. By default, text is sorted "
        "by code point: Zebra comes before apple.",
        **URL_HELP,
    },
)
def create(
    c: Context,
    name: str,
    owner: str | None = None,
    write: str | None = None,
    new_password: bool = False,
    direct: bool = False,
    pooler: bool = False,
    inside: bool = False,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    for_: str | None = None,
    proxy: str | None = None,
    ca_path: str | None = None,
    fail_fast: bool = False,
    extension: list[str] | None = None,
    trust_owners: bool = False,
    locale: str | None = None,
) -> Work:
    """Create a database and its owner, and print the URL.

    The owner gets a random password, which is shown only once. No other application's role may
    connect. An existing role keeps its password. The lines for the application's Compose file are
    printed on standard error.
    """
    name, owner = validate_name(name), None if owner is None else validate_name(owner)
    if write is not None and (not write or write.startswith("-")):
        raise Usage("--write is missing its file name, such as .env.")

    def work(session: Session) -> CreatedDatabase:
        from pgha.settings.dsn_compose import COMPOSE_HEADING

        printed_notes = list[str]()

        def tell(made: CreatedDatabase) -> None:
            printed_notes.extend(made.outcome.plan.notes)
            _print_created(made, session)

        with session.cluster() as cluster:
            made = cluster.db_create(
                name,
                owner=owner,
                write=write,
                new_password=new_password,
                direct=direct,
                pooler=pooler,
                inside=inside,
                dry_run=session.dry_run,
                tell=tell,
                form=for_,
                proxy=proxy,
                ca_path=ca_path,
                fail_fast=fail_fast,
                extensions=extension or (),
                trust_owners=trust_owners,
                locale=locale,
            )
        for note in made.outcome.plan.notes[len(printed_notes) :]:
            session.printer.say(note)
        if not json:
            lines = (COMPOSE_HEADING, made.compose) if made.compose else ()
            print_notes(session.printer, (*made.hints, *lines))
        return made

    return work


def _print_created(made: CreatedDatabase, session: Session) -> None:
    from pgha.tasks.console import outcome_document

    printer = session.printer
    url = made.url.reveal() if made.url and not made.written else None
    snippet = made.snippet.reveal() if made.snippet else None
    if url and sys.stdout is None:
        raise Failed("Database URL not printed: stdout is closed.", next=printer.caller.again())
    if session.dry_run:
        printer.plan(made.outcome)
    elif printer.caller.as_json:
        written = made.written and str(made.written)
        own = {"database": made.name, "owner": made.owner, "url": url, "written": written}
        more = {"snippet": snippet, "hints": list(map(printer.caller.typed, made.hints))}
        more["compose"] = made.compose
        printer.document(outcome_document(made.outcome, printer.caller) | own | more)
    else:
        printer.outcome(made.outcome)
        if url:
            printer.say(f"Save this{'' if snippet else ' URL'}: its password is shown only once.")
            printer.text("url", snippet or f"DATABASE_URL={url}")
        elif made.written:
            printer.say(f"DATABASE_URL is set in {made.written}.")


@cluster_task("db.list", group=Group.DATABASES, examples={"db.list -e prod": "List the databases."})
def list_(c: Context, env: str | None = None, json: bool = False) -> Work:
    """List the databases, with owner, size and connections."""

    def work(session: Session) -> object:
        from pgha.tasks.tables import print_databases

        with session.cluster() as cluster:
            found = cluster.db_list()
        print_databases(found, session.printer)
        return found

    return work


@cluster_task(
    "db.delete",
    group=Group.DATABASES,
    examples={"db.delete shop -e prod": "Delete the database 'shop' after confirmation."},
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
    """Delete a database with all its data.

    Asks for confirmation, and terminates the database's sessions. The owner role is kept.
    """
    name = validate_name(name)
    return run_operation(
        lambda cluster, how: cluster.db_delete(name, dry_run=how.dry_run, confirm=how.confirm)
    )


@cluster_task(
    "db.dump",
    group=Group.DATABASES,
    trailing="file",
    examples={
        "db.dump shop shop.dump -e prod": "Dump the database shop to a file.",
        "db.dump shop orders.sql --plain --table orders --at '1 hour ago' -e prod": (
            "Dump the table orders as it was an hour ago, from the backups."
        ),
    },
    repeatable=("table",),
    help={
        "name": NAME_HELP,
        "file FILE": "The file. Default: standard output.",
        "force": "Replace the file if it exists, once the new dump is complete.",
        "at TARGET": "Dump the data as it was at this point in time, from the backups. Accepts "
        "the same values as `restore --to`.",
        "table": "Only [SCHEMA.]TABLE, with its partitions. Default schema: public. Repeatable.",
        "plain": "Write SQL for psql instead of the custom format.",
        "life ID": "With --at: which set of backups (backup history) to read. Each init, restore "
        "or upgrade starts a new set; `backups` lists their IDs.",
        "accept-loss": "With --at: if WAL is missing or damaged, stop at the gap.",
    },
)
def dump(
    c: Context,
    name: str,
    file: str | None = None,
    force: bool = False,
    env: str | None = None,
    json: bool = False,
    at: str | None = None,
    table: list[str] | None = None,
    plain: bool = False,
    life: str | None = None,
    accept_loss: bool = False,
    repo: str | None = None,
) -> Work:
    """Dump a database to a file or a pipe.

    Uses pg_dump's custom format. The file appears only when complete, and only you can read it.
    """
    name = validate_name(name)
    if json and file in (None, "-"):
        raise Usage("--json writes to standard output, so specify a file name for the dump.")

    def work(session: Session) -> object:
        if session.dry_run:
            raise Usage("db.dump does not support dry runs. Nothing was run.")
        with session.cluster() as cluster:
            made = cluster.db_dump(
                name,
                _file_or_stream(file, sys.stdout),
                force=force,
                at=at,
                tables=table or (),
                plain=plain,
                life=life,
                accept_loss=accept_loss,
            )
        session.printer.stop_progress()
        if json:
            shown = {"file": str(made.file), "seconds": round(made.seconds, 3)}
            effects = [effect.as_dict() for effect in made.effects]
            session.printer.document({"ok": True, **vars(made), **shown, "effects": effects})
        else:
            size, took = format_size(made.size_bytes), format_seconds(made.seconds)
            session.printer.say(f"Wrote {size} to {made.file or 'standard output'} in {took}.")
            for note in made.notes:
                session.printer.say(note)
        return made

    return work


@cluster_task(
    "db.load",
    group=Group.DATABASES,
    trailing="file",
    examples={"db.load shop shop.dump -e staging": "Replace the contents of shop with a dump."},
    help={
        "name": NAME_HELP,
        "file FILE": "The dump's file or directory. Default: standard input.",
        "accept_no_footer": "Load the dump even if it is missing pg_dump's 'dump complete' "
        "footer and may be incomplete.",
        "locale NAME": "Sort text as this locale does from now on, such as en_US.",
    },
)
def load(
    c: Context,
    name: str,
    file: str | None = None,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    accept_no_footer: bool = False,
    locale: str | None = None,
) -> Work:
    """Load a dump into a database, all or nothing.

    It reads every pg_dump format, gzipped or not, from any server, and lists whatever it skips or
    changes. If the database has tables, the command asks first, and keeps them in a database with
    another name.
    """
    name = validate_name(name)
    return run_operation(
        lambda cluster, how: cluster.db_load(
            name,
            _file_or_stream(file, sys.stdin),
            accept_no_footer=accept_no_footer,
            locale=locale,
            dry_run=how.dry_run,
            confirm=how.confirm,
        )
    )


def _file_or_stream(file: str | None, standard: TextIO | None) -> str | BinaryIO:
    if file is not None and file != "-":
        if not file or file.startswith("-"):
            raise Usage(f"Invalid file name '{file}'. If it begins with '-', prefix it with ./")
        return file
    if standard is None:
        raise Usage("Cannot stream the dump: standard input or output is closed. Specify a file.")
    return standard.buffer
