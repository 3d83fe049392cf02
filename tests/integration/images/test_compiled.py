"""The programs that the image compiles have all of Debian's fixes."""

import uuid
from pathlib import Path

import pytest

from pgha.hosts.local import LocalHost
from pgha.images import inputs, on_host
from pgha.messages.errors import Failed
from pgha.node.pooler.program import PATCHED
from pgha.protocol.versions import parse_programs
from pgha.provision.templating import read_template
from pgha.status.advisories import unfixed
from tests.client import incomplete_packet
from tests.client.client import docker
from tests.extent import first_line, soak
from tests.integration.image import IMAGE, PREFIX, VERSION
from tests.integration.real_cluster import RealCluster

TEMPLATES = Path(__file__).parents[3] / "templates"
BROKEN_MODULE = ("pgha_commit/pgha_commit.c", "PG_MODULE_MAGIC;", "#error another API")


def run_in_image(script, image=IMAGE, options=()):
    return docker(
        "run", "--rm", *options, "--entrypoint", "sh", image, "-euc", script, timeout_s=600
    )


@first_line
def test_pgbouncer_is_compiled_from_the_source_of_the_installed_package():
    installed = run_in_image("dpkg-query -W -f '${source:Version}' pgbouncer")
    assert run_in_image("cat /usr/lib/pgbouncer/source-version").strip() == installed
    # This message was added by the package's update of 3 December 2026.
    fixed = run_in_image(
        "grep -rl 'realloc new_alloc' /usr/sbin/pgbouncer /usr/lib/pgbouncer"
    ).split()
    assert "/usr/sbin/pgbouncer" in fixed
    assert "/usr/lib/pgbouncer/pgbouncer" in fixed or VERSION != "17"


@first_line
@pytest.mark.parametrize(
    ("name", "program"), [("pgpool", "bin/pgpool"), ("pgbouncer", "pgbouncer")]
)
def test_a_program_is_reused_only_with_the_same_source_patches_and_libraries(name, program):
    if name == "pgbouncer" and VERSION != "17":
        pytest.skip("This image runs the package.")
    script = f"""
        cp -r /templates /tmp/build; ours=/tmp/build/{name}; . /tmp/build/compile/shared.sh
        version=$(cat /usr/lib/{name}/source-version)
        ask() {{ is_reusable /usr/lib/{name} {program} "$1" && echo reuse || echo compile; }}
        ask "$version+deb13u9"
        for file in $ours/hooks.patch /tmp/build/compile/shared.sh /usr/lib/*/libssl.so.3; do
            echo >> $file; ask "$version"; truncate -s -1 $file
        done
        ask "$version"
    """
    answers = run_in_image(script, options=(f"--volume={TEMPLATES}:/templates:ro",))
    assert answers.split() == ["compile"] * 4 + ["reuse"]


@first_line
@pytest.mark.skipif(VERSION != "17", reason="This image may run the package.")
def test_pgbouncer_releases_no_server_connection_in_the_middle_of_a_clients_packet():
    """CVE-2026-145683. Without the fix, the connection is idle after each step."""
    container = ("run", "--rm", "-i", "--network=none", "-upostgres", "--entrypoint=timeout", IMAGE)
    script = Path(incomplete_packet.__file__).read_text()
    printed = docker(*container, "100", "python3", "-", str(PATCHED), stdin=script)
    assert printed.splitlines() == ["incomplete active", "complete idle", "abandoned"]
    assert "CVE-2026-145683" in run_in_image("cat /usr/lib/pgbouncer/patches")


@first_line
def test_each_pcp_program_acts_on_its_own_name():
    lines = run_in_image("cd /usr/lib/pgpool/bin; for p in pcp_*; do ./$p --version 2>&1; done")
    assert len({line.split()[0] for line in lines.splitlines()}) == 15


def unique_comment(file):
    """Return a comment in the file's language that keeps the file out of the build cache."""
    return f"{'//' if file.endswith('.c') else '#'} Not cached: {uuid.uuid4()}\n"


