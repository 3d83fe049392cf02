"""A program's error reaches the user, wherever it stands in an output of any length."""

import re
import sys
from pathlib import Path

import pytest

from pgha.commands.base import Command
from pgha.hosts.host import raise_for_status
from pgha.hosts.local import LocalHost
from pgha.messages.errors import CommandFailed
from pgha.messages.program_output import KEPT_BYTES, condensed, error_lines, error_text
from pgha.node import process
from pgha.node.backup.repository import error_message

NAMES = ", ".join(f"t{number}.orders" for number in range(20_000))
# By program: its error as it prints it, and the parts that the user needs.
ERRORS = {
    "pg_dump": (
        "pg_dump: error: query failed: ERROR:  out of shared memory\n"
        'HINT:  You might need to increase "max_locks_per_transaction".\n'
        f"pg_dump: detail: Query was: LOCK TABLE {NAMES}",
        ("out of shared memory", "max_locks_per_transaction", "LOCK TABLE t0.orders"),
    ),
    "pg_dump of a table": (
        'pg_dump: error: Dumping the contents of table "a" failed: PQgetResult() failed.\n'
        "pg_dump: detail: Error message from server: ERROR:  invalid page in block 0\n"
        "pg_dump: detail: Command was: COPY public.a (i) TO stdout;",
        ('table "a"', "invalid page in block 0", "COPY public.a"),
    ),
    "pg_restore": (
        'pg_restore: error: could not execute query: ERROR:  could not create unique index "k"\n'
        "DETAIL:  Key (i)=(1) is duplicated.\nCommand was: ALTER TABLE ONLY public.a",
        ('unique index "k"', "Key (i)=(1)", "public.a"),
    ),
    "psql": (
        f"psql:<stdin>:3: ERROR:  23514: new row violates a check\nLINE 1: {NAMES}\n   ^\n"
        "DETAIL:  Failing row contains (1).\nHINT:  Look.\nCONTEXT:  COPY a, line 7",
        ("violates a check (SQLSTATE 23514)", "contains (1)", "Look.", "COPY a, line 7"),
    ),
    **{
        name: (f"{name}: error: it broke\n{name}: hint: Mend it.", ("it broke", "Mend it."))
        for name in (
            *("initdb", "pg_amcheck", "pg_basebackup", "pg_checksums", "pg_controldata"),
            *("pg_dumpall", "pg_receivewal", "pg_rewind", "pg_waldump"),
        )
    },
    "postgres": (
        "[7] FATAL:  no lock file\n[7] HINT:  Is another one running?",
        ("lock", "another"),
    ),
    "pcp_attach_node": ("ERROR:  invalid node\nDETAIL:  It is 9.", ("invalid node", "It is 9.")),
    "pgbackrest": ("P00  ERROR: [039]: the bucket is gone", ("the bucket is gone",)),
    "docker": ("docker: Error response from daemon: no such network.", ("no such network",)),
    "apt-get": ("E: Unable to locate package nope", ("locate package nope",)),
    "gcc": ("hold.c:1:1: error: expected ';'", ("expected ';'",)),
}
FAIL = "import sys; sys.stderr.write(open(sys.argv[1]).read()); sys.exit(1)"


def run_on_a_host(words):
    with pytest.raises(CommandFailed) as failure:
        LocalHost().run(Command(words), timeout_s=60)
    return "\n".join(failure.value.details)


def stream_on_a_host(words):
    result = LocalHost().open(Command(words), timeout_s=60).end()
    with pytest.raises(CommandFailed) as failure:
        raise_for_status("here", Command(words), result)
    return "\n".join(failure.value.details)


def run_on_a_node(words):
    return process.run(words, timeout_s=60).reason


def long_output(error, where):
    noise = "".join(f"processing item {number}\n" for number in range(20_000))
    return noise * (where != "first") + f"{error}\n" + noise * (where != "last")


@pytest.mark.parametrize("run", [run_on_a_host, stream_on_a_host, run_on_a_node])
@pytest.mark.parametrize("program", ERRORS)
def test_the_error_in_the_middle_of_a_long_output_is_shown_briefly(program, run, tmp_path):
    error, parts = ERRORS[program]
    (file := tmp_path / "output").write_text(long_output(error, "middle"))
    shown = run((sys.executable, "-IS", "-c", FAIL, str(file)))
    assert [part for part in parts if part not in shown] == []
    assert len(shown) < 2000


@pytest.mark.parametrize("where", ["first", "middle", "last"])
@pytest.mark.parametrize("program", ["pg_dump", "psql", "docker"])
def test_the_error_survives_a_stream_that_arrives_in_pieces(program, where):
    error, parts = ERRORS[program]
    whole, kept = long_output(error, where).encode(), b""
    for start in range(0, len(whole), 32_003):
        kept = condensed(kept + whole[start : start + 32_003])
        assert len(kept) <= KEPT_BYTES
    assert [part for part in parts if part not in error_text(kept.decode())] == []


def test_an_output_without_a_known_error_shows_its_start_and_its_end():
    lines = error_lines("\n".join(map(str, range(100))))
    assert lines == ("0", "1", "…", "94", "95", "96", "97", "98", "99")
    assert (error_text("a\nb\n\n"), error_text(""), error_lines("")) == ("b", "", ())


def test_the_fields_of_a_later_message_are_not_taken_for_the_error_s():
    assert error_text("ERROR:  a\nWARNING:  b\nHINT:  c\nERROR:  d") == "ERROR:  a"


@pytest.mark.parametrize(
    "line",
    [
        "CONTEXT:  SQL statement \"ALTER ROLE a PASSWORD 'it''s hunter2'\"",
        "DETAIL:  host=a password=hunter2 port=1",
        "LINE 1: ALTER ROLE a hunter2",
    ],
)
def test_a_password_in_a_statement_is_not_shown(line):
    assert "hunter2" not in error_text(f"ERROR:  it failed\n{line}")


def test_the_hints_of_pgbackrest_are_left_out():
    said = "P00  ERROR: [055]: unable to load:\n  FileMissingError: gone\n  HINT: use --force."
    done = process.ProcessResult(55, long_output(said, "middle"), "")
    assert error_message(done) == "[055]: unable to load: FileMissingError: gone"


def test_no_module_cuts_a_program_s_output_by_itself():
    """`programs/` is exempt, since those are sent to a node alone."""
    cut = re.compile(r"""stderr\b.*(\[-?\w*:\w*\]|\[-1\]|partition\("\\n"\)|\.read\(\d)""")
    package = Path(process.__file__).parents[1]
    files = (each for each in package.rglob("*.py") if "programs" not in each.parent.parts)
    lines = ((file, line) for file in files for line in file.read_text().splitlines())
    assert [(file.name, line) for file, line in lines if cut.search(line)] == [
        ("dump.py", "    for error in _OF_RESTORE.split(stderr)[1:]:")
    ]
