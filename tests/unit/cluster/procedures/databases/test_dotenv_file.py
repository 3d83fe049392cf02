"""Tests for how `db.create --write` edits an application's dotenv file."""

from __future__ import annotations

import stat
import subprocess

import pytest
from dotenv import dotenv_values

from pgha import Refused, Secret
from pgha.cluster.procedures.databases.dotenv_file import DotenvFile, password_in, with_url
from pgha.settings import parse
from pgha.settings.dsn import ClientEndpoint
from pgha.settings.topology import topology


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("", "DATABASE_URL=u\n"),
        ("A=1", "A=1\nDATABASE_URL=u\n"),
        ("# c\r\n\r\nexport DATABASE_URL=x\r\nB=2", "# c\r\n\r\nexport DATABASE_URL='u'\r\nB=2"),
        ('A="x\nDATABASE_URL=y"\n?!\n\n', 'A="x\nDATABASE_URL=y"\n?!\n\nDATABASE_URL=u\n'),
    ],
)
def test_setting_the_url_leaves_the_rest_of_the_file_unchanged(before, after):
    assert with_url(before, "u") == after


def test_dotenv_and_a_shell_read_the_same_url_back(tmp_path):
    odd, file = "a'b\" ${HOME} `x` #é\\", tmp_path / ".env"
    settings = parse("", source="t", environ={})
    url = ClientEndpoint(topology(settings), settings, odd, odd).uri()
    DotenvFile(file).set(Secret(url))
    words = ("sh", "-c", '. "$1"; printf %s "$DATABASE_URL"', "sh", file)
    assert dotenv_values(file)["DATABASE_URL"] == subprocess.check_output(words, text=True) == url
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize("end", ["\n", ""])
def test_url_with_ampersand_is_readable_by_shells_and_replaced_cleanly(tmp_path, shell, end):
    file, url = tmp_path / ".env", "postgresql://a@b/c?sslmode=verify-full&sslrootcert=%2Fca"
    file.write_text(with_url(with_url(f"DATABASE_URL=x\nB=2{end}", "old?a=1&b=2"), url))
    words = (shell, "-ec", '. "$1"; printf %s "$DATABASE_URL"', "sh", file)
    assert dotenv_values(file) == {"DATABASE_URL": url, "B": "2"}
    assert subprocess.check_output(words, text=True) == url
    assert with_url(file.read_text(), "u") == f"DATABASE_URL=u\nB=2{end}"


def test_writing_the_file_preserves_its_symlink_and_mode(tmp_path):
    real, link = tmp_path / "real", tmp_path / ".env"
    real.touch(0o640)
    link.symlink_to(real)
    DotenvFile(link).set(Secret("u"))
    assert (link.is_symlink(), stat.S_IMODE(real.stat().st_mode)) == (True, 0o640)
    assert DotenvFile(link).check()


@pytest.mark.parametrize("name", [".", "missing/.env"])
def test_unwritable_path_is_refused_and_leaves_no_files(tmp_path, name):
    with pytest.raises(Refused, match="cannot be written"):
        DotenvFile(tmp_path / name).check()
    assert [*tmp_path.iterdir()] == []


@pytest.mark.parametrize(
    ("url", "password"),
    [
        ("postgresql://shop:a%40b@h1:5432,h2:5432/shop?sslmode=require", "a@b"),
        ("postgresql+psycopg://shop:abc@/shop?host=db:5432", "abc"),
        ("jdbc:postgresql://db:5432/shop?user=shop&password=abc", "abc"),
        ("postgresql://other:abc@db/shop", None),
        ("postgresql://shop:abc@db/other", None),
        ("postgresql://shop@db/shop", None),
        ("postgresql://[", None),
    ],
)
def test_password_is_extracted_only_from_a_url_for_this_role_and_database(url, password):
    found = password_in(Secret(url), "shop", "shop")
    assert (found and found.reveal()) == password


def test_variable_after_a_byte_order_mark_is_read_and_replaced(tmp_path):
    file = DotenvFile(tmp_path / ".env")
    file.path.write_text("\ufeffDATABASE_URL=old\n")
    assert file.url().reveal() == "old"
    file.set(Secret("new"))
    assert file.path.read_text() == "\ufeffDATABASE_URL=new\n"


@pytest.mark.parametrize(
    "form",
    [
        "postgresql://{}:{}@db:5432,db2:5432/shop?application_name=shop",
        "postgresql+psycopg://{}:{}@/shop?host=db:5432",
        "jdbc:postgresql://db:5432/shop?user={}&password={}&sslrootcert=/a@b",
        "postgresql://{}@db/shop?password={}",
    ],
)
def test_a_new_login_replaces_only_the_user_name_and_the_password(tmp_path, form):
    file = DotenvFile(tmp_path / ".env")
    file.set(Secret(form.format("shop", "o%40ld")), {"OTHER": Secret(form.format("blog", "x"))})
    known = {"DATABASE_URL": "shop", "OTHER": "shop"}
    found = file.with_login(["shop"], known, "a b", Secret("123"))
    assert found == {"DATABASE_URL": Secret(form.format("a%20b", "123"))}
