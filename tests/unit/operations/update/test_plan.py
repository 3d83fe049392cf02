"""What `update` tells the operator beforehand."""

import pytest

from pgha.checks.host_updates import HostUpdates
from pgha.messages.errors import Usage
from pgha.operations.update.hosts import plan_hosts
from pgha.operations.update.plan import parse_trial_duration, returning_vulnerabilities
from pgha.protocol.report import Assignment, Report, Role
from pgha.protocol.versions import parse_programs
from tests.unit.builders import cluster, primary, standby, witness


def test_going_back_warns_only_of_a_vulnerability_that_the_update_has_fixed():
    now = parse_programs("PostgreSQL 17.12-1\nOpenSSH 1:9.0p1-1")
    report = Report("db1", Assignment(Role.PRIMARY), programs=now)
    (warning,) = returning_vulnerabilities(
        report, parse_programs("PostgreSQL 17.11-1\nOpenSSH 1:9.0p1-1")
    )
    assert "PostgreSQL 17.11-1" in warning
    assert "OpenSSH" not in warning
    assert returning_vulnerabilities(report, now) == ()


@pytest.mark.parametrize("text", ["2h", "soon", "5"])
def test_a_trial_is_short_and_has_a_unit(text):
    with pytest.raises(Usage, match="up to 1h"):
        parse_trial_duration(text)


def test_the_plan_for_the_hosts_names_their_packages():
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    plan = plan_hosts(state, {"node-1": HostUpdates(packages=("libzstd1", "runc"))}, {})
    assert "node-1 gets 2 packages, including Docker: libzstd1, runc." in plan.loses