@pytest.fixture
def altered(tmp_path, monkeypatch):
    """Yield a cluster, and a function that builds its image with some templates changed."""
    name = f"{PREFIX}-altered"
    cluster = RealCluster("altered", tmp_path, DOCKER_HUB_IMAGE_NAME=name, POOLER_PORT="6432")
    docker("tag", IMAGE, inputs.image_name(cluster.settings))

    def build(*changes):
        assert all(old in read_template(file) for file, old, _ in changes)
        changed = {
            file: read_template(file).replace(old, new) + unique_comment(file)
            for file, old, new in changes
        }
        monkeypatch.setattr(
            inputs, "read_template", lambda name: changed.get(name) or read_template(name)
        )
        printed = []
        on_host.build(LocalHost(), cluster.settings, printed.append)
        return "\n".join(printed)

    yield cluster, build
    cluster.tear_down()
    docker("image", "rm", inputs.image_name(cluster.settings), check=False)


def test_poolers_keep_the_security_fix_if_the_other_patch_does_not_apply(altered):
    cluster, build = altered
    printed = build(("pgbouncer/hooks.patch", "load_config", "gone"))
    assert "the patch does not apply" in printed
    cluster.inv("init")
    cluster.client.start()
    problems = cluster.wait_for_verdict("healthy")["problems"]
    assert [p["code"] for p in problems] == ["pooler-unpatched"], (problems, printed)
    uri = f"host={cluster.client.topology.pooler_alias} port=6432 user=postgres dbname=postgres"
    with cluster.client.writing(door=False, uri=uri) as writer:
        cluster.inv("failover")
    assert not cluster.client.lost(writer.written, door=False)


def test_a_commit_module_that_does_not_compile_fails_the_build(altered):
    _, build = altered
    with pytest.raises(Failed, match="Cannot build the commit module") as failure:
        build(BROKEN_MODULE)
    assert "COMMIT_MODULE=off" in failure.value.next
    assert "another API" in " ".join(failure.value.details)


def test_a_commit_module_that_compiles_but_protects_nothing_fails_the_build(altered):
    _, build = altered
    with pytest.raises(Failed, match="does not protect a cancelled commit") as failure:
        build(("pgha_commit/pgha_commit.c", '"SyncRepWaitForLSN"', '"RenamedByPostgreSQL"'))
    assert "A cancelled commit became visible" in " ".join(failure.value.details)


def test_a_build_goes_on_without_pgbouncers_source_and_without_an_unwanted_module(altered):
    cluster, build = altered
    cluster.change(COMMIT_MODULE="off")
    unpublished = ("pgbouncer/build.sh", "${source:Version}", "${source:Version}+unpublished")
    printed = build(unpublished, BROKEN_MODULE)
    assert "its source is unavailable" in printed
    assert "Reuse the compiled Pgpool-II" in printed
    assert "The image will have no commit module" in printed
    files = run_in_image("ls /usr/lib/pgbouncer", inputs.image_name(cluster.settings))
    assert files.split() == ["source-version"]


@first_line
def test_the_image_lists_its_programs_and_has_every_fix_that_the_mirror_has():
    programs = parse_programs(run_in_image("cat /etc/pgha-versions"))
    assert len({each.name for each in programs}) == len(programs) == 15
    # test_pgvector.py covers pgvector. Debian testing gets its fixes late.
    vulnerable = {each.name for each in programs if unfixed(each)} - {"pgvector"}
    assert not vulnerable or VERSION != "17"


@soak
def test_a_conflict_with_debians_pgpool_fails_the_build(altered):
    _, build = altered
    with pytest.raises(Failed) as failure:
        build(("pgpool/hooks.patch", "static int opt_sort", "static int renamed"))
    assert "patches conflict with Debian's source 4.6." in " ".join(failure.value.details)


@first_line
def test_no_compiled_program_is_older_than_its_package_on_the_mirror():
    """If this fails for an image that was built a while ago, run `inv build --fresh`."""
    run_in_image("dpkg --validate-version $(cat /usr/lib/pgpool/source-version)")
    rows = [line.split() for line in run_in_image(read_template("updates.sh")).splitlines()]
    assert rows
    assert [row for row in rows if row[1] in ("pgbouncer", "pgpool2")] == []


@first_line
def test_patched_c_code_compiles_without_warnings():
    assert run_in_image("cat /usr/lib/pgpool/warnings /usr/lib/pgha_commit/warnings") == ""
    assert run_in_image("cd /usr/lib/pgbouncer; test ! -e pgbouncer || cat warnings") == ""
