"""S3's error code, which pgBackRest prints last, is shown by every reader of the repository."""

import json
from subprocess import CompletedProcess

import pytest

from pgha.node.backup import catalog
from pgha.programs import inspection
from tests.unit.test_outside_services import REFUSAL


def test_an_inspection_of_the_repository_reports_the_code(monkeypatch):
    monkeypatch.setattr(
        inspection, "_run", lambda *_: CompletedProcess((), 39, b"", REFUSAL.encode())
    )
    with pytest.raises(inspection.UnreadableError, match="AuthorizationHeaderMalformed"):
        inspection._read_output("pgbackrest")


def test_a_listing_of_the_backups_reports_the_code():
    status = {"code": 99, "message": f"[ProtocolError] {REFUSAL}"}
    with pytest.raises(ValueError, match="AuthorizationHeaderMalformed"):
        catalog.parse(json.dumps([{"status": status, "repo": [{"status": status}]}]))
