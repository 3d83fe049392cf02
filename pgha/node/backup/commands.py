"""pgBackRest's command lines. Pure: it runs nothing, and no secret is among the words."""

from __future__ import annotations

from dataclasses import dataclass

from pgha.node import paths

PROGRAM = "/usr/bin/pgbackrest"
# By which a node's key is let in at another node (pgha/provision/files.py, PEERS).
HAND_OUT = "pgha-node hand_out"


@dataclass(frozen=True)
class Server:
    """A PostgreSQL that is backed up. address: of its node; "": this one. data: its directory, as
    PostgreSQL calls it itself."""

    port: int
    user: str
    address: str = ""
    data: str = str(paths.DATA)

    def options(self, number: int) -> tuple[str, ...]:
        """`--pg1-…`"""
        found = {
            "path": self.data,
            "port": str(self.port),
            "socket-path": str(paths.SOCKETS),
            "user": self.user,
        }
        if self.address:
            found |= {
                "host": self.address,
                "host-user": "postgres",
                "host-cmd": HAND_OUT,
                "host-config": str(paths.BACKUP_CONF),
            }
        return tuple(f"--pg{number}-{name}={value}" for name, value in found.items())


def _command(name: str, stanza: str, *options: str) -> tuple[str, ...]:
    common = (f"--config={paths.BACKUP_CONF}", f"--stanza={stanza}")
    return (PROGRAM, *common, *options, name)


def push(stanza: str, file: str) -> tuple[str, ...]:
    """One segment or history file goes into the repository. Pushing it again is no mistake."""
    return (*_command("archive-push", stanza), file)


def create(stanza: str, server: Server) -> tuple[str, ...]:
    """Begin the cluster's part of the repository, from the data alone: so a standby can do it."""
    return _command("stanza-create", stanza, *server.options(1), "--no-online")


def backup(stanza: str, server: Server, primary: Server | None, *, full: bool) -> tuple[str, ...]:
    """A backup of this node. primary: where it is a standby, which needs the primary's word on
    where the backup begins and ends."""
    both = () if primary is None else (*primary.options(2), "--backup-standby=y")
    kind = "full" if full else "incr"
    return _command("backup", stanza, *server.options(1), *both, f"--type={kind}")


def info(stanza: str) -> tuple[str, ...]:
    """The backups that there are, as JSON (`catalog` reads it)."""
    return _command("info", stanza, "--output=json")


def listing(stanza: str) -> tuple[str, ...]:
    """The names of all archived WAL, one a line."""
    return (*_command("repo-ls", stanza, "--recurse"), f"archive/{stanza}")


def file(stanza: str, path: str) -> tuple[str, ...]:
    """A file of the archived WAL, as it was."""
    return (*_command("repo-get", stanza), f"archive/{stanza}/{path}")


def remove(stanza: str, path: str) -> tuple[str, ...]:
    """Take a file of the archived WAL away."""
    return (*_command("repo-rm", stanza), f"archive/{stanza}/{path}")


def details(stanza: str, path: str) -> tuple[str, ...]:
    """When it was written, as JSON."""
    return (*_command("repo-ls", stanza, "--output=json"), f"archive/{stanza}/{path}")


def restore(stanza: str, label: str, server: Server) -> tuple[str, ...]:
    """A backup becomes the data directory, without any setting of a recovery: those are ours."""
    where = f"--pg1-path={server.data}"
    return _command("restore", stanza, where, f"--set={label}", "--type=none")


def get(stanza: str, data: str = str(paths.DATA)) -> str:
    """PostgreSQL's restore_command. data: its directory. The last segment may be there in part
    alone (`unfinished`)."""
    words = " ".join(_command("archive-get", stanza, f"--pg1-path={data}"))
    return f'{words} %f "%p" || {words} %f.partial "%p"'
