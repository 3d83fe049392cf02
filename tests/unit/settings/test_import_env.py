"""Importing db_ctl.sh's `env.sh` gives an env file, or a list of every error with its line."""

from __future__ import annotations

import json
import os
import stat
import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from invoke.context import Context
from invoke.exceptions import Exit

from pgha.commands.base import Secret
from pgha.commands.pgpool import password_problem
from pgha.messages.errors import Refused, Usage
from pgha.settings.import_env import Imported, convert_env_sh, parse_exports
from pgha.settings.load import Mode, parse
from pgha.settings.placing import TargetExists, write_private_file
from pgha.tasks import namespace
from tests.unit.settings.test_load import CONTRACT

SECRET = "Geheim-4711"
PLAIN = "".join(f"{name}={value}\n" for name, value in CONTRACT.items())


def import_errors(text: str) -> str:
    """Return the errors from importing a file, one per line."""
    with pytest.raises(Usage) as caught:
        convert_env_sh(text, source="etc/env.sh")
    assert SECRET not in "".join((caught.value.message, *caught.value.details))
    return "\n".join(caught.value.details)


def read_back(found: Imported) -> dict[str, str]:
    """Check that the written file parses to the imported settings, and return its values."""
    assert parse(found.text(), source="written", environ={}) == found.settings
    return found.values


# Parsing as db_ctl.sh does


@pytest.mark.parametrize(
    ("text", "odd"),
    [
        ("A=1", False),
        ("  export A=1 B=2\nset -a", False),
        ("A=2\nA=1 # one", False),
        ("#A=2\nA=a#b=10.0.0.0/24", False),
        ("A=", False),
        ("A=secret;", True),
        ("B=1\nA=pw$B", True),
        ("A=p$ssword&1", True),
        ("A='x'", True),
        ('A="x y"', True),
        ("A=x y", True),
        ("A=a\\b`id`", True),
        ("A=~/x", True),
        ("A=1\n# once: A=2", True),
        ("A=(1 2)", True),
    ],
)
def test_line_is_parsed_as_db_ctl_parses_it(text: str, odd: bool, tmp_path: Path) -> None:
    found = [each for each in parse_exports(text)[0] if each.name == "A"][-1]
    assert found.odd is odd
    file = tmp_path / "env.sh"
    file.write_text(f"{text}\n")
    script = ("bash", "-c", 'export $(cat "$1"); printf \'<%s>\' "$A"', "-", str(file))
    told = subprocess.run(script, capture_output=True, text=True, env={"PATH": os.environ["PATH"]})
    assert told.stdout == f"<{found.value}>"


def test_shell_script_imports_its_variables_and_reports_other_lines() -> None:
    text = "set -a\nexport PGPORT=5433 PGPOOL_PORT=5432\nNODES=(db1 db2)\nset +a\n. other.sh\n"
    found = convert_env_sh(text, source="x")
    assert read_back(found) == {"MODE": "ha", "PGPORT": "5433", "PGPOOL_PORT": "5432"}
    notes = list(found.notes())
    assert notes[0] == "Line 3: NODES is not a pgha variable and was skipped."
    assert notes[1].startswith("Line 5: ignored, because it is not NAME=value")


@pytest.mark.parametrize("line_end", ["\r\n", "\r"])
def test_carriage_returns_are_not_part_of_an_imported_value(line_end: str) -> None:
    text = line_end.join(("PGPORT=5555", "PCP_PASSWORD=a", ""))
    assert convert_env_sh(text, source="x").values == {
        "MODE": "ha",
        "PGPORT": "5555",
        "PCP_PASSWORD": "a",
    }


def test_imported_variable_set_twice_is_reported_with_both_line_numbers() -> None:
    found = convert_env_sh("PGPORT=5434\n# once PGPORT=5435\n", source="x")
    assert read_back(found)["PGPORT"] == "5435"
    notes = list(found.notes())
    assert notes[0].startswith("Line 2: check the imported value of PGPORT")
    assert notes[1] == "Line 2: PGPORT is also set on line 1; the last value is used."


def test_file_without_any_pgha_variable_is_rejected() -> None:
    assert import_errors("import sys\nFOO=1\n").startswith(
        "etc/env.sh:1: the file sets no pgha variable"
    )


def test_import_does_not_execute_shell_commands_in_the_file(tmp_path: Path) -> None:
    made = tmp_path / "made"
    import_errors(f"PGPORT=$(touch {made})\nPGDATA=`touch {made}`\ntouch {made}\n. {made}")
    assert not made.exists()


# The imported settings


def test_plain_file_is_imported_unchanged() -> None:
    found = convert_env_sh(PLAIN, source="etc/env.sh")
    assert read_back(found) == {**CONTRACT, "MODE": "ha"}
    assert (found.unknown, found.odd, found.source) == ((), (), "env.sh")


def test_imported_mode_is_ha_unless_the_file_or_the_single_flag_overrides_it() -> None:
    assert convert_env_sh("", source="x").settings.mode is Mode.HA
    assert convert_env_sh("", source="x", single=True).settings.mode is Mode.SINGLE
    assert convert_env_sh("MODE=single", source="x").settings.mode is Mode.SINGLE
    assert convert_env_sh("MODE=ha", source="x", single=True).values == {"MODE": "single"}


