"""A second copy of the node's configuration and keys, from which a damaged file is restored.

Only root reads or writes the copy. It never has the node's state: an outdated `state.json` could
forget a vote.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import stat
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.node.state import write_durably
from pgha.protocol import paths
from pgha.protocol.report import read_json, to_json

_NAMES = {
    paths.CONFIG.parent: "pgpool.conf pool_hba.conf pcp.conf pcppass pgpoolkey pool_passwd",
    paths.CONFIG: "node.json agent.key monitor.json pgbackrest.conf backup_login postgresql.conf "
    "pgbackrest-2.conf backup_login-2 variables.json agent.accepted ca.next.key rotation.json "
    "settings.conf pg_hba.conf clients_hba.conf pg_ident.conf pgpass ca.crt ca.key node.pem",
    paths.POOLER: "pgbouncer.ini hba.conf ca.crt",
    paths.CONFIG_COPY.parent: "sshd_config ssh_host_ed25519_key ssh_host_ed25519_key.pub",
    Path("/root/.ssh"): "id_ed25519 authorized_keys",
    Path("/var/lib/postgresql/.ssh"): "id_ed25519 authorized_keys known_hosts",
}
FILES = (
    *(directory / name for directory, names in _NAMES.items() for name in names.split()),
    *paths.AS_APPLIED.values(),
)
# Strings that an intact file keeps: in certificates and keys, settings, Pgpool-II's passwords, and
# access rules.
_MARKERS = ("-----END ", "ssh-ed25519 ", " = ", ":AES", "scram-sha-256")
# PostgreSQL 17, "The pg_hba.conf File": an address has a prefix length or a mask, or is a name.
_ACCESS_RULE = re.compile(
    r"include\w*\s|(local(\s+\S+){2,}"
    r"|host((no)?(ssl|gssenc))?(\s+\S+){2,}\s+(\S*[/a-zA-Z]\S*|[\d.:]+\s+[\d.:]+))"
    r"\s+(trust|reject|scram-sha-256|md5|password|gss|ident|peer|ldap|radius|cert|pam|oauth)\b"
)


@dataclass(frozen=True)
class SavedFile:
    """One configuration file with its permissions and owner.

    content: the file's bytes, decoded as Latin-1.
    """

    path: str
    content: str
    mode: int
    uid: int
    gid: int


@dataclass(frozen=True)
class SavedConfig:
    files: tuple[SavedFile, ...] = ()


def is_damaged(found: SavedFile | None, saved: SavedFile) -> bool:
    """Tell whether a file is missing, emptied, zeroed or no longer in its format.

    All these files are text, and a file system leaves zeros in place of a lost block. An edit that
    keeps the format is not damage.
    """
    if found is None or "\0" in found.content or (not found.content and bool(saved.content)):
        return True
    if saved.path.endswith(".json") and not _is_json(found.content):
        return True
    # A reload ignores such a file, but the next start would fail.
    if saved.path.endswith("hba.conf") and _invalid_rules(found) - _invalid_rules(saved):
        return True
    is_users = Path(saved.path).name == paths.SETTINGS_CONF.name
    return not is_users and any(m in saved.content and m not in found.content for m in _MARKERS)


def _invalid_rules(file: SavedFile) -> set[str]:
    lines = map(str.strip, file.content.replace("\\\n", "").split("\n"))
    return {line for line in lines if line and line[0] != "#" and not _ACCESS_RULE.match(line)}


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except ValueError:
        return False
    return True


def _repaired_file(found: SavedFile | None, saved: SavedFile) -> SavedFile | None:
    """Return the repaired version of a file; None if it needs no repair.

    After `chown -R` or `chmod -R` the content is intact, so only the owner and mode are restored.
    """
    if found is None or is_damaged(found, saved):
        return saved
    if found.uid != saved.uid or found.mode != saved.mode:
        return replace(saved, content=found.content)
    return None


def reconcile(
    found: Mapping[str, SavedFile], saved: SavedConfig, written: Collection[str] = ()
) -> tuple[SavedConfig, tuple[SavedFile, ...]]:
    """Return the updated copy, and the files to restore.

    found: the current files, by path.
    written: the files that pgha has just written, which may be empty on purpose.
    """
    contents = {each.path: each.content for each in saved.files}
    # A file whose edit was reverted may be empty on purpose too.
    reverted = [
        str(file)
        for file, copy in paths.AS_APPLIED.items()
        if str(file) in found
        and found[str(file)].content == contents.get(str(copy)) != contents.get(str(file))
    ]
    known = (each for each in saved.files if each.path not in (*written, *reverted))
    repairs = (_repaired_file(found.get(each.path), each) for each in known)
    damaged = tuple(filter(None, repairs))
    intact = {path: each for path, each in found.items() if "\0" not in each.content}
    files = intact | {each.path: each for each in damaged}
    return SavedConfig(tuple(files[path] for path in sorted(files))), damaged


def change_stamps(*others: Path) -> tuple[int, ...]:
    """Return a value that changes with any configuration file, the copy, or one of `others`."""
    return tuple(map(_changed_at, (*FILES, paths.CONFIG_COPY, *others)))


def _changed_at(file: Path) -> int:
    """Return a file's ctime, which also changes with its owner or mode; 0 if it is missing."""
    try:
        return file.stat().st_ctime_ns
    except OSError:
        return 0


@contextlib.contextmanager
def locked(*, wait: bool) -> Iterator[None]:
    """Lock the copy, so that `synchronize` does not restore a file just emptied on purpose.

    Raises BlockingIOError if the lock is taken and `wait` is false.
    """
    handle = os.open(paths.CONFIG_COPY.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
        yield
    finally:
        os.close(handle)


def synchronize(written: Collection[str] = ()) -> tuple[str, ...]:
    """Restore damaged files, and update the copy. Return the restored paths. Raises OSError."""
    if not paths.CONFIG.is_dir():
        return ()  # The volume is lost or not mounted. Restoring files would make it look intact.
    before = read_json(paths.CONFIG_COPY, SavedConfig) or SavedConfig()
    found = {str(path): each for path in FILES if (each := _read(path))}
    after, damaged = reconcile(found, before, written)
    restorable = [each for each in damaged if _is_real_directory(Path(each.path).parent)]
    for each in restorable:
        content = each.content.encode("latin-1")
        write_durably(Path(each.path), content, each.mode, (each.uid, each.gid))
    if after != before:
        write_durably(paths.CONFIG_COPY, json.dumps(to_json(after)).encode())
    return tuple(each.path for each in restorable)


def _is_real_directory(directory: Path) -> bool:
    """Tell whether a directory exists and its path contains no symbolic link.

    The user postgres could replace a directory with a link to one that only root may use.
    """
    return directory.is_dir() and directory.resolve() == directory


def _read(path: Path) -> SavedFile | None:
    if not _is_real_directory(path.parent) or path.is_symlink() or not path.is_file():
        return None
    with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        found, content = os.fstat(file.fileno()), file.read().decode("latin-1")
    return SavedFile(str(path), content, stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid)
