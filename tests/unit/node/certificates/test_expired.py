"""A node tells by its own clock that its certificate has expired."""

import json
import time

import pytest

from pgha.node.verbs import probe
from pgha.protocol import paths
from pgha.protocol.report import Certificate, to_json


@pytest.mark.parametrize(("left_s", "expired"), [(-60, True), (3600, False)])
def test_the_probe_reports_whether_the_certificate_has_expired(
    monkeypatch, tmp_path, left_s, expired
):
    monkeypatch.setattr(paths, "CERTIFICATE_STATUS", tmp_path / "status.json")
    paths.CERTIFICATE_STATUS.write_text(json.dumps(to_json(Certificate(time.time() + left_s))))
    assert probe._certificate_status().expired is expired