def test_unknown_variables_are_skipped_and_reported_with_a_suggestion() -> None:
    found = convert_env_sh(f"export PGPROT=1\nFOO={SECRET}\nPGPORT=5555", source="x")
    assert read_back(found) == {"MODE": "ha", "PGPORT": "5555"}
    first, second = list(found.notes())[:2]
    assert first == "Line 1: PGPROT is not a pgha variable and was skipped; did you mean PGPORT?"
    assert second == "Line 2: FOO is not a pgha variable and was skipped."
    assert "#   FOO (2)\n" in found.text()
    assert SECRET not in found.text()


def test_value_that_a_shell_reads_differently_gets_a_warning_that_hides_it() -> None:
    found = convert_env_sh(f"PCP_PASSWORD='{SECRET}'", source="x")
    assert read_back(found)["PCP_PASSWORD"] == f"'{SECRET}'"
    notes = " ".join(found.notes())
    assert "Line 1: check the imported value of PCP_PASSWORD" in notes
    assert SECRET not in notes


def test_import_reports_all_errors_at_once_with_line_numbers() -> None:
    told = import_errors("PGPORT=x\n\nMASTER_IP=1.2.3.4\nexport POSTGRES_BACKEND_SUBNET=1\n")
    assert [line.split(": ")[0] for line in told.splitlines()] == ["etc/env.sh:1", "etc/env.sh:4"]


def test_conflicting_variables_are_reported_at_their_line() -> None:
    assert "etc/env.sh:2: PGPORT=1" in import_errors("PGPOOL_PORT=1\nPGPORT=1")


def test_import_ignores_the_process_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PGPORT", "7777")
    assert convert_env_sh("PGPORT=5555", source="x").settings.pgport == 5555


def test_passwords_are_masked_in_the_displayed_file() -> None:
    text = convert_env_sh(f"POSTGRES_PASSWORD={SECRET}\nPGPORT=5555", source="x").text(masked=True)
    assert "\nPOSTGRES_PASSWORD=***\n" in text
    assert "\nPGPORT=5555\n" in text
    assert SECRET not in text


ANY_LINE = st.characters(exclude_categories=("Cc", "Cs"), include_characters="$\\'\"`{}#= -:")


@given(st.text(ANY_LINE, min_size=1, max_size=40).filter(lambda p: not password_problem(Secret(p))))
def test_any_db_ctl_password_is_imported_unchanged(password: str) -> None:
    password = "".join(password.split()) or "x"
    found = convert_env_sh(f"POSTGRES_PASSWORD={password}", source="x")
    assert read_back(found)["POSTGRES_PASSWORD"] == password


@given(st.text(max_size=200))
def test_importing_arbitrary_text_gives_a_valid_file_or_a_usage_error(text: str) -> None:
    try:
        found = convert_env_sh(text, source="x")
    except Usage:
        return
    read_back(found)


# Writing the file


def test_written_file_is_readable_only_by_its_owner(tmp_path: Path) -> None:
    target = tmp_path / "env" / "a.env"
    assert write_private_file(target, "x", stamp="1", force=False, dry_run=False).changed
    assert (target.read_text(), stat.S_IMODE(target.stat().st_mode)) == ("x", 0o600)
    target.chmod(0o644)
    assert not write_private_file(target, "x", stamp="1", force=False, dry_run=False).changed
    assert stat.S_IMODE(target.stat().st_mode) == 0o600


def test_existing_different_file_is_refused_or_moved_aside_with_force(tmp_path: Path) -> None:
    target = tmp_path / "a.env"
    target.write_text("old")
    with pytest.raises(TargetExists):
        write_private_file(target, "new", stamp="1", force=False, dry_run=False)
    placed = write_private_file(target, "new", stamp="1", force=True, dry_run=False)
    assert (placed.aside, target.read_text()) == (tmp_path / "a.env.1", "new")
    assert (tmp_path / "a.env.1").read_text() == "old"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a.env", "a.env.1"]


def test_interrupted_write_keeps_the_previous_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = tmp_path / "a.env"
    target.write_text("old")
    rename = os.rename

    def cut_off(source: str | Path, to: Path) -> None:
        if to == target and Path(source).name.startswith("."):
            raise KeyboardInterrupt
        rename(source, to)

    monkeypatch.setattr("pgha.settings.placing.os.rename", cut_off)
    with pytest.raises(KeyboardInterrupt):
        write_private_file(target, "new", stamp="1", force=True, dry_run=False)
    assert [path.read_text() for path in tmp_path.iterdir()] == ["old"]


def test_writing_to_an_unusable_path_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(Refused, match="cannot be written: "):
        write_private_file(tmp_path / "file" / "a.env", "x", stamp="1", force=False, dry_run=False)
    (tmp_path / "a.env").mkdir()
    with pytest.raises(TargetExists):
        write_private_file(tmp_path / "a.env", "x", stamp="1", force=False, dry_run=False)


