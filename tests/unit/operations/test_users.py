"""`user.create`, `user.password` and `user.delete`: unreachable nodes, and the poolers."""

from __future__ import annotations

import subprocess
from dataclasses import replace

import pytest

from pgha.commands.base import Secret
from pgha.commands.scram import verifier
from pgha.node.pooler.users import BLOCKED, render
from pgha.operations.poolers import wait_for_login_steps
from pgha.operations.users import user_create, user_delete, user_password
from pgha.protocol import paths
from pgha.settings.load import parse
from tests.unit.builders import cluster, primary, silent, standby, witness

SETTINGS = parse("WITNESS_NODE=node-2", source="t", environ={})
STATE = cluster(primary("node-0"), silent("node-1"), witness("node-2"))


def test_a_role_change_notes_that_an_unreachable_node_is_updated_later() -> None:
    for operation in (
        user_create(SETTINGS, "app", Secret("x")),
        user_password(SETTINGS, "app", Secret("x")),
        user_delete(SETTINGS, "app"),
    ):
        (told,) = operation(STATE).notes
        assert told == (
            "node-1 is not responding. Its Pgpool-II configuration will be updated when the node "
            "is back."
        )


def test_a_role_change_has_no_notes_if_all_nodes_respond() -> None:
    healthy = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    assert user_create(SETTINGS, "app", Secret("x"))(healthy).notes == ()


def with_poolers_on(*names):
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    return state.with_nodes(*(replace(state.node(name), pooler=True) for name in names))


@pytest.mark.parametrize("running", [(), ("node-1",), ("node-0", "node-1")])
def test_user_create_ends_by_waiting_for_the_running_poolers(running):
    last = user_create(SETTINGS, "app", Secret("x"))(with_poolers_on(*running)).stages[-1]
    assert tuple(step.node for step in last if "PgBouncer" in step.title) == running


NAME, OLD, NEW = "a \"b\" 'c' $d %s \\;", verifier("old", b"salt"), verifier("new", b"salt")


@pytest.mark.parametrize(
    ("expected", "listed", "ends"),
    [
        (None, {NAME: NEW}, True),
        (None, {NAME: BLOCKED}, False),
        (None, {f"{NAME}2": NEW}, False),
        (Secret(NEW), {NAME: NEW}, True),
        (Secret(NEW), {NAME: OLD}, False),
    ],
    ids=["new", "dropped earlier", "another role", "changed", "not changed yet"],
)
def test_the_wait_ends_once_the_pooler_lists_the_password(tmp_path, expected, listed, ends):
    (file := tmp_path / "users.txt").write_text(render(listed))
    (step,) = wait_for_login_steps(with_poolers_on("node-0"), NAME, expected)
    (command,) = step.action.commands
    words = [str(file) if word == str(paths.POOLER_USERS) else word for word in command.words]
    words = ("timeout", "10" if ends else "0.3", *words[words.index("sh") :])
    assert (subprocess.run(words, input=command.stdin.reveal(), text=True).returncode == 0) is ends
