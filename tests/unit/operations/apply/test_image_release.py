"""The variables that the image of each release would ignore."""

import pytest

from pgha.operations.apply.image_release import ignored_variables
from pgha.protocol.releases import FIRST, V0_1, V0_2, V0_4, V0_5, V0_6
from pgha.settings.load import parse


def ignored(text, release, **more):
    return ignored_variables(parse(text, source="a test", environ={}), release, **more)


@pytest.mark.parametrize(("release", "count"), [(FIRST, 3), (V0_1, 2), (V0_2, 1), (V0_4, 0)])
def test_a_releases_image_ignores_the_variables_that_came_later(release, count):
    text = "BACKUP_REPO=/backups\nMONITOR_PORT=8008\nBACKUP_KEEP_YEARLY=7\n"
    assert (
        ignored(text, release) == ["BACKUP_REPO", "MONITOR_PORT", "BACKUP_KEEP_YEARLY"][3 - count :]
    )


def test_images_send_email_from_release_0_6_on():
    text = "NOTIFY_URL=https://h/a smtp://h?to=a@x.org&from=a@x.org\n"
    assert (ignored(text, V0_5), ignored(text, V0_6)) == (["email in NOTIFY_URL"], [])


def test_an_image_of_release_0_5_would_ignore_the_sql_checks():
    assert ignored("", V0_5, has_checks=True) == ["the SQL checks of a test restore"]
    assert ignored("", V0_6, has_checks=True) == []


def test_a_test_restore_without_a_witness_needs_release_0_4():
    text = "BACKUP_REPO=/backups\nBACKUP_REHEARSE=7\n"
    assert (ignored(text, V0_2), ignored(text, V0_4)) == (["BACKUP_REHEARSE"], [])
    assert ignored(f"{text}WITNESS_NODE=node-2", V0_2) == []
