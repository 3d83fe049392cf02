"""`inv upgrade` on three hosts with systemd units, one of which dies during the upgrade."""

from pgha.images.inputs import image_name
from tests.client.engine import copy_image
from tests.extent import soak
from tests.integration import forked
from tests.integration.image import SOURCE
from tests.integration.maintenance.upgrades import major, version, wait_for_next_write, writing
from tests.integration.real_cluster import LIMIT_S, ROOT, environment
from tests.lab.cluster import LabChaosCluster, engine_of, running


@soak
def test_upgrade_rolls_back_if_a_host_dies_and_succeeds_on_the_next_try(four, tmp_path):
    nodes = {"WITNESS_NODE": "", "STANDBY_2_NODE": "node-2", "POOLER_PORT": "6432"}
    with running(LabChaosCluster(four, "upgrade", tmp_path, **nodes, **version(17))) as cluster:
        cluster.change(**version(18))
        # Building the image here and copying it is faster than building it on a host.
        here = environment({**SOURCE, **version(18)})
        assert forked.inv(("build", "-e", "default"), cwd=ROOT, limit_s=LIMIT_S, env=here).code == 0
        copy_image(image_name(cluster.settings), engine_of(four, "node-0"))
        cluster.inv("build")
        with writing(cluster, links=True) as writer:
            dies = {"at": "upgrade_convert", "by": lambda _: four.kill("node-0")}
            done = cluster.interrupted("upgrade", "--yes", **dies)
            assert "Rolled back to PostgreSQL 17" in done.stderr, done.stderr[-6000:]
            wait_for_next_write(writer)
            four.heal()
            cluster.follow_advice()
            assert major(cluster) == 17
            cluster.inv("upgrade", "--yes")
            wait_for_next_write(writer)
        assert (major(cluster), cluster.wait_until_healthy().term > 2) == (18, True)
