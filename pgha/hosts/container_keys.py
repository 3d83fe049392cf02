"""The SSH keys for logging in to a container: the client key and the host key.

They are read from the container through its host and stored in the user's cache directory, so that
they are not read again for each command.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
import tempfile
from dataclasses import dataclass
from pathlib import Path

from pgha.commands.base import Command, Secret
from pgha.hosts.account import home

_END = "-----END OPENSSH PRIVATE KEY-----\n"

# Reads both keys with one command, because each `docker exec` costs 55 ms. The private key is
# printed first, between its BEGIN and END lines.
READ_KEYS = Command(
    ("cat", "/root/.ssh/id_ed25519", "/etc/ssh/pgha/ssh_host_ed25519_key.pub"), user="root"
)


@dataclass(frozen=True)
class ContainerKeys:
    """The SSH keys of one container.

    private: the client's private key, in OpenSSH's ASCII-armoured format.
    host_key: the container's public host key, as `ssh-ed25519 AAAA…`.
    """

    private: Secret
    host_key: str


def parse_keys(text: str) -> ContainerKeys | None:
    """Parse the output of READ_KEYS, or return None if it is malformed."""
    private, end, rest = text.partition(_END)
    words = rest.split()
    if not end or len(words) < 2 or words[0] != "ssh-ed25519":
        return None
    return ContainerKeys(Secret(private + end), " ".join(words[:2]))


def cache_directory() -> Path:
    """Return pgha's cache directory: $XDG_CACHE_HOME/pgha, by default ~/.cache/pgha.

    This follows the XDG Base Directory Specification.
    """
    return Path(os.environ.get("XDG_CACHE_HOME") or home() / ".cache") / "pgha"


@dataclass(frozen=True)
class KeyCache:
    """Caches one container's SSH keys in a file that only its owner can read."""

    directory: Path
    host: str
    container: str

    @property
    def path(self) -> Path:
        """The path of the cache file, which is unique to this container and host."""
        return self.directory / re.sub(r"[^\w.@-]", "_", f"{self.container}@{self.host}.keys")

    def load(self) -> ContainerKeys | None:
        """Return the cached keys, or None if there are none or other users can access the file."""
        try:
            with self.path.open(encoding="utf-8") as file:
                status = os.fstat(file.fileno())
                if status.st_uid != os.geteuid() or stat.S_IMODE(status.st_mode) & 0o077:
                    return None
                return parse_keys(file.read())
        except OSError, UnicodeDecodeError:
            return None

    def store(self, keys: ContainerKeys) -> None:
        """Write the keys to the cache file.

        Errors are ignored, because the keys can be read from the container again.
        """
        with contextlib.suppress(OSError):
            self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            # Write a temporary file and rename it, so that another command never reads a partial
            # key. mkstemp creates the file with mode 0600.
            descriptor, beside = tempfile.mkstemp(dir=self.directory)
            try:
                with open(descriptor, "w", encoding="utf-8") as file:
                    file.write(f"{keys.private.reveal()}{keys.host_key}\n")
                os.replace(beside, self.path)
            except OSError:
                os.unlink(beside)
                raise
