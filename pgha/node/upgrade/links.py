"""The upgrade with `pg_upgrade --link`, in which old and new data share the tables' files."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Mapping
from pathlib import Path

from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.upgrade.programs import JOBS, PROGRAM_TIMEOUT_S, SESSION, Programs, first_error
from pgha.node.upgrade.server import Server, write_configuration

MAX_ITEMS_SHOWN = 8


def write_schema(live: Server, superuser: str, file: Path) -> None:
    """Dump all definitions as pg_upgrade does, so that a copy has the same catalog."""
    how = ("--binary-upgrade", "--schema-only", "--no-tablespaces", "--no-role-passwords")
    where = (f"--role={superuser}", f"--dbname={live.at('')}", f"--file={file}")
    live.programs.run("pg_dumpall", *how, *where, "--quote-all-identifiers", "--no-sync")


def upgrade(
    old: tuple[Programs, Path], new: tuple[Programs, Path], user: str, settings: Mapping[str, str]
) -> None:
    """Run pg_upgrade on a stopped cluster, without syncing the new data.

    settings: additional settings for both servers.

    Raises Failed("upgrade"). The old data can then be started again, once its `pg_control` is
    restored.
    """
    config = write_configuration(settings)
    words = (
        *(f"{new[0].bindir}/pg_upgrade", "--link", "--no-sync", f"--jobs={JOBS}"),
        *(f"--old-bindir={old[0].bindir}", f"--old-datadir={old[1]}", f"--new-datadir={new[1]}"),
        *(f"--{side}-options=-c config_file={config}" for side in ("old", "new")),
        *(f"--username={user}", f"--socketdir={config.parent}"),
    )
    # pg_upgrade leaves scripts in its working directory.
    with contextlib.chdir(tempfile.mkdtemp()):
        done = process.run(words, timeout_s=PROGRAM_TIMEOUT_S, env={**old[0].env, **SESSION})
    if done.status != 0:
        why = failure_reason(done.stdout + done.stderr, new[1] / "pg_upgrade_output.d")
        raise Failed("upgrade", f"pg_upgrade failed: {why}")


def failure_reason(output: str, logs: Path) -> str:
    """Return why pg_upgrade failed, including details from its log files.

    Its output only names those files, and they are deleted with the new data.
    """
    lines = output.splitlines()
    last = max((at for at, line in enumerate(lines) if line.endswith(("fatal", "ok"))), default=-1)
    words = " ".join(" ".join(lines[last + 1 :]).split()).removesuffix("Failure, exiting").strip()
    listed = (file.read_text(errors="replace") for file in sorted(logs.glob("*/*.txt")))
    if items := [line.strip() for text in listed for line in text.splitlines()]:
        more = " and more" * (len(items) > MAX_ITEMS_SHOWN)
        return f"{words.partition(' A list of ')[0]} {'; '.join(items[:MAX_ITEMS_SHOWN])}{more}."
    # The job that failed is named first. The other jobs fail because the server then stops.
    files = sorted(logs.glob("*/log/*.log"), key=lambda file: (output + file.name).find(file.name))
    errors = (first_error(file.read_text(errors="replace")) for file in files)
    return f"{next(filter(None, errors), words).rstrip('.')}."
