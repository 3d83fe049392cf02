"""Tests when BACKUP_KEY may be given to the nodes, and whether the hosts share BACKUP_REPO."""

from __future__ import annotations

import pytest

from pgha.checks.repository import (
    DirectoryView,
    KeyTrial,
    NodeConfig,
    SharingTest,
    check_sharing,
    require_key,
    require_shared,
)
from pgha.messages.errors import Refused
from pgha.messages.problem import Level
from pgha.programs.inspection import is_stanza_of
from pgha.protocol import paths
from pgha.provision.backups import backup_config
from tests.unit.builders import provision_of

OPENS, UNREACHABLE = KeyTrial({"db": "opens"}), KeyTrial(error="connection refused")
ENCRYPTED, PLAIN = KeyTrial({"db": "encrypted"}), KeyTrial({"db": "plain"})


def provision_with_key(key, place="/backups", more=""):
    return provision_of(f"BACKUP_REPO={place}\nBACKUP_KEY={key}\n{more}")


def node_configs(*keys, place="/backups"):
    texts = (backup_config(provision_with_key(key, place).settings).reveal() for key in keys)
    return {f"node-{n}": NodeConfig(text, place) for n, text in enumerate(texts)}


def key_refusal(provision, trial, had, *, is_new=False):
    with pytest.raises(Refused, match="BACKUP_KEY") as refused:
        require_key(provision, trial, had, is_new=is_new)
    return refused.value


def test_changed_backup_key_is_refused_with_a_hint_where_the_old_one_is():
    refused = key_refusal(provision_with_key("second-key"), ENCRYPTED, node_configs("first-key"))
    assert "previous BACKUP_KEY" in refused.next
    assert "BACKUP_REPO" in refused.next
    assert "/pgha/pgbackrest.conf on " in refused.details[0]
    assert "-key" not in " ".join((refused.message, refused.next, *refused.details))


def test_adding_a_backup_key_to_unencrypted_backups_is_refused():
    refused = key_refusal(provision_with_key("new"), PLAIN, node_configs(""))
    assert refused.next.startswith("Clear BACKUP_KEY")
    assert refused.details == ()


def test_removing_the_backup_key_of_encrypted_backups_is_refused():
    assert (
        "BACKUP_KEY is empty"
        in key_refusal(provision_with_key(""), ENCRYPTED, node_configs("old")).message
    )


def test_backup_key_is_refused_if_it_cannot_decrypt_every_stanza():
    both = KeyTrial({"db": "opens", "db.0a1b2c3d": "encrypted"})
    assert (
        "cannot decrypt"
        in key_refusal(provision_with_key("new"), both, node_configs("old")).message
    )


def test_moving_to_a_repository_encrypted_with_another_key_is_refused():
    assert (
        "/other"
        in key_refusal(provision_with_key("old", "/other"), ENCRYPTED, node_configs("old")).message
    )


def test_wrong_backup_key_on_some_nodes_is_not_spread_to_the_others():
    assert (
        "node-1"
        in key_refusal(provision_with_key("new"), ENCRYPTED, node_configs("new", "old")).details[0]
    )


def test_new_backup_key_is_accepted_with_a_new_empty_repository():
    assert (
        require_key(
            provision_with_key("new", "/other"), KeyTrial(), node_configs("old"), is_new=False
        )
        == ()
    )


def test_correct_backup_key_may_replace_a_wrong_one():
    assert (
        require_key(provision_with_key("right"), OPENS, node_configs("wrong"), is_new=False) == ()
    )


def test_wrong_backup_key_already_on_all_nodes_does_not_block_other_changes():
    provision = provision_with_key("wrong", more="BACKUP_KEEP=30")
    (note,) = require_key(provision, ENCRYPTED, node_configs("wrong", "wrong"), is_new=False)
    assert note.startswith("BACKUP_KEY cannot decrypt")


@pytest.mark.parametrize("had", [{}, node_configs("wrong")])
def test_init_is_refused_if_the_key_cannot_decrypt_existing_backups(had):
    assert (
        "cannot decrypt"
        in key_refusal(provision_with_key("wrong"), ENCRYPTED, had, is_new=True).message
    )


@pytest.mark.parametrize("is_new", [False, True])
def test_backup_key_cannot_be_changed_while_the_repository_is_unreachable(is_new):
    refused = key_refusal(
        provision_with_key("new"), UNREACHABLE, node_configs("old"), is_new=is_new
    )
    assert "connection refused" in refused.details[0]


@pytest.mark.parametrize("had", [{}, node_configs("old")])
def test_unreachable_repository_does_not_block_changes_that_keep_the_key(had):
    (note,) = require_key(provision_with_key("old"), UNREACHABLE, had, is_new=False)
    assert "connection refused" in note


@pytest.mark.parametrize(
    ("name", "ours"),
    [("db", True), ("db.0a1b2c3d", True), ("db2", False), ("db.copy", False), ("a-db", False)],
)
def test_stanza_belongs_to_a_cluster_by_exact_name_or_name_with_hex_suffix(name, ours):
    assert is_stanza_of("db", name) is ours


def test_read_only_helper_does_not_mount_the_backup_directory():
    provision = provision_with_key("new", "/not-yet")
    node = provision.topology.nodes[0]
    assert str(paths.BACKUPS) not in provision.helper(node, ("true",), reads=True).shown
    assert f"/not-yet:{paths.BACKUPS}" in provision.container(node)[0].words


SEES_MARKER, CANNOT_READ = DirectoryView(marked=True), DirectoryView(error="no answer")
HAS_STANZA = DirectoryView(stanzas={"db": "1"})


def sharing_finding(*views, unwritable=""):
    return check_sharing(
        "/backups", SharingTest("a", dict(zip("abc", views, strict=True)), unwritable)
    )


def test_backup_directory_is_shared_if_all_hosts_see_the_marker_file():
    assert require_shared(sharing_finding(DirectoryView(), SEES_MARKER, SEES_MARKER)) == ()


def test_copy_of_the_backup_directory_does_not_count_as_shared():
    with pytest.raises(Refused, match="/backups on c is not the same directory as on a"):
        require_shared(sharing_finding(HAS_STANZA, SEES_MARKER, HAS_STANZA))


def test_unshared_directory_is_reported_even_if_another_host_cannot_read_it():
    assert sharing_finding(HAS_STANZA, CANNOT_READ, HAS_STANZA).level is Level.WRONG


@pytest.mark.parametrize(
    "views", [(CANNOT_READ, HAS_STANZA, HAS_STANZA), (HAS_STANZA, SEES_MARKER, CANNOT_READ)]
)
def test_sharing_is_reported_as_unverified_if_a_host_cannot_read_the_directory(views):
    (note,) = require_shared(sharing_finding(*views))
    assert "Could not verify" in note


def test_read_only_repository_is_accepted_if_all_hosts_see_the_same_stanzas():
    (note,) = require_shared(
        sharing_finding(HAS_STANZA, HAS_STANZA, HAS_STANZA, unwritable="Read-only file system")
    )
    assert "Read-only file system" in note


def test_a_read_only_repository_that_one_host_lacks_is_not_shared():
    found = sharing_finding(
        HAS_STANZA, HAS_STANZA, DirectoryView(), unwritable="Read-only file system"
    )
    assert found.level is Level.WRONG
