"""Clients stop trusting a node when its CA expires, however long its own certificate lasts."""

import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

from pgha.node.agent import renewal
from pgha.protocol import paths
from pgha.protocol.certificates.issuing import AUTHORITY_LIFETIME, create_authority, issue
from pgha.protocol.report import Certificate, parse_json
from pgha.status.certificates import expiring_certificate_problems
from tests.unit.node.monitor.views import HEALTHY, with_report


def test_status_names_a_ca_certificate_that_expires_next_week(monkeypatch, tmp_path, capsys):
    now = datetime.now(UTC)
    authority = create_authority("shop", now - AUTHORITY_LIFETIME + timedelta(days=7))
    own = issue(authority, "node-0", ("db",), now).certificate
    files = {"AUTHORITY": authority.certificate, "AUTHORITY_KEY": "", "CERTIFICATE": own}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
        monkeypatch.setattr(paths, name, tmp_path / name)
    monkeypatch.setattr(renewal, "read_node", SimpleNamespace)
    renewal.main()
    reported = parse_json(capsys.readouterr().out, Certificate)
    state = with_report(HEALTHY, "node-0", certificate=reported)
    (problem,) = expiring_certificate_problems(state, time.time())
    assert "The CA certificate CN=pgha shop in node-0's chain expires" in problem.message
