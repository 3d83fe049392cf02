"""`rotate` on clusters without the usual three nodes, TLS or automation."""

import pytest

from tests.integration.real_cluster import NO_AUTOMATION, ONE_NODE
from tests.integration.security.leaked_secrets import Loot, reload_env_file

SHAPES = {
    "one node without TLS": {**ONE_NODE, "TLS": "off"},
    "two synchronous nodes": {"WITNESS_NODE": "", "SYNCHRONOUS_MODE": "on", "TLS": "on"},
    "no automation": {**NO_AUTOMATION, "READ_BALANCE": "on", "TLS": "on"},
}


@pytest.mark.parametrize("shape", SHAPES)
def test_every_old_secret_is_rejected_and_no_row_is_lost(shapes, shape):
    with shapes.fresh(SHAPES[shape]) as cluster:
        cluster.inv("user.create", "app", "the password of app")
        cluster.client.add_password("app", "the password of app")
        cluster.client.psql("GRANT CREATE ON SCHEMA public TO app")
        if shape == "no automation":
            cluster.inv("pause")
        loot = Loot(cluster, {"node-0": [f"{cluster.directory}/volumes"]}).search()
        with cluster.client.writing(user="app") as writer:
            cluster.inv("rotate")
            has_ca = cluster.settings.tls.value != "off"
            cluster.inv("rotate", "--ca", check=0 if has_ca else 3)
            cluster.inv("rotate", "--ca", "--finish", "--yes", check=0 if has_ca else 3)
        reload_env_file(cluster)
        assert not cluster.client.lost(writer.written)
        assert cluster.client.psql("SELECT 1", user="app") == "1"
        assert not list(loot.accepted("postgres"))
        assert loot.still_there() == {"SUDO_PASSWORD"}
