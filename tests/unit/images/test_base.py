"""The base image is verified with pgha's copy of Debian's keys, since the host's may be too old."""

from pathlib import Path

import pytest

from pgha.hosts.root import RootAccess
from pgha.images import base

KEY = "-----BEGIN PGP PUBLIC KEY BLOCK-----"


class Started(Exception):
    """Ends a build as mmdebstrap starts, and carries the keys that it was given."""


def test_a_host_gets_the_keys_with_the_command():
    command = base.remote_base_command(RootAccess(), "base", "trixie")
    assert KEY in command.stdin_bytes.decode()
    assert "--keyring=" in " ".join(command.words)


def test_a_local_build_uses_the_keys(monkeypatch):
    def run(_, command, *__):
        places = [w.partition("=")[2] for w in command.words if w.startswith("--keyring=")]
        raise Started(*(file.read_text() for at in places for file in Path(at).glob("*.asc")))

    monkeypatch.setattr(base, "local_bootstrap_tool", lambda: "mmdebstrap")
    monkeypatch.setattr(base, "run_with_progress", run)
    with pytest.raises(Started, match=KEY):
        base.build_base_locally(None, "base", "trixie", print, None, None, None)
