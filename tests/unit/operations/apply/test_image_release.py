"""The files by which `apply` recognizes the image of an earlier release."""

import subprocess

import pytest

from pgha.operations.apply.image_release import ignored_variables, release_with
from pgha.settings.load import parse

COMMITS = (
    "721147317fbf",
    "d96b176f1f16",
    "6c21e23b49cc",
    "6a4403becb51",
    "25e1cd2087b7",
    "1931ff4513e5",
    "b1b3b1cb90e4",
)


@pytest.mark.parametrize(
    ("commit", "count"), list(zip(COMMITS, (3, 2, 1, 1, 0, 0, 0), strict=True))
)
def test_a_releases_image_ignores_the_variables_that_came_later(commit, count):
    files = subprocess.check_output(("git", "ls-tree", "-r", "--name-only", commit), text=True)
    release = release_with([f"/usr/lib/pgha/{each}" for each in files.split()])
    text = "BACKUP_REPO=/backups\nMONITOR_PORT=8008\nBACKUP_KEEP_YEARLY=7\n"
    ignored = ignored_variables(parse(text, source="a test", environ={}), release)
    assert ignored == ["BACKUP_REPO", "MONITOR_PORT", "BACKUP_KEEP_YEARLY"][3 - count :]


@pytest.mark.parametrize(
    ("tree", "ignored"),
    [("1931ff4513e5", ["email in NOTIFY_URL"]), ("b1b3b1cb90e4", []), (None, [])],
)
def test_images_send_email_from_release_0_6_on(tree, ignored):
    listing = ("ls-tree", "-r", "--name-only", tree) if tree else ("ls-files",)
    files = subprocess.check_output(("git", *listing), text=True)
    release = release_with([f"/usr/lib/pgha/{each}" for each in files.split()])
    text = "NOTIFY_URL=https://h/a smtp://h?to=a@x.org&from=a@x.org\n"
    assert ignored_variables(parse(text, source="a test", environ={}), release) == ignored


def test_an_image_of_release_0_5_would_ignore_the_sql_checks():
    settings = parse("", source="a test", environ={})
    assert ignored_variables(settings, 4, has_checks=True) == ["the SQL checks of a test restore"]
    assert ignored_variables(settings, 5, has_checks=True) == []
