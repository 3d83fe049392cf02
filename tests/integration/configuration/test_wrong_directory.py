"""Changes that need a stopped cluster: a wrong one cannot take a working cluster down."""

from tests.client.engine import docker


def test_a_subnet_that_is_in_use_is_refused_without_the_advice_to_stop(cluster):
    frontend = cluster.settings.postgres_frontend_subnet
    taken = docker("network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "bridge")
    cluster.change(POSTGRES_FRONTEND_SUBNET=taken.strip())
    refusal = cluster.inv("apply", "--json", check=3).json
    cluster.change(POSTGRES_FRONTEND_SUBNET=str(frontend))
    assert "stop" not in refusal["next"]
    assert "overlaps" in refusal["details"][0]


def test_volume_root_and_port_change_once_the_cluster_is_stopped_and_its_data_moved(cluster):
    used, new = cluster.directory / "volumes", cluster.directory / "elsewhere"
    cluster.client.psql("CREATE TABLE kept AS SELECT 1")
    cluster.change(VOLUME_ROOT=str(new))
    refusals = [cluster.inv("apply", "--json", check=3).json]
    cluster.inv("stop", "--yes")
    refusals += [cluster.inv(each, "--json", check=3).json for each in ("apply", "start")]
    for refusal in refusals:
        assert str(used) in " ".join(refusal["details"])
        assert refusal["next"].startswith("set VOLUME_ROOT")
    used.rename(new)
    cluster.change(PGPORT="5444")
    cluster.inv("apply")
    cluster.inv("start")
    cluster.wait_for_verdict("healthy")
    assert cluster.client.psql("TABLE kept; SHOW port", door=False) == "1\n5444"
