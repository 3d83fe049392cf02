"""The reason that is reported for a failed pg_upgrade."""

import pytest

from pgha.node.upgrade.links import failure_reason

ERROR = "pg_restore: error: could not execute query: "
CAUSE = 'ERROR:  unrecognized parameter "pg_attver"'
CONSEQUENCE = "FATAL:  terminating connection due to administrator command"


@pytest.mark.parametrize(("failed", "stopped"), [(5, 16400), (16400, 5)])
@pytest.mark.parametrize("named", [1, 2], ids=["only the first is named", "both are named"])
def test_the_first_job_that_failed_gives_the_reason(tmp_path, failed, stopped, named):
    (logs := tmp_path / "20270103T003041.000" / "log").mkdir(parents=True)
    files = [logs / f"pg_upgrade_dump_{oid}.log" for oid in (failed, stopped)]
    for file, text in zip(files, (CAUSE, CONSEQUENCE), strict=True):
        file.write_text(f"{ERROR}{text}\n")
    output = "".join(
        f'*failure*\n\nConsult the last few lines of "{file}" for\n'
        "the probable cause of the failure.\nFailure, exiting\n"
        for file in files[:named]
    )
    assert "pg_attver" in failure_reason(output, tmp_path)
