"""An env file is parsed as Docker Compose parses it, or the ambiguous line is rejected."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pgha.commands.base import Secret
from pgha.messages.errors import Usage
from pgha.settings.env_warnings import default_password_warning, env_file_warnings
from pgha.settings.envfile import quote_value
from pgha.settings.load import load, parse

ENVIRON = {"EMPTY": "", "SITE": "vienna"}


def value(text: str, name: str = "SSH_PASSPHRASE") -> str:
    found = getattr(parse(text, source="f", environ=ENVIRON), name.lower())
    return found.reveal() if isinstance(found, Secret) else str(found)


def only_error(text: str) -> str:
    with pytest.raises(Usage) as caught:
        parse(text, source="f", environ=ENVIRON)
    (only,) = caught.value.details
    return only


# The expected values are the results of compose-go's dotenv.Parse in December 2026.
@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("${SITE:-x}", "vienna"),
        ("${EMPTY:-x}", "x"),
        ("${EMPTY-x}", ""),
        ("${NONE-x}", "x"),
        ("${NONE:-${SITE}}", "vienna"),
        ("${NONE:-a${NONE-b${SITE}c}d}e", "abviennacde"),
        ("${SITE:+x}", "x"),
        ("${EMPTY:+x}", ""),
        ("${EMPTY+x}", "x"),
        ("${NONE+x}", ""),
        ("${SITE:?must be set}", "vienna"),
        ("${EMPTY?must be set}", ""),
        ('"a ${SITE} # b"', "a vienna # b"),
        (r'"pa\$\$word"', "pa$$word"),
        (r'"pa\${SITE}"', "pa${SITE}"),
        (r'"a\\b\"c\d\t"', 'a\\b"c\\d\t'),
        ("'pa$word $$'", "pa$word $$"),
        (r"'it\'s \n'", r"it's \n"),
        ("5$ or 6$", "5$ or 6$"),
        (r"a\$ \b", r"a\$ \b"),
        ("a#b # c", "a#b"),
        ("'a' # b", "a"),
        ("'a'# b", "a"),
        ('a"b"', 'a"b"'),
    ],
)
def test_value_is_parsed_as_docker_compose_parses_it(written: str, meant: str) -> None:
    assert value(f"SSH_PASSPHRASE={written}\n") == meant


@pytest.mark.parametrize("line", ["PGPORT: 5434", "export PGPORT=5434", "  PGPORT = 5434 "])
def test_every_assignment_syntax_of_docker_compose_is_accepted(line: str) -> None:
    assert value(line, "PGPORT") == "5434"


@pytest.mark.parametrize(
    ("line", "why"),
    [
        # Literal text in earlier pgha versions, but a reference in Docker Compose.
        ("VOLUME_ROOT=/data/$SITE", "write ${NAME} for the value of NAME"),
        ("SSH_PASSPHRASE=a$$b", "use single quotes for a literal $"),
        ("SSH_PASSPHRASE=${NONE:-$SITE}", "use single quotes for a literal $"),
        # A reference in earlier pgha versions, but literal text in Docker Compose.
        ("SSH_PASSPHRASE='a${SITE}b'", "${…} is not expanded in single quotes"),
        (r"SSH_PASSPHRASE='a\\b'", "two backslashes in single quotes are ambiguous"),
        (r'''SSH_PASSPHRASE="a\'b"''', "in double quotes is ambiguous"),
        ("SSH_PASSPHRASE=a\t# b", "Docker Compose would read the comment as part of the value"),
        ("SSH_PASSPHRASE= # none", "Docker Compose would read the comment as part of the value"),
        ("STANDBY_NODE=${PGPOOL_ALIAS:-x}", "differs from pgha's default for PGPOOL_ALIAS"),
        # Docker Compose rejects these too.
        ("SSH_PASSPHRASE=a${SITE", "unterminated ${…}"),
        ("SSH_PASSPHRASE=${EMPTY:?}", "is not set above this line"),
        ("SSH_PASSPHRASE=${}", "is not set above this line"),
        ('SSH_PASSPHRASE="geheim', "missing closing quote"),
        ("SSH_PASSPHRASE='geheim", "missing closing quote"),
        ("SSH_PASSPHRASE='a'b", "only a comment may follow the closing quote"),
    ],
)
def test_ambiguous_value_is_rejected_with_its_line_number(line: str, why: str) -> None:
    told = only_error(f"\n{line}\nPGPORT=5434\n")
    assert told.startswith("f:2: ")
    assert why in told
    assert "geheim" not in told


def test_unclosed_quote_is_reported_even_if_a_later_line_has_a_quote() -> None:
    text = 'POSTGRES_PASSWORD="geheim\nPGPORT=5434\nPCP_PASSWORD="x"\n'
    assert only_error(text) == "f:1: missing closing quote"


def test_reference_to_an_unparsable_value_is_an_error() -> None:
    text = "SSH_CONFIG=a$b\nSSH_PASSPHRASE=${SSH_CONFIG:+x}\nSSH_CONFIG=c\n"
    assert only_error(text).startswith("f:2: SSH_PASSPHRASE: ")


def test_comment_after_a_tab_is_stripped_from_a_value_that_is_not_secret() -> None:
    assert value("PGPORT=5434\t# direct\n", "PGPORT") == "5434"
    assert value("WITNESS_NODE= # none\n", "WITNESS_NODE") == ""


def test_dollar_escape_from_older_import_env_is_still_understood() -> None:
    assert value("SSH_PASSPHRASE='a${:-$}{SITE} b'\n") == "a${SITE} b"


@pytest.mark.parametrize(
    "text", ["a$b", "a${SITE}", r"it's \'$x", "a\\", r"a\\b", "", " a # b ", '"']
)
def test_quoted_value_is_read_back_unchanged(text: str) -> None:
    assert value(f"SSH_PASSPHRASE={quote_value(text)}\n") == text


# Warnings about valid but probably unintended settings


def warnings_for(text: str, **environ: str) -> list[str]:
    parse(text, source="f", environ=environ)
    return list(env_file_warnings(text, source="f", environ=environ))


def test_variable_set_twice_gets_a_warning_with_both_line_numbers() -> None:
    text = "PGPORT=5434\nPCP_PASSWORD=geheim\n\nPGPORT=5435\nPCP_PASSWORD=geheim\n"
    assert warnings_for(text) == ["f:4: PGPORT is also set on line 1; the last value is used."]


@pytest.mark.parametrize(
    ("text", "environ", "by_the_file"),
    [
        ("PGPORT=5434", {"PGPORT": "5440"}, "PGPORT=5434"),
        ("#", {"PGPORT": "5440"}, "PGPORT=5433 (default)"),
        ("#", {"PGDATA": "/srv/pg"}, "PGDATA=/var/lib/postgresql/data (default)"),
    ],
)
def test_pgport_or_pgdata_from_the_shell_gets_a_warning_if_it_overrides_the_file(
    text: str, environ: dict[str, str], by_the_file: str
) -> None:
    (name, value) = next(iter(environ.items()))
    (only,) = warnings_for(text, **environ)
    assert only == f"{name}={value} comes from the environment and overrides {by_the_file} from f."
    assert warnings_for(f"{name}={value}", **environ) == []


def test_password_with_trailing_whitespace_gets_a_warning_that_hides_it() -> None:
    assert warnings_for("PCP_PASSWORD='geheim '", REPLICATION_PASSWORD="geheim\u00a0") == [
        f"{place}: {name}_PASSWORD ends with whitespace, which counts as part of it (Windows "
        "`echo` adds a space)."
        for place, name in (("environment", "REPLICATION"), ("f:1", "PCP"))
    ]


def test_warning_about_the_shells_pgport_precedes_the_error_that_it_causes(tmp_path: Path) -> None:
    said: list[str] = []
    (tmp_path / "x.env").write_text("PGPORT=5434\n")
    with pytest.raises(Usage, match="in the environment"):
        load("x.env", environ={"PGPORT": "5432"}, cwd=tmp_path, tell=said.append)
    assert said == ["PGPORT=5432 comes from the environment and overrides PGPORT=5434 from x.env."]


@given(st.text(max_size=60), st.text(max_size=10))
def test_collecting_warnings_never_fails_on_arbitrary_text(text: str, port: str) -> None:
    text = f"PGPORT={text}\nPCP_PASSWORD={text}\nPGDATA=/x{text}\n{text}"
    assert all(list(env_file_warnings(text, source="f", environ={"PGPORT": port})))


def test_empty_env_file_gets_a_warning() -> None:
    assert warnings_for("\ufeff \n") == ["f is empty: every variable has its default."]
    assert warnings_for("# all by the environment\n") == []


def test_typographic_quotes_are_literal_and_get_a_warning() -> None:
    (only,) = warnings_for("POSTGRES_USER=“admin”\n")
    assert only == "f:1: POSTGRES_USER begins with a typographic quote, which counts as part of it."


def test_escaped_dollar_in_double_quotes_gets_a_compatibility_warning() -> None:
    (only,) = warnings_for(r'PCP_PASSWORD="a\$b"')
    assert only.startswith("f:1: PCP_PASSWORD: ")
    assert warnings_for(r'PCP_PASSWORD="a\${b}"') == []


def test_default_passwords_are_reported_whether_unset_or_set_explicitly() -> None:
    found = parse("POSTGRES_PASSWORD=a\nPCP_PASSWORD=secret\n", source="f", environ={})
    assert default_password_warning(found) == (
        "REPLICATION_PASSWORD and PCP_PASSWORD are still the default, which is publicly known."
    )
    text = "POSTGRES_PASSWORD=a\nPCP_PASSWORD=b\nREPLICATION_PASSWORD=c\n"
    assert default_password_warning(parse(text, source="f", environ={})) == ""
