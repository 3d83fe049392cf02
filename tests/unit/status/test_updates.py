"""Tests of the warnings in `status` about outdated software."""

from dataclasses import replace

import pytest

from pgha.checks.updates import missing_fix_notes
from pgha.protocol.contents import Findings
from pgha.protocol.report import PoolerProgram
from pgha.protocol.versions import parse_programs
from pgha.status.document import status_of
from pgha.status.updates import (
    image_age_problems,
    packages_dates,
    running_programs,
    vulnerability_problems,
)
from tests.unit.builders import cluster, primary, provision, standby, two_and_a_witness, witness

HEALTHY = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
FIXES = ("CVE-2026-145683",)


def cluster_with_report(**fields):
    node = HEALTHY.node("node-1")
    return HEALTHY.with_nodes(replace(node, report=replace(node.report, **fields)))


@pytest.mark.parametrize(
    ("program", "codes"),
    [
        (None, ["pooler-vulnerable"]),
        (PoolerProgram("1.24.1-1", True), ["pooler-vulnerable"]),
        (PoolerProgram("1.24.1-1+deb13u2", True, FIXES), ["pooler-vulnerable"]),
        (PoolerProgram("1.24.1-1+deb13u3", True), ["pooler-vulnerable"]),
        (PoolerProgram("1.24.1-1+deb13u3", True, FIXES), []),
        (PoolerProgram("1.24.1-1+deb13u10", True, FIXES), []),
        (PoolerProgram("1.26.0-1", False, FIXES), ["pooler-vulnerable", "pooler-unpatched"]),
        (PoolerProgram("1.26.1-1", False), ["pooler-vulnerable", "pooler-unpatched"]),
        (PoolerProgram("1.26.1-1", False, FIXES), ["pooler-unpatched"]),
        (PoolerProgram("1.26.2-1.pgdg13+1", False), ["pooler-unpatched"]),
    ],
)
def test_pooler_warnings_depend_on_the_pgbouncer_version_and_patch(program, codes):
    status = status_of(cluster_with_report(pooler=True, pooler_program=program))
    assert [problem.code for problem in status.problems] == codes
    assert all("PgBouncer on node-1 " in problem.message for problem in status.problems)
    assert status.verdict == "healthy"


def test_an_old_image_without_poolers_is_not_called_vulnerable():
    assert not status_of(HEALTHY).problems


@pytest.mark.parametrize(("days", "codes"), [(-1, []), (60, []), (61, ["image-old"])])
def test_an_image_is_old_after_60_days(days, codes):
    dates = packages_dates(cluster_with_report(packages_date=0.0))
    assert [problem.code for problem in image_age_problems(dates, days * 86_400)] == codes


def vulnerable(text, **fields):
    state = cluster_with_report(programs=parse_programs(text), **fields)
    return [problem.message for problem in vulnerability_problems(running_programs(state))]


def test_a_vulnerable_program_is_named_with_its_node_version_and_advisory():
    assert vulnerable("PostgreSQL 17.11-0+deb13u1\nOpenSSH 1:10.6p2-1~bpo13+1") == [
        "The image on node-1 lacks security fixes. PostgreSQL 17.11-0+deb13u1 lets any database "
        "user run code on a node (CVE-2026-116315)."
    ]


def test_pgvector_counts_only_if_a_database_has_it_or_an_owner_may_create_it():
    old = "pgvector 0.8.0-1"
    assert not vulnerable(old, findings=Findings(extensions=("plpgsql",)))
    assert vulnerable(old, findings=Findings(extensions=("plpgsql", "vector")))
    assert vulnerable(old, trusted_extensions=("vector",))


def test_the_nodes_own_pgbouncer_does_not_count_because_only_poolers_run_one():
    assert not vulnerable("PgBouncer 1.24.1-1")


def notes_of_update(text, **fields):
    report = cluster_with_report(programs=parse_programs(text), **fields).node("node-1").report
    return missing_fix_notes([report], provision(two_and_a_witness()).settings)


def test_update_names_a_missing_fix_of_pgvector_and_says_whether_it_matters():
    (unused,) = notes_of_update("pgvector 0.8.0-1")
    assert unused.endswith("It matters only once a database has pgvector.")
    (used,) = notes_of_update("pgvector 0.8.0-1", trusted_extensions=("vector",))
    assert "pgvector 0.8.0-1" in used
    assert "To get the fix" in used
    assert not notes_of_update("pgvector 0.9.0-1")
