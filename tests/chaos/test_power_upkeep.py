"""Tests power cuts of all nodes during and after `rotate`, `user.rotate` and `update`."""

from pathlib import Path
from urllib.parse import urlsplit

import pytest

from pgha.images.inputs import image_name
from pgha.protocol import paths
from tests.chaos.power import PoweredCluster
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.integration.image import IMAGE, PREFIX
from tests.integration.images import candidates
from tests.integration.real_cluster import VERDICT_WAIT_S
from tests.integration.security.leaked_secrets import reload_env_file


@pytest.fixture(scope="module")
def powered(tmp_path_factory):
    image = {"DOCKER_HUB_IMAGE_NAME": f"{PREFIX}-upkeep"}
    made = PoweredCluster("upkeep", tmp_path_factory.mktemp("upkeep"), **image)
    docker("tag", IMAGE, image_name(made.settings))
    try:
        made.inv("init")
        made.client.start()
        made.client.psql("CREATE TABLE kept AS SELECT generate_series(1, 1000)")
        yield made
    finally:
        made.tear_down()
        docker("image", "rm", "--no-prune", image_name(made.settings), check=False)


def cut_during(cluster, words, at):
    """Cut the power when the command prints `at`; the cluster must then recover by itself."""
    cluster.cut_power_during(words, 0.0, at=at)
    cluster.wait_for_verdict("healthy")


def cut_after(cluster, *words):
    """Cut the power when the command has ended, and return the command's JSON."""
    result = cluster.inv(*words, "--yes", "--json").json
    cluster.cut_power()
    cluster.wait_for_verdict("healthy")
    return result


def problem_codes(cluster):
    return {each["code"] for each in cluster.status()["problems"]}


def test_an_applications_password_is_rotated(powered):
    def login(url):
        return {"user": urlsplit(url).username, "password": urlsplit(url).password}

    old = login(powered.inv("db.create", "shop", "--json").json["url"])
    new = login(cut_after(powered, "user.rotate", "shop")["urls"]["shop"])
    for each in (old, new):
        assert powered.client.psql("SELECT current_user", **each) == "shop"
    cut_during(powered, ("user.rotate", "shop", "--finish"), "door_user_drop")
    cut_after(powered, "user.rotate", "shop", "--finish")
    assert powered.client.psql("SELECT current_user", **new) == "shop"
    with pytest.raises(AssertionError, match="authentication"):
        powered.client.psql("SELECT 1", **old)


def test_pgpool_starts_after_a_cut_between_the_two_files_of_its_pcp_password(powered):
    files = [Path(node.volumes.etc_pgpool, "pcp.conf") for node in powered.topology.nodes]
    right = files[0].read_text()
    with powered.without_power():
        for file in files:
            file.write_text(f"postgres:{'0' * 32}\n")
    powered.wait_for_verdict("healthy")
    assert {file.read_text() for file in files} == {right}


@pytest.mark.parametrize("role", ["standby", "primary"])
def test_all_nodes_stream_after_a_cut_when_one_had_the_new_replication_password(powered, role):
    name = next(each["name"] for each in powered.status()["nodes"] if each["role"] == role)
    folders = {n.name: Path(n.volumes.etc_pgpool, "pgha") for n in powered.topology.nodes}
    with powered.without_power():
        (folders[name] / "passwords-begun").write_text("yes\n")
        (folders[name] / "pgpass").write_text(f"*:*:*:{powered.settings.replication_user}:new\n")
    powered.wait_for_verdict("healthy")
    powered.inv("passwords", "--yes")
    right = f":{powered.settings.replication_password.reveal()}\n"
    assert all((each / "pgpass").read_text().endswith(right) for each in folders.values())


def test_a_primary_that_has_missed_a_password_change_does_not_undo_it(powered):
    folders = {n.name: Path(n.volumes.etc_pgpool, "pgha") for n in powered.topology.nodes}
    primary = next(each["name"] for each in powered.status()["nodes"] if each["role"] == "primary")
    right = (folders[primary] / "pgpass").read_text()
    with powered.without_power():
        (folders[primary] / "pgpass").write_text(f"*:*:*:{powered.settings.replication_user}:old\n")
        for name in folders.keys() - {primary}:
            version = folders[name] / paths.PGPOOL_ROLES_SERIAL.name
            version.write_text(f"{int(version.read_text()) + 1}\n")
    until(
        lambda: {(each / "pgpass").read_text() for each in folders.values()} == {right},
        timeout_s=VERDICT_WAIT_S,
        what="all nodes have the new password",
    )
    powered.wait_for_verdict("healthy")
    assert not problem_codes(powered) & {"cluster-role", "other-password"}


def test_the_clusters_own_secrets_are_rotated(powered):
    old = powered.settings.postgres_password.reveal()
    for at in ("HUP sshd", "write_lines", "role="):
        cut_during(powered, ("rotate", "--yes"), at)
        assert "rotation-unfinished" in problem_codes(powered)
    cut_after(powered, "rotate")
    reload_env_file(powered)
    assert "rotation-unfinished" not in problem_codes(powered)
    assert powered.client.psql("SELECT count(*) FROM kept") == "1000"
    with pytest.raises(AssertionError, match="authentication"):
        powered.client.psql("SELECT 1", password=old)


def test_the_certificate_authority_is_rotated(powered):
    cut_after(powered, "rotate", "--ca")
    assert "ca-changing" in problem_codes(powered)
    cut_during(powered, ("rotate", "--ca", "--finish", "--yes"), "try_roots")
    cut_after(powered, "rotate", "--ca", "--finish")
    assert "ca-changing" not in problem_codes(powered)
    assert powered.client.psql("SELECT count(*) FROM kept") == "1000"


def test_an_update_is_finished(powered):
    new = candidates.offer(docker, image_name(powered.settings), candidates.SOUND)
    update = ("update", "--for", "1s")
    cut_during(powered, (*update, "--yes"), "pgha-node promote")
    assert "update-unfinished" in problem_codes(powered)
    cut_after(powered, *update)
    assert set(candidates.running_images(powered).values()) == {new}
    assert "update-unfinished" not in problem_codes(powered)
    assert powered.client.psql("SELECT count(*) FROM kept") == "1000"
