"""An env file with a wrong VOLUME_ROOT does not take a working cluster down."""

from tests.integration.real_cluster import RealCluster
from tests.integration.test_contents import ONE_NODE, psql


def test_every_refusal_names_the_directory_in_use_and_a_real_move_works(tmp_path):
    cluster = RealCluster("wrong-directory", tmp_path, **ONE_NODE)
    used, new = tmp_path / "volumes", tmp_path / "elsewhere"
    try:
        cluster.inv("init")
        psql(cluster.container("node-0"), "CREATE TABLE kept AS SELECT 1", "postgres")
        cluster.change(VOLUME_ROOT=str(new))
        refusals = [cluster.inv("apply", "--json", check=3).json]
        cluster.inv("stop", "--yes")
        refusals += [cluster.inv(each, "--json", check=3).json for each in ("apply", "start")]
        for refusal in refusals:
            assert str(used) in " ".join(refusal["details"])
            assert refusal["next"].startswith("set VOLUME_ROOT")
        used.rename(new)
        cluster.inv("apply")
        cluster.inv("start")
        assert psql(cluster.container("node-0"), "TABLE kept", "postgres") == "1"
    finally:
        cluster.tear_down()
