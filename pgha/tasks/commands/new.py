"""The command `new`, which writes the env file for a new cluster."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import NOTHING_CHANGED
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.cluster.procedures.configuration.new import NewFiles


@cluster_task(
    "new",
    group=Group.SETUP,
    trailing="host",
    several=True,
    examples={
        "new dev": "Write env/dev.env, for three nodes on this machine.",
        "new prod db1": "Write env/prod.env, for one server; `grow` adds more later.",
        "new prod db1 ops@10.1.0.12 db3:2222": "Write env/prod.env; db3 is the witness.",
    },
    help={
        "name": "Write env/NAME.env; other commands select it with -e NAME.",
        "host": "A Docker host, as [USER@]HOST[:PORT]. List up to seven. Without hosts, the "
        "cluster runs on this machine.",
        "one-node": "Create a local cluster with one node instead of three.",
        "dry-run": "Print the file with its passwords masked, and write nothing.",
    },
)
def new(
    c: Context,
    name: str,
    host: list[str] | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    one_node: bool = False,
) -> Work:
    """Create an env file for a new cluster.

    Generates random passwords and a unique name, directories and subnets. The first host runs the
    primary; with three or more hosts, the last runs the witness. Adds a file of recommended
    PostgreSQL settings, and tasks.py and .gitignore if they are missing. Overwrites nothing, and
    contacts no host.
    """

    def work(session: Session) -> NewFiles:
        from pgha.cluster.cluster import Cluster

        made = Cluster.new(
            name, host or (), dry_run=session.dry_run, cwd=session.root, one_node=one_node
        )
        _print_new_files(session, made)
        return made

    return work


def _print_new_files(session: Session, made: NewFiles) -> None:
    printer, title = session.printer, _result_title(made, dry_run=session.dry_run)
    next = "" if session.dry_run else printer.caller.typed(f"inv setup -e {made.path.stem}")
    if printer.caller.as_json:
        printer.document(
            {
                "ok": True,
                "dry_run": session.dry_run,
                "title": title,
                "file": os.path.relpath(made.path),
                "cluster": made.cluster,
                "changed": bool(made.written),
                "written": [os.path.relpath(each) for each in made.written],
                "notes": list(made.notes),
                "next": next,
                **({"text": made.text} if session.dry_run else {}),
            }
        )
        return
    if session.dry_run and made.text:
        printer.text("text", made.text)
    for line in (title, *made.notes, *([f"→ {next}"] if next else [])):
        printer.say(line)


def _result_title(made: NewFiles, *, dry_run: bool) -> str:
    file, verb = os.path.relpath(made.path), "Would write" if dry_run else "Wrote"
    beside = " and ".join(os.path.relpath(each) for each in made.written if each != made.path)
    if made.path in made.written:
        said = f"{verb} {file} for the cluster {made.cluster}{beside and f', and also {beside}'}."
    else:
        said = f"{file} already exists for these hosts.{beside and f' {verb} {beside}.'}"
    return f"{said} {NOTHING_CHANGED}" if dry_run or not made.written else said
