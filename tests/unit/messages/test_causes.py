"""One table gives the remedies of failed commands and of `status`."""

import pytest

from pgha.cluster.verbs import VerbError
from pgha.messages.advice import AGAIN, inv
from pgha.messages.causes import CAUSES, CORRECT_AND_REPEAT, find_cause
from pgha.messages.errors import Failed
from pgha.protocol.report import Postgres
from pgha.status.verdict import assess_cluster
from tests.unit.builders import cluster, crashed, down, primary, witness
from tests.unit.node.monitor.views import HEALTHY, with_report

NO_MEMORY = "FATAL: could not map anonymous shared memory: Cannot allocate memory; HINT: {} bytes"


@pytest.mark.parametrize("cause", CAUSES, ids=lambda cause: cause.messages[0])
def test_no_cause_is_hidden_by_an_earlier_one(cause):
    texts = (*cause.messages, *(f"SQLSTATE {each}" for each in cause.sqlstates.split()))
    assert {find_cause(text) for text in texts} == {cause}


@pytest.mark.parametrize(
    ("output", "advised", "expected"),
    [
        ("error: query failed: ERROR:  out of shared memory", AGAIN, "double max_locks_per"),
        (
            "ERROR:  could not resize shared memory segment: No space left on device",
            "",
            "raise SHM",
        ),
        ("The query failed: SQLSTATE 53300.", inv("status"), "inv top"),  # From an older image.
        ("ERROR:  deadlock detected", "", AGAIN),
        ("pg_dump: error: server closed the connection unexpectedly", AGAIN, AGAIN),
        ("psql: error: server closed the connection unexpectedly", inv("status"), inv("status")),
        ("pg_dump: error: no matching tables were found", AGAIN, CORRECT_AND_REPEAT),
        ('ERROR:  check constraint "c" is violated', inv("status"), CORRECT_AND_REPEAT),
        ("ERROR:  canceling statement (SQLSTATE 57014)", inv("status"), inv("status")),
        (
            'FATAL: configuration file "postgresql.auto.conf" contains errors',
            "",
            "delete that line",
        ),
        ('FATAL:  could not access file "auto_explain"', "", "remove that library"),
        ('ERROR:  could not access file "$libdir/postgis-3"', "", "add its package"),
        ("Error response from daemon: no such container", inv("status"), inv("status")),
        ("ERROR:  out of shared memory", "inv recovery", "inv recovery"),
        ("The dump cannot be written: No space left on device.", AGAIN, AGAIN),
    ],
)
def test_general_advice_gives_way_to_the_remedy_for_the_quoted_error(output, advised, expected):
    assert Failed("It failed.", next=advised, details=(output,)).next.startswith(expected)


def test_a_start_that_fails_for_lack_of_memory_does_not_blame_the_user_s_file():
    error = VerbError("node-0", {"code": "start", "error": f"It exited: {NO_MEMORY}"}, None)
    assert (error.next.partition(" to ")[0], error.details) == ("lower MEMORY_MB", ())


def failing_to_start(state, **errors):
    for name, error in errors.items():
        state = with_report(state, name.replace("_", "-"), postgres=Postgres(False, error=error))
    return assess_cluster(state)[1]


def test_the_first_advice_addresses_the_reason_for_which_every_node_fails():
    state = cluster(crashed("node-0"), down("node-1"), witness("node-2", follows=False))
    first, *others = failing_to_start(state, node_0=NO_MEMORY.format(1), node_1=NO_MEMORY.format(2))
    assert "every data node: FATAL: could not map" in first.message
    assert first.remedy.startswith("lower MEMORY_MB")
    assert not {"inv start", "inv failover"} & {each.remedy for each in others}
    first, *_ = failing_to_start(state, node_0=NO_MEMORY.format(1), node_1="")
    assert first.remedy == "inv start"


def test_a_standby_is_not_to_be_rebuilt_if_that_cannot_remove_the_cause():
    state = cluster(primary("node-0"), down("node-1"), witness("node-2"))
    assert failing_to_start(state, node_1=NO_MEMORY)[0].remedy.startswith("lower MEMORY_MB")
    damaged = failing_to_start(state, node_1="FATAL: invalid page in block 3")
    assert damaged[0].remedy == "inv recovery --node node-1"


def test_a_recurring_error_in_the_log_gets_its_remedy():
    state = with_report(HEALTHY, "node-0", server_errors=("out of shared memory",))
    (problem,) = (each for each in assess_cluster(state)[1] if each.code == "server-errors")
    assert problem.remedy.startswith("double max_locks_per_transaction")
