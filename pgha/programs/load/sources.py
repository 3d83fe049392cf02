"""Converts the dump on standard input to an SQL script, using gzip, iconv and pg_restore."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from io import BufferedReader
from pathlib import Path
from typing import IO, Any, cast

from .job import Job, LoadError

BUFFER_BYTES = 256 * 1024


class Pipeline:
    """A chain of programs, each of which reads the output of the previous one."""

    def __init__(self, stack: contextlib.ExitStack, source: int | None) -> None:
        self._stack, self._source = stack, source
        self._programs = list[subprocess.Popen[bytes]]()
        self._errors = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115

    def add(self, *words: str, **how: Any) -> None:
        started = subprocess.Popen(
            words, stdin=self._source, stdout=subprocess.PIPE, stderr=self._errors, **how
        )
        self._stack.callback(started.kill)
        self._programs.append(started)
        self._source = cast(IO[bytes], started.stdout).fileno()

    def reader(self) -> BufferedReader:
        file = open(self._source or 0, "rb", BUFFER_BYTES, closefd=False)  # noqa: SIM115
        return cast(BufferedReader, file)

    def require_success(self, *, wait: bool = True) -> None:
        """Raise LoadError with the programs' error output if any of them failed."""
        failed = wait and any(each.wait() for each in reversed(self._programs))
        errors = self._errors.fileno()
        said = os.pread(errors, os.fstat(errors).st_size, 0).decode(errors="replace").strip()
        if "unsupported version" in said:
            said += "\nThe dump is from a newer pg_dump. Dump it again with --format=plain."
        if failed or (said and not wait):
            raise LoadError(said or "The dump could not be read.")


@contextlib.contextmanager
def opened(job: Job) -> Iterator[tuple[BufferedReader, BufferedReader | None]]:
    """Yield the dump as an SQL script and, for an archive, a preview of its schema.

    Raises LoadError.
    """
    with contextlib.ExitStack() as stack:
        pipeline = Pipeline(stack, 0)
        try:
            schema = _unpack(job, pipeline, stack)
            yield pipeline.reader(), schema
        except LoadError:
            # A failed program explains why the script ended early.
            pipeline.require_success(wait=False)
            raise
        pipeline.require_success()


@contextlib.contextmanager
def dump_schema(database: str) -> Iterator[BufferedReader]:
    """Yield the schema of a database on this server as an SQL script."""
    with contextlib.ExitStack() as stack:
        pipeline = Pipeline(stack, subprocess.DEVNULL)
        pipeline.add("pg_dump", "--schema-only", env={**os.environ, "PGDATABASE": database})
        yield pipeline.reader()
        pipeline.require_success()


def _unpack(job: Job, pipeline: Pipeline, stack: contextlib.ExitStack) -> BufferedReader | None:
    if job.gzipped:
        pipeline.add("gzip", "-dc")
    if job.utf16:
        pipeline.add("iconv", "-f", job.utf16, "-t", "UTF-8")
    if job.kind == "sql":
        return None
    scratch = Path(job.scratch)
    scratch.mkdir(mode=0o700)
    stack.callback(shutil.rmtree, scratch, ignore_errors=True)
    preview = ("pg_restore", "--create", "--schema-only", f"--file={scratch}/schema")
    if job.kind == "tar":
        _extract_tar(pipeline.reader(), scratch / "dump")
        failed = subprocess.run((*preview, scratch / "dump"), capture_output=True).returncode
        pipeline.add(*_restore_command(scratch / "schema"), f"{scratch}/dump")
    else:
        failed = _read_table_of_contents(pipeline.reader().fileno(), preview, scratch / "head")
        pipeline.add("cat", f"{scratch}/head", "-")
        # Drain the input: pg_restore may stop before the end, where gzip's checksum is.
        pipeline.add(
            "sh", "-c", '"$@" && cat >/dev/null', "sh", *_restore_command(scratch / "schema")
        )
    # If the preview failed, the restore itself will report the reason.
    return None if failed else stack.enter_context((scratch / "schema").open("rb"))


def _restore_command(schema: Path) -> tuple[str, ...]:
    """Return the pg_restore command that converts the archive to SQL.

    `--create` adds the database's owner and settings but makes `--disable-triggers` ineffective, so
    it is omitted for a data-only dump.
    """
    schema.touch()
    with schema.open("rb") as lines:
        has_objects = any(re.match(rb"CREATE (?!DATABASE)", line) for line in lines)
    return ("pg_restore", "--create" if has_objects else "--disable-triggers", "--file=-")


def _read_table_of_contents(source: int, preview: tuple[str, ...], head: Path) -> int:
    """Feed pg_restore until it has read the table of contents, saving those bytes in `head`."""
    program = subprocess.Popen(preview, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert program.stdin is not None
    with head.open("wb") as kept, contextlib.suppress(BrokenPipeError), program.stdin:
        while piece := os.read(source, BUFFER_BYTES):
            kept.write(piece)
            program.stdin.write(piece)
    return program.wait()


def _extract_tar(source: BufferedReader, directory: Path) -> None:
    """Unpack pg_dump's tar format, or a tarred directory-format dump, ignoring member paths."""
    directory.mkdir()
    try:
        with tarfile.open(fileobj=source, mode="r|") as archive:
            while member := archive.next():
                if member.isfile():
                    with (directory / Path(member.name).name).open("xb") as file:
                        shutil.copyfileobj(cast(IO[bytes], archive.extractfile(member)), file)
                # The tar format's table of contents refers to a list of large objects by another
                # name.
                if found := re.fullmatch(r"blobs_(\d+)\.toc", Path(member.name).name):
                    (directory / f"{found[1]}.dat").hardlink_to(directory / found[0])
                # Save memory, because each large object is a separate member.
                cast(Any, archive).members.clear()
    except (tarfile.TarError, OSError) as error:
        raise LoadError(f"The tar file could not be unpacked: {error}.") from None
    while source.read(BUFFER_BYTES):
        pass
    if not (directory / "toc.dat").exists():
        raise LoadError("The tar file has no toc.dat, so it is not a pg_dump archive.")
