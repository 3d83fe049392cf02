"""`doctor` and `status` on outdated images, with a real apt repository inside the image."""

import re

import pytest

from pgha.checks.updates import check_updates
from pgha.images.inputs import image_name
from pgha.images.review import image_warnings
from pgha.protocol.versions import parse_programs
from pgha.provision.templating import read_template
from tests.client.engine import docker
from tests.integration.image import IMAGE, PREFIX, VERSION
from tests.integration.images.pgvector_source import mirror_has_fixed_source
from tests.integration.real_cluster import ONE_NODE, RealCluster

SUITES = ("stable", "stable-security")


@pytest.fixture
def cluster(tmp_path):
    name = f"{PREFIX}-updates"
    settings = {"DOCKER_HUB_IMAGE_NAME": name, "UPDATE_CHECK": "on", **ONE_NODE}
    made = RealCluster("updates", tmp_path, **settings)
    yield made
    made.tear_down()
    docker("image", "rm", image_name(made.settings))


def build(cluster, *, stable=(), security=(), mirror="file:/mirror", run="true"):
    """Build the cluster's image with a mirror that offers these `name=version` packages."""
    context = cluster.directory / "context"
    architecture = docker("image", "inspect", "-f", "{{.Architecture}}", IMAGE).strip()
    for suite, packages in zip(SUITES, (stable, security), strict=True):
        folder = context / f"dists/{suite}/main/binary-{architecture}"
        folder.mkdir(parents=True, exist_ok=True)
        entry = "Package: {}\nVersion: {}\nArchitecture: {}\nFilename: x.deb\nSize: 1\n\n"
        entries = (entry.format(*each.split("="), architecture) for each in packages)
        (folder / "Packages").write_text("".join(entries))
    (context / "list").write_text("".join(f"deb [trusted=yes] {mirror} {s} main\n" for s in SUITES))
    (context / "Dockerfile").write_text(
        f"FROM {IMAGE}\nCOPY . /mirror/\n"
        f"RUN tee /etc/apt/sources.list /usr/lib/pgpool/sources.list < /mirror/list && {run}\n"
        "RUN rm -f /etc/apt/sources.list.d/pgha-backports.list /usr/lib/pgvector/sources.list\n"
    )
    docker("build", "-q", "-t", image_name(cluster.settings), str(context))


def updates(cluster, **environ):
    findings = cluster.inv("doctor", "--json", environ=environ).json["findings"]
    return [finding for finding in findings if finding["check"] == "updates"]


def test_doctor_names_pending_security_updates_and_the_commands_that_install_them(cluster):
    build(
        cluster,
        stable=("zstd=99", "socat=99", "pgbouncer=99"),
        security=("socat=98", "pgpool2=4.6.1-99", "tini=0.1"),
    )
    (found,) = updates(cluster)
    security, others = found["message"].split(". ")
    assert "pgpool2 4.6.1-99 (installed: 4.6.1-" in security
    assert "socat 99" in security
    assert "pgbouncer 99" in others
    assert not [name for name in ("zstd", "tini") if name in found["message"]]
    assert found["remedy"] == f"inv update -e {cluster.env}"


def test_doctor_warns_of_an_unreachable_mirror_instead_of_reporting_no_updates(cluster):
    build(cluster, mirror="http://user:hunter2@127.0.0.1:1/")
    (found,) = updates(cluster)
    assert found["level"] == "warning"
    assert found["message"].endswith("a package mirror is unreachable.")
    assert updates(cluster, UPDATE_CHECK="off") == []


def test_an_outdated_image_is_reported_until_the_nodes_run_a_new_one(cluster):
    build(cluster, security=("socat=99",), run="date -d -61days +%s > /etc/pgha-packages-date")
    cluster.inv("init")
    status = cluster.wait_for_verdict("healthy")
    (problem,) = status["problems"]
    assert problem["code"] == "image-old"
    assert "is 61 days old" in problem["message"]
    built = docker("image", "inspect", "--format", "{{.Id}}", image_name(cluster.settings))
    assert status["nodes"][0]["image_id"] == built.strip()
    build(cluster)
    (newer,) = (p for p in cluster.wait_for_verdict("healthy")["problems"] if p["code"] == "image")
    assert (newer["node"], newer["remedy"].split()[1]) == ("node-0", "apply")
    assert [found["level"] for found in updates(cluster)] == ["warning"]
    cluster.inv("apply", "--yes")
    assert [found["level"] for found in updates(cluster)] == ["fine"]
    assert cluster.wait_for_verdict("healthy")["problems"] == []


def test_a_fix_that_the_mirror_lacks_gets_the_same_advice_from_update_doctor_and_build(cluster):
    build(cluster, run="sed -i 's/^OpenSSH .*/OpenSSH 1:9.0p1-1/' /etc/pgha-versions")
    cluster.inv("init")
    advice = f"wait until the mirror has a fixed version, then inv update -e {cluster.env}"
    said = " ".join(cluster.inv("update").stderr.split())
    assert "The image is up to date" in said
    assert advice in said
    findings = cluster.inv("doctor", "--json", check=None).json["findings"]
    (found,) = (each for each in findings if "OpenSSH 1:9.0p1-1" in each["message"])
    assert found["remedy"].endswith(advice)
    (built,) = image_warnings(
        parse_programs("OpenSSH 1:9.0p1-1\npgvector 9\npgha_commit 9"), cluster.settings
    )
    assert f"{advice.partition(' -e ')[0]}." in built


def test_doctor_looks_for_a_newer_source_of_pgvector():
    if VERSION != "17":
        pytest.skip("This base has a fixed package.")
    script = "sed -i 's/^pgvector .*/pgvector 0.8.1-1/' /etc/pgha-versions\n"
    run = ("run", "--rm", "--entrypoint=sh", IMAGE, "-c", script + read_template("updates.sh"))
    found = check_updates("host", 0, docker(*run, timeout_s=600))
    if mirror_has_fixed_source():
        assert re.search(r"pgvector \S+ \(installed: 0.8.1-1\)", found.message)
    else:
        assert "(installed: 0.8.1-1)" not in found.message
        assert re.search(r"lists pgvector \S+, but does not serve", found.message) or found.remedy
