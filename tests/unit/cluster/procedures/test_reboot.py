"""What `reboot` refuses before it looks at any host."""

import pytest

from pgha import Cluster
from pgha.errors import Refused
from pgha.settings.load import parse


def test_a_rolling_reboot_is_refused_if_all_nodes_share_one_machine():
    with pytest.raises(Refused, match="all nodes on this machine"):
        Cluster(parse("", source="t", environ={})).reboot(dry_run=True)