# The `import-env` command


def run(*words: str, **flags: object) -> int:
    """Run `inv import-env` in this process and return its exit code."""
    try:
        namespace["import-env"](Context(), *words, **flags)
    except Exit as end:
        return end.code
    return 0


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a project directory that contains db_ctl.sh's etc/env.sh."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc" / "env.sh").write_text(PLAIN.replace("=secret", f"={SECRET}"))
    return tmp_path


def change_signature(file: Path) -> tuple[int, int, int]:
    """Return a signature that changes if the file is replaced or modified.

    The other fields of stat(2) can change when the file is only read.
    """
    found = file.stat()
    return found.st_ino, found.st_mtime_ns, found.st_ctime_ns


def test_second_import_leaves_the_written_file_untouched(
    desk: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run("etc/env.sh") == 0
    written = desk / "env" / "postgres-cluster.env"
    first = change_signature(written)
    said = capsys.readouterr().err
    assert said.startswith("Wrote env/postgres-cluster.env.\n")
    assert "MODE=ha: node-0 and node-1 are two Docker hosts" in said
    assert said.endswith("→ inv init --dry-run -e postgres-cluster\n")
    assert parse(written.read_text(), source="", environ={}).postgres_password.reveal() == SECRET

    assert run("etc/env.sh") == 0
    assert change_signature(written) == first
    captured = capsys.readouterr()
    assert "is already up to date." in captured.err
    assert SECRET not in said + captured.out + captured.err


@pytest.mark.parametrize(
    ("more", "code"), [("", 0), ("PGPORT=1\n", 3), ("FOO=1\n", 3), ("not a variable\n", 3)]
)
def test_existing_import_is_compared_by_variables_and_not_by_comments(
    desk: Path, more: str, code: int
) -> None:
    assert run("etc/env.sh", into="prod") == 0
    file = desk / "env" / "prod.env"
    earlier = file.read_text().replace("# ", "# In other words: ") + more
    file.write_text(earlier)

    assert run("etc/env.sh", into="prod") == code
    assert file.read_text() == earlier
    assert list(file.parent.iterdir()) == [file]


def test_import_over_a_different_file_exits_with_3_unless_forced(
    desk: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (desk / "env").mkdir()
    (desk / "env" / "prod.env").write_text("PGPORT=1\n")
    assert run("etc/env.sh", into="prod") == 3
    assert "→ inv import-env etc/env.sh --into prod -f\n" in capsys.readouterr().err
    assert run("etc/env.sh", into="prod", force=True, single=True) == 0
    (aside,) = (path for path in (desk / "env").iterdir() if path.name != "prod.env")
    assert aside.read_text() == "PGPORT=1\n"
    assert f"moved the previous file to env/{aside.name}." in capsys.readouterr().err


def test_a_dry_run_shows_the_file_and_writes_nothing(
    desk: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run("etc/env.sh", dry_run=True) == 0
    captured = capsys.readouterr()
    assert captured.out.startswith("# Imported from env.sh")
    assert "\nPCP_PASSWORD=***\n" in captured.out
    assert "Would write env/postgres-cluster.env. Nothing was changed." in captured.err
    assert SECRET not in captured.out + captured.err
    assert not (desk / "env").exists()


def test_import_with_json_prints_one_json_document(
    desk: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with (desk / "etc" / "env.sh").open("a") as file:
        file.write("FOO=1\n")
    assert run("etc/env.sh", json=True, into="prod.env") == 0
    captured = capsys.readouterr()
    document = json.loads(captured.out)
    assert captured.err == ""
    assert (document["ok"], document["file"], document["changed"]) == (True, "env/prod.env", True)
    assert document["unknown"] == [{"name": "FOO", "line": len(CONTRACT) + 1}]
    assert SECRET not in captured.out


def test_file_without_a_project_name_is_written_to_imported_env(desk: Path) -> None:
    (desk / "etc" / "env.sh").write_text("PGPORT=5555\n")
    assert run("etc/env.sh") == 0
    assert (desk / "env" / "imported.env").exists()


@pytest.mark.parametrize(
    ("content", "flags", "code", "says"),
    [
        (b"PGPORT=x", {}, 2, "etc/env.sh:1: PGPORT=x: expected a port"),
        (b"PCP_USER=d\xf6ner", {}, 2, "expected UTF-8 text"),
        (b"A=1\n" * 300_000, {}, 2, "too large"),
        (None, {}, 2, "cannot be read: No such file"),
        (b"", {"into": "../x"}, 2, "--into takes a name"),
        (b"", {"into": ""}, 2, "--into takes a name"),
    ],
)
def test_invalid_input_is_reported_and_no_file_is_written(
    content: bytes | None,
    flags: dict[str, str],
    code: int,
    says: str,
    desk: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (desk / "etc" / "env.sh").unlink()
    if content is not None:
        (desk / "etc" / "env.sh").write_bytes(content)
    assert run("etc/env.sh", **flags) == code
    assert says in capsys.readouterr().err
    assert not (desk / "env").exists()
