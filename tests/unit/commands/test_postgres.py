"""Tests of PostgreSQL's command lines, program output and configuration, without a server."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pgha.commands import postgres as pg
from pgha.commands.lsn import (
    format_lsn,
    is_prefix_of_history,
    parse_lsn,
    segment_name,
    segment_start,
)
from pgha.commands.scram import saslprep, verifier
from tests.integration.containers import pg_hba_conf, postgresql_conf

SEGMENT = 16 * 1024 * 1024

CONTROL = """pg_control version number:            1700
Database system identifier:           7711743269634560036
Database cluster state:               shut down
pg_control last modified:             Tue Nov 24 14:22:29 2026
Latest checkpoint location:           0/17594E8
Latest checkpoint's REDO location:    0/17594E8
Latest checkpoint's TimeLineID:       1
Minimum recovery ending location:     0/0
Min recovery ending loc's timeline:   0
Backup start location:                0/0
Bytes per WAL segment:                16777216
Data page checksum version:           1
"""


def test_identifiers_and_literals_are_quoted_and_invalid_names_rejected() -> None:
    assert pg.quote_identifier('we"ird') == '"we""ird"'
    assert pg.quote_literal("it's") == "'it''s'"
    assert pg.quote_literal("a\\'b") == "E'a\\\\''b'"
    for name in ("", "a\0b", "ä" * 32):
        with pytest.raises(ValueError, match="name"):
            pg.quote_identifier(pg.valid_name(name))
    # It fits into 63 bytes in a source's LATIN1.
    assert pg.quote_identifier("ä" * 40) == '"' + "ä" * 40 + '"'


@pytest.mark.parametrize("patient_s", [5, 60])
def test_upstream_connection_timeouts_add_up_to_the_requested_limit(patient_s: int) -> None:
    place = {"address": "10.0.0.1", "port": 5433, "user": "r", "passfile": "/p", "me": "x"}
    words = pg.upstream_conninfo(**place, patient_s=patient_s)  # type: ignore[arg-type]
    said = dict(re.findall(r"(\w+)='([^']*)'", words))
    idle, pause, count = (int(said[f"keepalives_{n}"]) for n in ("idle", "interval", "count"))
    assert idle + pause * count == patient_s
    assert said["tcp_user_timeout"] == f"{patient_s}000"
    assert said.get("options", "-c wal_sender_timeout=5s") == f"-c wal_sender_timeout={patient_s}s"


def test_connection_string_escapes_quotes_and_backslashes() -> None:
    assert pg.conninfo({"user": "o'h\\"}) == "user='o\\'h\\\\'"


def test_placeholder_history_file_is_recognised() -> None:
    assert pg.is_placeholder_history(pg.placeholder_history(3))
    assert not pg.is_placeholder_history("3\t0/5000028\tno recovery target specified\n")


def test_backup_end_lsn_is_parsed_from_pg_basebackup_output() -> None:
    said = "pg_basebackup: write-ahead log start point: 0/2000028 on timeline 1\n"
    assert pg.parse_backup_end(said) is None
    assert pg.parse_backup_end(f"{said}pg_basebackup: write-ahead log end point: 1/20001D0\n") == (
        0x1_020001D0
    )


def test_replay_start_lsn_is_parsed_from_backup_label() -> None:
    label = (
        "START WAL LOCATION: 1/2000028 (file 000000010000000100000002)\nBACKUP METHOD: pg_rewind\n"
    )
    assert pg.parse_backup_start(label) == 0x1_02000028
    assert pg.parse_backup_start("BACKUP METHOD: pg_rewind\n") is None


def test_setting_value_is_quoted_and_line_breaks_are_rejected() -> None:
    assert pg.quote_setting("a'b\\") == "'a''b\\\\'"
    with pytest.raises(ValueError, match="contains a line break"):
        pg.quote_setting("a\nb")


@pytest.mark.parametrize(
    ("voters", "names"),
    [
        (("a",), ""),
        (("a", "b"), 'ANY 1 ("b")'),
        (("a", "b", "w"), 'ANY 1 ("b", "w")'),
        (("a", "b", "c", "w"), 'ANY 2 ("b", "c", "w")'),
        (("a", "b", "c", "d", "w"), 'ANY 2 ("b", "c", "d", "w")'),
    ],
)
def test_the_quorum_is_a_majority_of_all_voters_less_the_primary(
    voters: tuple[str, ...], names: str
) -> None:
    assert pg.quorum_setting(voters, "a") == names


def test_a_standby_has_its_quorum_in_role_conf_before_it_is_promoted() -> None:
    text = pg.role_conf(primary_conninfo="host='h'", slot="s", names='ANY 1 ("b")', restore="r")
    assert text.splitlines()[1:] == [
        "primary_conninfo = 'host=''h'''",
        "primary_slot_name = 's'",
        "synchronous_standby_names = 'ANY 1 (\"b\")'",
        "restore_command = 'r'",
        "include_if_exists 'kept.conf'",
    ]


def test_pg_controldata_output_is_parsed() -> None:
    control = pg.parse_controldata(CONTROL)
    assert control.system_identifier == "7711743269634560036"
    assert (control.clean, control.was_primary, control.checksums) == (True, True, True)
    assert (control.timeline, control.segment_bytes) == (1, SEGMENT)
    assert control.checkpoint_lsn == parse_lsn("0/17594E8")


def test_the_timeline_of_a_fresh_promotion_is_that_of_the_minimum_recovery_point() -> None:
    text = CONTROL.replace("timeline:   0", "timeline:   3")
    assert pg.parse_controldata(text).timeline == 3


def test_was_primary_is_false_for_a_standbys_data() -> None:
    for state in ("shut down in recovery", "in archive recovery"):
        text = CONTROL.replace("shut down", state)
        assert not pg.parse_controldata(text).was_primary


def test_copied_data_is_inconsistent_until_the_backups_end_is_replayed() -> None:
    text = CONTROL.replace("start location:                0/0", "start location:       0/2000028")
    assert pg.parse_controldata(CONTROL).consistent
    assert not pg.parse_controldata(text).consistent


def test_pg_controldata_output_with_a_missing_line_is_rejected() -> None:
    with pytest.raises(ValueError, match="TimeLineID"):
        pg.parse_controldata("\n".join(x for x in CONTROL.splitlines() if "TimeLineID" not in x))


def test_timeline_history_is_parsed_from_a_file_and_from_psql_output() -> None:
    text = "1\t0/40000A0\tno recovery target specified\n\n2\t0/5000000\twhy\n"
    expected = ((1, 0x40000A0), (2, 0x5000000))
    assert pg.parse_history(text) == expected
    assert pg.parse_history("00000003.history|" + text) == expected
    assert pg.parse_history("") == ()


def test_placeholder_history_branches_off_before_all_of_a_standbys_wal() -> None:
    ((timeline, left_at),) = pg.parse_history(pg.placeholder_history(4))
    assert (timeline, left_at) == (4, 1)
    assert not is_prefix_of_history(4, 0x1000028, ((timeline, left_at),), 5)


LINE = (
    "rmgr: XLOG        len (rec/tot):    114/   114, tx:          0, lsn: 0/040000A0, "
    "prev 0/04000028, desc: CHECKPOINT_SHUTDOWN redo 0/40000A0; tli 1"
)


def test_pg_waldump_line_is_parsed_into_a_record() -> None:
    record = pg.parse_waldump_line(LINE)
    assert record == pg.WalRecord(0x40000A0, 114, False, previous=0x4000028, manager="XLOG")
    assert pg.record_end(record, SEGMENT) == 0x40000A0 + 120
    assert pg.parse_waldump_line("pg_waldump: error: x") is None


def test_wal_switch_record_extends_to_the_end_of_its_segment() -> None:
    line = LINE.replace("CHECKPOINT_SHUTDOWN redo 0/40000A0; tli 1", "SWITCH ")
    record = pg.parse_waldump_line(line)
    assert record is not None
    assert pg.record_end(record, SEGMENT) == 0x5000000


@pytest.mark.parametrize(
    ("lsn", "total", "end"),
    [
        # The record ends at the page's last byte, so its end is the next page's start, before the
        # header.
        (0x1000000 + 8192 - 64, 64, 0x1000000 + 8192),
        # The record crosses a page boundary, which adds a 24-byte header.
        (0x1000000 + 8192 - 64, 65, 0x1000000 + 8192 + 24 + 8),
        # The record crosses a segment boundary, which adds a 40-byte header.
        (0x2000000 - 64, 100, 0x2000000 + 40 + 40),
        # The record spans a whole page.
        (0x1000000 + 8192 - 8, 8 + (8192 - 24) + 8, 0x1000000 + 2 * 8192 + 24 + 8),
    ],
)
def test_wal_record_end_accounts_for_page_headers(lsn: int, total: int, end: int) -> None:
    assert pg.record_end(pg.WalRecord(lsn, total, False), SEGMENT) == end


@given(st.integers(0, 2**40), st.integers(24, 10**6))
def test_wal_record_end_is_aligned_and_lies_after_its_data(start: int, total: int) -> None:
    lsn = start // 8192 * 8192 + 40
    end = pg.record_end(pg.WalRecord(lsn, total, False), SEGMENT)
    assert end % 8 == 0
    headers = 24 * ((end - lsn) // 8192 + 1) + 16 * ((end - lsn) // SEGMENT + 1)
    assert lsn + total <= end <= lsn + total + 7 + headers


def test_pages_are_counted_up_to_the_first_that_is_not_of_this_segment() -> None:
    def page(address: int) -> bytes:
        header = (0xD116).to_bytes(2, "little") + bytes(6) + address.to_bytes(8, "little")
        return header.ljust(8192, b"\1")

    start = 0x3000000
    good = page(start) + page(start + 8192)
    assert pg.count_valid_pages(good, start) == 2
    assert pg.count_valid_pages(good + bytes(8192) + page(start + 3 * 8192), start) == 2
    assert pg.count_valid_pages(good + page(0x1004000), start) == 2
    assert pg.count_valid_pages(page(0x1000000), start) == 0


@given(st.integers(1, 2**31), st.integers(0, 2**63))
def test_segment_name_converts_back_to_its_timeline_and_start_lsn(timeline: int, lsn: int) -> None:
    name = segment_name(timeline, lsn, SEGMENT)
    assert segment_start(name, SEGMENT) == (timeline, lsn // SEGMENT * SEGMENT)
    assert parse_lsn(format_lsn(lsn)) == lsn
    assert pg.is_segment(name)
    assert pg.is_segment(name + ".partial")
    assert not pg.is_segment(name + ".backup")


def test_sqlstate_is_parsed_from_psql_errors() -> None:
    assert pg.sqlstate("psql:<stdin>:8: ERROR:  42710\n") == "42710"
    assert pg.sqlstate("psql: error: connection to server failed") == ""


def test_pgpass_line_escapes_colons_and_backslashes() -> None:
    assert pg.pgpass_line("*", 5433, "*", "a:b", "c\\d") == "*:5433:*:a\\:b:c\\\\d\n"
    with pytest.raises(ValueError, match="line breaks"):
        pg.pgpass_line("*", "*", "*", "u", "a\nb")


def test_postgresql_programs_get_the_expected_arguments() -> None:
    assert pg.postmaster("/b", "/d", "/c") == ("/b/postgres", "-D", "/d", "-c", "config_file=/c")
    assert pg.postmaster("/b", "/d", "/c", {"port": 1})[-2:] == ("-c", "port=1")
    assert pg.waldump("/b", "/w", timeline=2, start=0x1000028, limit=1) == (
        *("/b/pg_waldump", "--path", "/w", "--timeline", "2", "--start", "0/1000028"),
        *("--limit", "1"),
    )
    assert "--slot" not in pg.basebackup("/b", "/t", connection="c", slot=None)
    assert pg.basebackup("/b", "/t", connection="c", slot="s")[-2:] == ("--slot", "s")
    assert pg.rewind("/b", "/d", config="/c", connection="x", dry_run=True)[-1] == "--dry-run"


def test_pg_rewind_progress_is_parsed_from_its_last_progress_line() -> None:
    said = "pg_rewind: Done reading\n   0/2048 kB (0%) copied\n1024/2048 kB (50%) copied\n"
    assert pg.parse_copy_progress(said) == (1024 * 1024, 2048 * 1024)
    assert pg.parse_copy_progress("pg_rewind: servers diverged at WAL location 0/3000060\n") is None
    assert pg.receivewal("/b", "/d", connection="c", slot="s")[-4:] == (
        "--synchronous",
        "--no-loop",
        "--no-password",
        "--status-interval=1",
    )


@pytest.mark.parametrize(
    ("kernel", "set_by_people", "syncfs"),
    [
        ("6.1.0-18-amd64", "", True),
        ("5.8.0", "# recovery_init_sync_method = fsync\n", True),
        ("5.7.19", "", False),  # This kernel's syncfs hides disk errors.
        ("4.18.0-553.el8", "", False),
        ("unknown", "", False),
        ("6.1.0", "port = 5432\n recovery_init_sync_method = fsync\n", False),
    ],
)
def test_syncfs_is_used_only_if_the_kernel_reports_errors_and_the_user_set_no_method(
    kernel: str, set_by_people: str, syncfs: bool
) -> None:
    assert pg.may_syncfs(kernel, "", set_by_people) is syncfs


def test_scram_verifier_matches_the_rfc_example() -> None:
    # RFC 7677, section 3: user "user", password "pencil".
    import base64

    salt = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    assert verifier("pencil", salt, 4096) == (
        "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ=="
        "$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="
    )


def test_saslprep_matches_the_rfc_examples() -> None:
    # RFC 4013, section 3.
    assert saslprep("I\u00adX") == "IX"
    assert saslprep("\u00aa") == "a"
    assert saslprep("\u2168") == "IX"
    for prohibited in ("\u0007", "\u0627\u0031"):
        with pytest.raises(ValueError, match="password"):
            saslprep(prohibited)


def test_passwords_that_cannot_be_sent_are_refused() -> None:
    for password in ("", "a\0b"):
        with pytest.raises(ValueError, match="password"):
            verifier(password, bytes(16))


def test_the_configuration_never_lets_a_primary_run_without_its_quorum() -> None:
    lines = postgresql_conf("c").splitlines()
    assert lines[-1] == "include 'role.conf'"
    assert "synchronous_commit = on" in lines
    assert "allow_alter_system = off" in lines
    assert not any(line.startswith("synchronous_standby_names") for line in lines)


def test_pg_hba_requires_a_password_for_every_network_connection() -> None:
    rules = [r for r in pg_hba_conf("10.0.0.0/24").splitlines() if r.startswith("host")]
    assert rules
    assert {rule.split()[-1] for rule in rules} == {"scram-sha-256", "reject"}
