"""The key with which nodes log in to an SFTP server."""

from __future__ import annotations

import io

import paramiko

from pgha.provision.backup_login import login_key


def test_the_same_backup_key_gives_the_same_login_and_another_one_another():
    assert login_key("one").private == login_key("one").private
    assert login_key("one").public != login_key("two").public


def test_others_read_the_key_as_openssh_writes_it():
    made = login_key("one")
    read = paramiko.Ed25519Key.from_private_key(io.StringIO(made.private.reveal()))
    assert made.public == f"ssh-ed25519 {read.get_base64()} pgha-backups"
