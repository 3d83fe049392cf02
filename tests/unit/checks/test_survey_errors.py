"""Tests what a survey says about a host that it could not inspect."""

from unittest.mock import Mock

from pgha.checks.survey import survey
from pgha.messages.errors import CommandFailed
from tests.unit.builders import provision_of


def test_a_failed_docker_command_is_reported_with_its_cause():
    cause = "docker: Error response from daemon: unable to find user root."
    error = CommandFailed("`docker run` exited with code 125.", status=125, stderr=f"{cause}\n")
    reach = Mock(host=Mock(side_effect=error))
    errors = {host.error for host in survey(reach, provision_of("")).hosts}
    assert errors == {f"{error.message} {cause}"}
