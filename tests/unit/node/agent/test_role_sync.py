"""When a node copies the internal passwords of a primary that rejects its own."""

from __future__ import annotations

import contextlib
import io
import json
from types import SimpleNamespace

import pytest

from pgha.node.agent import internal_passwords
from pgha.node.agent.role_sync import ROLES_AND_KEY_ID, RoleSync
from pgha.node.pgpool import passwords as pgpool_roles
from pgha.node.postgres import sql
from pgha.node.postgres.transfer import upstream, wal_client
from pgha.node.process import ProcessResult
from pgha.protocol import paths

OWN_VERSION = 5
REJECTED = 'FATAL:  password authentication failed for user "replicator"'


@pytest.mark.parametrize(
    ("primarys_version", "error", "kept"),
    [
        pytest.param(OWN_VERSION, REJECTED, "the primary's", id="an interrupted change"),
        pytest.param(OWN_VERSION - 1, REJECTED, "own", id="the primary has missed a change"),
        pytest.param(OWN_VERSION, "Connection refused", "own", id="another error"),
    ],
)
def test_password_of_a_node_that_cannot_stream(
    monkeypatch, tmp_path, primarys_version, error, kept
) -> None:
    file = tmp_path / "pgpass"
    monkeypatch.setattr(internal_passwords, "FILES", (str(file),))
    file.write_text("the primary's")
    replies = {
        "own passwords": internal_passwords.encode_files(b"key"),
        ROLES_AND_KEY_ID: json.dumps([primarys_version, "roles", "key ID"]).encode(),
    }
    file.write_text("own")

    def ask(node, source, *, wants, secret=b""):
        reply = SimpleNamespace(stream=io.BytesIO(replies[wants]), verify=lambda: None)
        return contextlib.nullcontext(reply)

    def log_in(connection, text):
        raise sql.SqlFailed(ProcessResult(2, "", error))

    monkeypatch.setattr(wal_client, "ask", ask)
    monkeypatch.setattr(wal_client, "key", lambda: b"key")
    monkeypatch.setattr(sql, "ask", log_in)
    monkeypatch.setattr(upstream, "database_connection", lambda node, primary: primary)
    monkeypatch.setattr(pgpool_roles, "read_versioned", lambda: (OWN_VERSION, "roles"))
    monkeypatch.setattr(pgpool_roles, "adopt_if_newer", lambda *_, rather: False)
    monkeypatch.setattr(paths, "INITIALISING", tmp_path / "absent")
    sync = RoleSync(SimpleNamespace(others=[SimpleNamespace(name="a")]), print)
    sync.beats = {"a": SimpleNamespace(roles_serial=1, leads=True, serving=True)}
    sync.lacks_stream = True
    sync.run_once()
    assert file.read_text() == kept
