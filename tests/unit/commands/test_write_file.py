"""Units and firewall rules are replaced on hosts whose install(1) is the Rust version."""

import os
import subprocess

from pgha.commands.base import write_file


def test_a_file_is_replaced_although_install_fails_for_an_existing_one(tmp_path):
    (tmp_path / "install").write_text("#!/bin/sh\nexit 1\n")
    (tmp_path / "install").chmod(0o755)
    (unit := tmp_path / "unit").write_text("old")
    command, environ = write_file(str(unit), "new"), {"PATH": f"{tmp_path}:{os.defpath}"}
    subprocess.run(command.words, input=command.stdin_bytes, env=environ, check=True)
    assert unit.read_text() == "new"
