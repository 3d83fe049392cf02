"""Opens a dump on the operator's machine: a file, a directory or a pipe."""

from __future__ import annotations

import codecs
import itertools
import os
import tarfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO

from pgha.messages.errors import Failed, Usage
from pgha.operations.databases.load import Format

_PIECE_BYTES = 256 * 1024
# How much of a dump's end is read to find row security policies, which come last.
_TAIL_BYTES = 1024 * 1024
_FORMATS = "db.load reads pg_dump's plain, custom, tar and directory formats, gzipped or not."


@dataclass(frozen=True)
class Dump:
    """An open dump.

    pieces: the dump's contents, in chunks.
    format: the dump's format.
    size_bytes: the size, if the dump is a regular file.
    tail: the end of the dump, if it is an uncompressed SQL file.
    """

    pieces: Iterator[bytes]
    format: Format
    size_bytes: int | None = None
    tail: str = ""


@contextmanager
def open_dump(file: Path | str | BinaryIO) -> Iterator[Dump]:
    """Open a dump and detect its format.

    Raises Usage if it cannot be opened or is not a dump. Reading its chunks raises Failed on an I/O
    error.
    """
    if isinstance(file, Path | str) and os.path.isdir(file):
        if not os.path.isfile(Path(file, "toc.dat")):
            raise Usage(f"{file} has no toc.dat, so it is not a dump. {_FORMATS}")
        yield Dump(_raise_failed_on_read_error(_stream_directory_as_tar(Path(file))), Format("tar"))
        return
    try:
        opened = open(file, "rb") if isinstance(file, Path | str) else nullcontext(file)  # noqa: SIM115
    except OSError as error:
        raise Usage(f"{file} cannot be read: {error.strerror}.") from None
    with opened as source:
        if source.isatty():
            raise Usage("Cannot read a dump from a terminal. Specify a file or use a pipe.")
        pieces, size, tail = _raise_failed_on_read_error(_read_chunks(source)), None, b""
        head = next(pieces, b"")
        if isinstance(file, Path | str) and os.path.isfile(file):
            size = os.fstat(source.fileno()).st_size
            if detect_dump_format(head) == Format("sql"):
                tail = os.pread(source.fileno(), _TAIL_BYTES, max(0, size - _TAIL_BYTES))
        yield Dump(
            itertools.chain((head,), pieces), detect_dump_format(head), size, tail.decode("latin-1")
        )


def detect_dump_format(head: bytes) -> Format:
    """Detect a dump's format from its first bytes.

    Raises Usage if it is not a usable dump.
    """
    gzipped = head.startswith(b"\x1f\x8b")
    try:
        start = zlib.decompressobj(wbits=31).decompress(head, 4096) if gzipped else head[:4096]
    except zlib.error:
        raise Usage("The dump's gzip data is corrupt.", unchanged=True) from None
    if not start:
        raise Usage("The dump is empty.", unchanged=True)
    if start.startswith(b"PGDMP"):
        return Format("custom", gzipped)
    if start[257:263] in (b"ustar\0", b"ustar ") and b"\0" in start[:257]:
        return Format("tar", gzipped)
    for mark, zeros, name in (
        (codecs.BOM_UTF16_LE, 1, "UTF-16LE"),
        (codecs.BOM_UTF16_BE, 0, "UTF-16BE"),
    ):
        if start.startswith(mark) or (
            start[zeros:8:2] == bytes(4) and all(start[1 - zeros : 8 : 2])
        ):
            if "PGDMP" in start[:12].decode(name, "replace"):
                raise Usage("Shell redirection corrupted this dump. Use pg_dump --file.")
            return Format("sql", gzipped, name)
    if b"\0" in start:
        raise Usage(f"This file is not a dump. {_FORMATS}")
    return Format("sql", gzipped)


def _read_chunks(file: BinaryIO) -> Iterator[bytes]:
    return iter(partial(file.read, _PIECE_BYTES), b"")


def _stream_directory_as_tar(directory: Path) -> Iterator[bytes]:
    for entry in (each for each in os.scandir(directory) if each.is_file()):
        member = tarfile.TarInfo(entry.name)
        member.size = entry.stat().st_size
        yield member.tobuf()
        with open(entry, "rb") as file:
            yield from _read_chunks(file)
        yield bytes(-member.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)


def _raise_failed_on_read_error(pieces: Iterator[bytes]) -> Iterator[bytes]:
    try:
        yield from filter(None, pieces)
    except OSError as error:
        raise Failed(f"The dump cannot be read: {error.strerror}. Nothing was loaded.") from None
