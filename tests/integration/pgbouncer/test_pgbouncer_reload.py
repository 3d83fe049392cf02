"""Tests that PgBouncer survives a reload at any moment.

The agent reloads it for a new primary, role, limit or certificate.
"""

from pathlib import Path

import pytest

from pgha.node.pooler.program import PACKAGED, PATCHED
from tests.client import reload_in_handshake
from tests.client.engine import docker
from tests.extent import first_line
from tests.integration.image import IMAGE, PREFIX, VERSION


@pytest.mark.parametrize(
    ("side", "change"),
    [
        pytest.param("server", "", marks=first_line),
        ("server", "server_tls_protocols = tlsv1.3"),
        ("client", ""),
    ],
)
def test_reload_during_a_tls_handshake_drops_no_session(side, change):
    container = ("run", "--rm", "-i", f"--name={PREFIX}-reload", "--network=none", "-upostgres")
    # The newer `timeout` of Debian testing fails as a container's first process.
    container += ("--entrypoint=tini", IMAGE, "--", "timeout", "100")
    binary = docker(*container, "sh", "-c", f"ls {PATCHED} || echo {PACKAGED}", stdin="").strip()
    script = Path(reload_in_handshake.__file__).read_text()
    said = docker(*container, "python3", "-", binary, side, change, stdin=script)
    if VERSION != "17" and (side, change, said.split()) == ("server", "", ["RELOAD"]):
        pytest.xfail("Debian testing's PgBouncer lacks the patch; status reports pooler-unpatched.")
    assert said.split() == ["RELOAD", "answered"]
