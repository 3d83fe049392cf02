"""Finding the log lines that explain why PostgreSQL exited."""

from __future__ import annotations

import pytest

from pgha.node.log import _FATAL, fatal_lines

KEPT = """\
[5] FATAL:  an earlier server's
[9] PANIC:  could not locate a valid checkpoint record at 0/2000028
[70] FATAL:  Pgpool-II's
[7] LOG:  startup process (PID 9) was terminated by signal 6: Aborted
[11] LOG:  startup process (PID 12) was terminated by signal 9: Killed"""


@pytest.mark.parametrize(
    ("postmaster", "lines"),
    [
        (7, ["PANIC: could not locate a valid checkpoint record at 0/2000028"]),
        (11, ["startup process (PID 12) was terminated by signal 9: Killed"]),
        (13, []),
    ],
)
def test_only_fatal_lines_of_the_given_postmaster_are_returned(postmaster, lines):
    assert fatal_lines(KEPT, postmaster) == lines


@pytest.mark.parametrize(
    "value", ["host=a password=hunter2", "PASSWORD = 'a hunter2'", "postgresql://me:a@hunter2@db/"]
)
def test_password_in_a_fatal_line_is_masked(value):
    (line,) = fatal_lines(f'[7] FATAL:  invalid value "{value}"', 7)
    assert "hunter2" not in line
    assert "***" in line


def test_a_fatal_line_comes_with_the_line_that_explains_it_and_with_its_hint():
    log = b"""\
2027-01-02 10:00:00.001 UTC [7] LOG:  starting PostgreSQL 17
2027-01-02 10:00:00.002 UTC [7] LOG:  invalid value for parameter "work_mem": "7MBB"
2027-01-02 10:00:00.002 UTC [7] HINT:  Valid units are "kB".
2027-01-02 10:00:00.003 UTC [8] a@b FATAL:  a session's
2027-01-02 10:00:00.003 UTC [7] FATAL:  configuration file "a.conf" contains errors
"""
    assert fatal_lines(b"\n".join(_FATAL.findall(log)).decode(), 7) == [
        'invalid value for parameter "work_mem": "7MBB"',
        'HINT: Valid units are "kB".',
        'FATAL: configuration file "a.conf" contains errors',
    ]
