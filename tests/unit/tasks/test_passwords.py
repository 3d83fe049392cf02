"""Passwords are read correctly from any source, and in any editor's encoding."""

from __future__ import annotations

import io
from pathlib import Path

import pytest

from pgha.messages.errors import Usage
from pgha.settings.load import load
from pgha.tasks.passwords import prompt_secret, read_password


@pytest.mark.parametrize("codec", ["utf-8", "utf-8-sig", "utf-16"])
def test_password_and_env_files_accept_utf_8_utf_16_and_windows_line_endings(
    codec: str, tmp_path: Path
) -> None:
    file, env = tmp_path / "pw.txt", tmp_path / "x.env"
    file.write_bytes("größe\r\n".encode(codec))
    env.write_bytes("POSTGRES_PASSWORD=größe\r\nPGPORT=5434\r\n".encode(codec))
    assert read_password(None, str(file), dry_run=False).reveal() == "größe"
    found = load(str(env), environ={}, cwd=tmp_path)
    assert (found.postgres_password.reveal(), found.pgport) == ("größe", 5434)


@pytest.mark.parametrize(
    ("codec", "cause"), [("utf-16-le", "UTF-16 without a byte-order mark"), ("latin-1", "Latin-1")]
)
def test_unsupported_encoding_is_named_in_the_error(codec: str, cause: str, tmp_path: Path) -> None:
    file = tmp_path / "x.env"
    file.write_bytes("POSTGRES_PASSWORD=größe\n".encode(codec))
    with pytest.raises(Usage, match=cause):
        read_password(None, str(file), dry_run=False)
    with pytest.raises(Usage) as caught:
        load(str(file), environ={}, cwd=tmp_path)
    assert cause in caught.value.details[0]


def test_password_with_stray_whitespace_or_characters_gets_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "pw.txt"
    file.write_bytes(b"secret \r\n")  # `echo secret > pw.txt` on Windows
    assert read_password(None, str(file), dry_run=False).reveal() == "secret "
    assert "The password ends with whitespace" in capsys.readouterr().err
    read_password(" secret", None, dry_run=False)
    assert "The password begins with whitespace" in capsys.readouterr().err
    read_password("“secret”", None, dry_run=False)
    assert "begins with a typographic quote" in capsys.readouterr().err
    read_password("sec\x1b[Dret", None, dry_run=False)
    assert "contains a control character" in capsys.readouterr().err
    read_password("two words", None, dry_run=False)
    assert capsys.readouterr().err == ""


def test_invalid_utf_8_at_the_password_prompt_is_a_usage_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def typed(prompt: str, stream: io.TextIOBase) -> str:
        return b"gr\xc3".decode()  # as getpass reads a terminal

    monkeypatch.setattr("getpass.getpass", typed)
    monkeypatch.setattr("pgha.tasks.passwords.at_a_terminal", lambda: True)
    for asking in (
        lambda: read_password(None, None, dry_run=False),
        lambda: prompt_secret("sudo: "),
    ):
        with pytest.raises(Usage, match=r"^The password is not valid UTF-8\.$"):
            asking()
