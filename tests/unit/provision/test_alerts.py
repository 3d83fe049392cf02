"""Which alerts a cluster gets."""

import pytest

from pgha.provision.monitoring.prometheus import alerts_file
from tests.unit.builders import two_and_a_witness


@pytest.mark.parametrize("auto_failover", [True, False])
def test_only_nodes_that_elect_are_expected_to_have_one_to_spare(auto_failover):
    text = alerts_file(two_and_a_witness(), "prod", auto_failover=auto_failover)
    assert ("PghaNoSpare" in text) is auto_failover
