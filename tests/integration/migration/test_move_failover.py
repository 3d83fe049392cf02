"""One move under writes, through interruptions and failovers. The tests run in order."""

import signal

import pytest

from pgha import Cluster
from pgha.cluster.procedures.migration import move as procedure
from pgha.waiting import wait_until
from tests.extent import in_soak
from tests.integration.migration.moves import new_database, source_server
from tests.integration.plain_server import PASSWORD
from tests.integration.shapes import AUTOMATIC


@pytest.fixture(scope="module")
def move(shapes):
    with source_server() as server, shapes.fresh(AUTOMATIC) as cluster:
        yield new_database(cluster, server)


@pytest.fixture(scope="module", autouse=True)
def acknowledged(move):
    with move.writing() as rows:
        yield rows


@pytest.fixture
def kill_command(move, tmp_path):
    (file := tmp_path / "password").write_text(PASSWORD)
    words = (*move.words, "--password-file", str(file))
    return lambda flag, verb: move.cluster.interrupt_with_signal(
        *words, flag, at=verb, by=signal.SIGKILL
    )


def test_a_killed_start_can_be_run_again(move, kill_command):
    earlier = ("--follow", "take_roles"), ("--follow", "subscribe"), ("--abandon", "abandon_move")
    for flag, verb in (*in_soak(*earlier), ("--follow", "subscribe")):
        kill_command(flag, verb)
    move.run("--follow")
    assert move.here("SELECT subsynccommit FROM pg_subscription") == "on"


def test_no_row_is_lost_if_the_primary_is_killed_and_the_source_restarts(move, acknowledged):
    move.cluster.kill(move.cluster.status()["primary"])
    move.server.restart()
    move.cluster.wait_for_verdict("degraded")
    move.cluster.inv("recovery")
    so_far = [*acknowledged]
    last = f"SELECT id FROM orders WHERE id = {so_far[-1]}"
    wait_until(lambda: move.here(last), timeout_s=120, what="replication resumes", pause_s=0.5)
    move.assert_has(so_far)


def test_the_next_primary_reopens_the_source_if_the_old_one_dies_in_a_take_over(move):
    with move.stalled_take_over():
        move.cluster.kill(move.cluster.status()["primary"])
        wait_until(move.is_open_there, timeout_s=120, what="the source is open again", pause_s=0.5)
    move.cluster.inv("recovery")


def test_a_killed_take_over_can_be_run_again_and_no_row_is_lost(move, acknowledged, kill_command):
    for verb in (*in_soak("prepare_move"), "switch_move", *in_soak("finish_move")):
        kill_command("--take-over", verb)
        if not move.is_open_there():
            assert "is following" not in move.cluster.inv("status", check=None).stdout
    move.run("--take-over")
    move.assert_has(acknowledged)
    assert move.server.sql("TABLE pg_replication_slots") == ""


def test_a_take_over_continues_if_an_earlier_one_closes_the_source_before_it_is_inspected(
    move, monkeypatch
):
    second, look = new_database(move.cluster, move.server), procedure.look_from_container
    second.run("--follow")

    def look_late(*arguments):
        second.run("--take-over")
        return look(*arguments)

    monkeypatch.setattr(procedure, "look_from_container", look_late)
    with Cluster.load(str(move.cluster.env), environ={}) as cluster:
        outcome = cluster.move_finish()
    assert "has already taken over" in outcome.plan.title
    second.assert_has(range(1, 1001))
