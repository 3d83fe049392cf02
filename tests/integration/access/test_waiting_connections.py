"""With TLS=required, new connections wait during a switchover, and cancel requests work.

test_endpoints.py has the same with TLS=on.
"""

from __future__ import annotations

import pytest

from tests.extent import extent, soak
from tests.integration.access.client_scripts import (
    assert_cancels_work,
    assert_switchovers_refuse_nobody,
)
from tests.integration.shapes import POOLED


@pytest.fixture(scope="module")
def cluster(shapes):
    with shapes.fresh(POOLED) as made:
        yield made


@soak
def test_no_connection_is_refused_with_tls_required(cluster):
    assert_switchovers_refuse_nobody(cluster, extent(1, 1, 4))


def test_cancel_requests_work_with_tls_required(cluster):
    client, nodes = cluster.client, cluster.client.topology.data_nodes
    assert_cancels_work(client.name, client.conninfo(), *(f"{n.name}:5432" for n in nodes))
    assert_cancels_work(client.name, client.conninfo(), *(f"{n.pooler}:6432" for n in nodes))
