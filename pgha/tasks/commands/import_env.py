"""The command `import-env`, which converts db_ctl.sh's `env.sh` to a pgha env file."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import NOTHING_CHANGED, Usage
from pgha.messages.plain_text import visible
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.cluster.procedures.configuration.import_env import ImportedFile
    from pgha.settings.import_env import Imported
    from pgha.settings.placing import Placed


@cluster_task(
    "import-env",
    group=Group.SETUP,
    examples={"import-env etc/env.sh --into prod": "Write env/prod.env."},
    help={
        "file": "db_ctl.sh's file, such as etc/env.sh.",
        "into NAME": "Write env/NAME.env. Default NAME: COMPOSE_PROJECT_NAME from the input file, "
        "or 'imported' if that is not set.",
        "single": "Write MODE=single, for one machine. Default: MODE=ha, a host for each node.",
        "force": "Move an existing env/NAME.env aside, with a timestamp; nothing is deleted.",
        "dry-run": "Print the file with its passwords masked, and write nothing.",
    },
)
def import_env(
    c: Context,
    file: str,
    into: str | None = None,
    single: bool = False,
    force: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Convert a legacy env.sh to pgha's format.

    Runs nothing in FILE and contacts no host. It reads each value as db_ctl.sh did, and reports the
    lines that a shell would read differently. It reports and skips variables that pgha does not
    support.
    """
    if file.startswith("-"):
        raise Usage(f"Invalid file name '{file}': it must not begin with '-'.")

    def work(session: Session) -> ImportedFile:
        from pgha.cluster.cluster import Cluster
        from pgha.settings.placing import TargetExists

        try:
            made = Cluster.import_env(
                file,
                into=into,
                single=single,
                force=force,
                dry_run=session.dry_run,
                cwd=session.root,
            )
        except TargetExists as occupied:
            occupied.details = (
                "Use -f to back up and replace the file, or --into NAME to write another file.",
            )
            occupied.next = session.printer.caller.again("-f")
            raise
        _print_import_result(session, made.found, made.placed, made.path)
        return made

    return work


def _print_import_result(session: Session, found: Imported, placed: Placed, target: Path) -> None:
    printer = session.printer
    title = _result_title(placed, target, dry_run=session.dry_run)
    notes = [printer.caller.typed(note) for note in found.notes()]
    if printer.caller.as_json:
        text = {"text": found.text(masked=True)} if session.dry_run else {}
        printer.document(
            {
                "ok": True,
                "dry_run": session.dry_run,
                "title": title,
                "file": str(target),
                "changed": placed.changed,
                "aside": str(placed.aside) if placed.aside else None,
                "variables": list(found.values),
                "unknown": [{"name": each.name, "line": each.line} for each in found.unknown],
                "notes": notes,
                **text,
            }
        )
        return
    if session.dry_run:
        print(visible(found.text(masked=True)), file=printer.out)
    for line in (title, *notes):
        printer.say(line)
    if not session.dry_run:
        printer.say(f"→ inv init --dry-run -e {target.stem}")


def _result_title(placed: Placed, target: Path, *, dry_run: bool) -> str:
    if not placed.changed:
        return f"{target} is already up to date."
    if dry_run:
        aside = f" and move the existing file to {placed.aside}" if placed.aside else ""
        return f"Would write {target}{aside}. {NOTHING_CHANGED}"
    aside = f" and moved the previous file to {placed.aside}" if placed.aside else ""
    return f"Wrote {target}{aside}."
