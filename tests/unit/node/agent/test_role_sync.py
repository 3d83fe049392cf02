"""When a node copies another node's internal passwords, and what a primary does with them."""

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
from pgha.node.verbs import verbs
from pgha.protocol import paths

OWN_VERSION = 5
REJECTED = 'FATAL:  password authentication failed for user "replicator"'


def node_beside_another(monkeypatch, file, version, error="Connection refused") -> RoleSync:
    """Return a node that does not stream; `version` and `error` are the other node's answers."""
    monkeypatch.setattr(internal_passwords, "FILES", (str(file),))
    file.write_text("the other's")
    replies = {
        "own passwords": internal_passwords.encode_files(b"key"),
        ROLES_AND_KEY_ID: json.dumps([version, "roles", "key ID"]).encode(),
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
    monkeypatch.setattr(paths, "INITIALISING", file.with_name("absent"))
    sync = RoleSync(SimpleNamespace(others=[SimpleNamespace(name="a")]), print)
    sync.beats = {"a": SimpleNamespace(roles_serial=1, leads=True, serving=True)}
    sync.lacks_stream = True
    return sync


@pytest.mark.parametrize(
    ("version", "error", "kept"),
    [
        pytest.param(OWN_VERSION, REJECTED, "the other's", id="an interrupted change"),
        pytest.param(OWN_VERSION - 1, REJECTED, "own", id="the primary has missed a change"),
        pytest.param(OWN_VERSION, "Connection refused", "own", id="another error"),
    ],
)
def test_password_of_a_node_that_cannot_stream(monkeypatch, tmp_path, version, error, kept) -> None:
    node_beside_another(monkeypatch, file := tmp_path / "pgpass", version, error).run_once()
    assert file.read_text() == kept


@pytest.mark.parametrize(("version", "repairs"), [(OWN_VERSION + 1, 2), (OWN_VERSION, 0)])
def test_a_new_primary_that_copied_passwords_repairs_the_role_until_that_succeeds(
    monkeypatch, tmp_path, version, repairs
) -> None:
    ran = []

    def run(name, values, *, report):
        ran.append(name)
        return int(len(ran) == 1), {}

    monkeypatch.setattr(verbs, "run", run)
    sync = node_beside_another(monkeypatch, tmp_path / "pgpass", version)
    sync.run_once()
    assert ran == []
    sync.is_primary = True
    for _ in range(3):
        sync.run_once()
    assert ran == ["put_right"] * repairs
