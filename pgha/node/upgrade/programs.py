"""Provides the programs of both major versions in one temporary container.

No image contains both, since a node would use the wrong programs on its WAL. The old node copies
its programs into its volume; that works because PostgreSQL finds its files relative to its
programs.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands import session
from pgha.messages.program_output import ERROR, error_text
from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.postgres.disk import data
from pgha.protocol import paths

# Very long, because a restore builds a large table's index in one statement without output.
PROGRAM_TIMEOUT_S = 14 * 86_400.0
JOBS = min(4, os.cpu_count() or 1)
SESSION = {"PGOPTIONS": session.options(dumps=True, lc_monetary="C")}
_LINKED = re.compile(r"^\s*(\S+) => (/\S+)", re.MULTILINE)


@dataclass(frozen=True)
class Programs:
    """The programs of one major version.

    env: the environment that they need in this container.
    """

    bindir: str
    env: Mapping[str, str] = field(default_factory=dict)

    def run(self, name: str, *words: str, stdin: str = "") -> str:
        """Run a program and return its output.

        Raises Failed("upgrade") with its first error.
        """
        return self.run_command((f"{self.bindir}/{name}", *words), stdin)

    def run_command(self, command: Sequence[str], stdin: str = "") -> str:
        env = {**self.env, **SESSION}
        done = process.run(
            command, timeout_s=PROGRAM_TIMEOUT_S, stdin=stdin, env=env, dies_with_us=True
        )
        if done.status != 0:
            raise Failed("upgrade", f"{Path(command[0]).name} failed: {done.reason.rstrip('.')}.")
        return done.stdout

    def control(self, directory: Path) -> commands.ControlData:
        return commands.parse_controldata(self.run("pg_controldata", str(directory)))


def first_error(log: str) -> str:
    """Return the first error message in a program's or server's log; empty if there is none."""
    return error_text(log) if ERROR.search(log) else ""


def from_image(major: int) -> Programs:
    return Programs(str(data.LIBRARY / str(major) / "bin"))


def export(major: int) -> None:
    """Copy this image's PostgreSQL, its extensions and their libraries, except for JIT."""
    left_out = shutil.ignore_patterns("bitcode", "llvmjit*", "man")
    for part in (f"usr/lib/postgresql/{major}", f"usr/share/postgresql/{major}"):
        target = paths.UPGRADE_PROGRAMS / part
        shutil.copytree(f"/{part}", target, ignore=left_out, ignore_dangling_symlinks=True)
    home = paths.UPGRADE_PROGRAMS / f"usr/lib/postgresql/{major}"
    files = (*home.glob("bin/*"), *home.glob("lib/*.so*"))
    linked = process.run(("ldd", *map(str, files)), timeout_s=PROGRAM_TIMEOUT_S).stdout
    libraries = paths.UPGRADE_PROGRAMS / "libraries"
    libraries.mkdir()
    for name, file in dict(_LINKED.findall(linked)).items():
        shutil.copyfile(file, libraries / Path(name).name)


def from_export(major: int) -> Programs:
    """Return the exported programs, with the exported libraries that this image is missing."""
    root, lacking = paths.UPGRADE_PROGRAMS, Path(tempfile.mkdtemp())
    if os.statvfs(root).f_flag & os.ST_NOEXEC:
        root = Path(shutil.copytree(root, Path(tempfile.mkdtemp(), "programs")))
    here = process.run(
        ("/sbin/ldconfig", "--print-cache"), timeout_s=PROGRAM_TIMEOUT_S
    ).stdout.split()
    for library in (root / "libraries").iterdir():
        if library.name not in here:
            (lacking / library.name).symlink_to(library)
    return Programs(f"{root}/usr/lib/postgresql/{major}/bin", {"LD_LIBRARY_PATH": str(lacking)})
