"""PGHA_TIMEOUT_SCALE multiplies the time limits, and reaches the containers."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from pgha import time_scale
from pgha.commands import docker, session
from pgha.node.agent.main import SSHD, sshd_command
from pgha.provision.container import Provision
from pgha.provision.templating import read_template
from pgha.settings.load import parse
from pgha.settings.topology import topology

POLL_LIMIT_S = 24 * 86_400
PRINT_CONSTANTS = """
import importlib, json, pkgutil, pgha
modules = (each.name for each in pkgutil.walk_packages(pgha.__path__, "pgha."))
print(json.dumps({
    f"{module}.{name}": value
    for module in modules if not module.startswith(("pgha.programs", "pgha.tasks"))
    for name, value in vars(importlib.import_module(module)).items()
    if name.endswith("_S") and isinstance(value, (int, float))
}))
"""


def python(*words, scale):
    environ = {**os.environ, time_scale.VARIABLE: scale}
    return subprocess.run((sys.executable, *words), env=environ, capture_output=True, text=True)


@pytest.fixture(scope="module")
def multiplied():
    """The constants that the largest scale changes, with their values before and after."""
    usual, slow = (
        json.loads(python("-c", PRINT_CONSTANTS, scale=scale).stdout)
        for scale in ("", str(time_scale.MAX_FACTOR))
    )
    return {name: (usual[name], slow[name]) for name in usual if usual[name] != slow[name]}


def test_the_operator_still_waits_longer_than_the_node(multiplied):
    for operator, node in (
        ("FOLLOW_S", "postgres.roles.follow.STREAM_S"),
        ("ROUTE_S", "pgpool.pgpool.START_S"),
        ("HALT_S", "postgres.roles.lead.HALT_S"),
        ("OBSERVE_S", "verbs.probe.PART_TIMEOUT_S"),
        ("STOPPED_NODE_S", "verbs.probe.OFFLINE_TIMEOUT_S"),
    ):
        assert multiplied[f"pgha.limits.{operator}"][1] > multiplied[f"pgha.node.{node}"][1]


def test_no_multiplied_limit_is_too_long_for_poll(multiplied):
    assert [name for name, (_, slow) in multiplied.items() if slow > POLL_LIMIT_S] == []


def test_the_election_and_what_silences_a_primary_keep_their_limits(multiplied):
    agent = ("watchdog", "suspension", "login_check", "disk", "local_observer")
    kept = ("pgha.node.election.", *(f"pgha.node.agent.{name}." for name in agent))
    assert [name for name in multiplied if name.startswith(kept)] == []
    assert "pgha.node.postgres.roles.lead.FENCE_WRITE_S" not in multiplied
    assert "pgha.node.postgres.server.server.IMMEDIATE_STOP_S" not in multiplied


@pytest.mark.parametrize("nonsense", ["fast", "0", "1.5", "101"])
def test_nonsense_is_a_usage_error(nonsense):
    program = "from pgha.tasks.program import program; program.run()"
    done = python("-c", program, "config", "-e", "default", scale=nonsense)
    assert done.returncode == 2
    assert f"must be a whole number from 1 to 100, not '{nonsense}'." in done.stderr


def container_commands():
    settings = parse("POOLER_PORT=6432", source="-", environ={})
    provision = Provision(settings, topology(settings), "image")
    node = provision.topology.nodes[0]
    pooler, helper = docker.run_service(provision.pooler(node)), provision.helper(node, ("true",))
    return [each.quoted for each in (provision.container(node)[0], pooler, helper)]


def test_containers_their_sessions_and_their_programs_inherit_the_scale(monkeypatch):
    monkeypatch.setattr(time_scale, "FACTOR", 6)
    assert all(" --env PGHA_TIMEOUT_SCALE=6 " in each for each in container_commands())
    assert session.environment()["PGHA_TIMEOUT_SCALE"] == "6"
    lines = read_template("sshd_config.j2").splitlines()
    (configured,) = (line.split(" ", 1)[1] for line in lines if line.startswith("SetEnv "))
    assert sshd_command() == (*SSHD, f"-oSetEnv={configured} PGHA_TIMEOUT_SCALE=6")


def test_without_the_variable_nothing_names_it(monkeypatch):
    monkeypatch.setattr(time_scale, "FACTOR", time_scale.parse_factor({}))
    assert "PGHA_" not in repr((container_commands(), session.environment(), sshd_command()))
