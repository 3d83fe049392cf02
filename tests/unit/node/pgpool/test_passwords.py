"""The newest pool_passwd wins.

tests/integration/databases/test_users.py tests the transfer itself.
"""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from pgha.commands import pgpool
from pgha.node.errors import Failed
from pgha.node.pgpool import key_change
from pgha.node.pgpool import passwords as door_roles
from pgha.protocol import paths
from pgha.protocol.key_ring import key_id


@pytest.fixture(autouse=True)
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(paths, "PGPOOL_ROLES_SERIAL", tmp_path / "door-roles")
    monkeypatch.setattr(door_roles, "_PASSWD", tmp_path / "pool_passwd")
    monkeypatch.setattr(door_roles, "PROPAGATION_S", 0.0)
    return tmp_path


def test_a_password_file_from_an_older_release_has_version_0(place: Path) -> None:
    assert door_roles.read_versioned() == (0, "")
    (place / "pool_passwd").write_text("app:AESx\n")
    assert door_roles.read_versioned() == (0, "app:AESx\n")


@pytest.mark.parametrize(
    ("number", "rather", "taken"),
    [(3, False, True), (2, False, False), (2, True, True), (1, True, False)],
    ids=["later", "another of the same number", "the primary's", "older"],
)
def test_a_peers_password_file_is_adopted_if_newer_or_if_the_primary_breaks_a_tie(
    number: int, rather: bool, taken: bool
) -> None:
    assert door_roles.adopt_if_newer(2, "app:AESx\n", rather=False)
    assert door_roles.adopt_if_newer(number, "app:AESy\n", rather=rather) is taken
    assert door_roles.read_versioned() == ((number, "app:AESy\n") if taken else (2, "app:AESx\n"))


def test_dropping_a_role_increments_the_password_files_version() -> None:
    assert door_roles.adopt_if_newer(2, "app:AESx\nold:AESy\n", rather=False)
    door_roles.drop("old")
    assert door_roles.read_versioned() == (3, "app:AESx\n")


def test_an_identical_file_raises_the_version_so_the_next_change_is_not_undone() -> None:
    """A role was added and dropped while this node was down.

    Then the other node misses a change.
    """
    roles = "app:AESx\nold:AESy\n"
    assert door_roles.adopt_if_newer(3, roles, rather=False)
    assert not door_roles.adopt_if_newer(5, roles, rather=False)
    door_roles.drop("old")
    assert not door_roles.adopt_if_newer(5, roles, rather=False)
    assert door_roles.read_versioned() == (6, "app:AESx\n")


def test_an_identical_password_file_with_an_older_version_changes_nothing() -> None:
    assert door_roles.adopt_if_newer(3, "app:AESx\n", rather=False)
    assert not door_roles.adopt_if_newer(2, "app:AESx\n", rather=True)
    assert door_roles.read_versioned() == (3, "app:AESx\n")


@pytest.mark.parametrize("clock_s", [-7200, 7200], ids=["later", "after the clock was set back"])
def test_a_change_is_not_undone_by_a_node_that_the_command_has_not_reached_yet(
    place: Path, monkeypatch: pytest.MonkeyPatch, clock_s: int
) -> None:
    roles = "app:AESx\nold:AESy\n"
    assert door_roles.adopt_if_newer(3, roles, rather=False)
    monkeypatch.setattr(door_roles, "PROPAGATION_S", 3600.0)
    door_roles.drop("old")
    assert not door_roles.adopt_if_newer(5, roles, rather=True)
    assert door_roles.read_versioned() == (4, "app:AESx\n")
    os.utime(place / "pool_passwd", (time.time() + clock_s,) * 2)
    assert door_roles.adopt_if_newer(5, roles, rather=True)


def test_a_file_with_another_key_is_not_adopted(place, monkeypatch):
    monkeypatch.setattr(pgpool, "KEY_FILE", place / "pgpoolkey")
    (place / "pgpoolkey").write_text("own")
    with pytest.raises(Failed, match="another key"):
        door_roles.adopt_if_newer(2, "app:AESx\n", key_id("other"), rather=True)
    assert door_roles.adopt_if_newer(2, "app:AESx\n", key_id("own"), rather=True)


@pytest.mark.parametrize(("key", "entry"), [("old", "AESold"), ("new", "AESnew")])
def test_after_a_crash_in_a_key_change_the_passwords_match_the_key(place, monkeypatch, key, entry):
    monkeypatch.setattr(pgpool, "KEY_FILE", place / "pgpoolkey")
    monkeypatch.setattr(key_change, "_ENCRYPTED_FILES", (place / "pool_passwd",))
    (place / "pgpoolkey").write_text(key)
    (place / "pool_passwd").write_text("app:AESold\n")
    (place / f"pool_passwd.{key_id('new')}").write_text("app:AESnew\n")
    key_change.finish()
    assert door_roles.read_versioned()[1] == f"app:{entry}\n"
