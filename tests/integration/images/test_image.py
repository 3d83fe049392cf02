"""Tests the image's build and contents, and the parsing of `docker` output, on a real engine."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pgha.commands import docker, docker_output
from pgha.commands.base import Command
from pgha.commands.docker import Attachment, ContainerSpec, Mount
from pgha.hosts import engine
from pgha.hosts.local import LocalHost
from pgha.hosts.relay import ignore_progress
from pgha.images import base as base_image
from pgha.images import on_host as image
from pgha.images.inputs import image_name
from pgha.messages.errors import Failed, Refused
from pgha.settings.load import Settings, parse
from tests.extent import first_line
from tests.integration.image import PREFIX, SOURCE

TEMPLATES = Path(__file__).parents[3] / "templates"
LIMIT_S = 60.0


@pytest.fixture(scope="module")
def settings() -> Settings:
    return parse("", source="-", environ=SOURCE)


@pytest.fixture(scope="module")
def host() -> Iterator[LocalHost]:
    local = LocalHost()
    yield local
    local.close()


@pytest.fixture(scope="module")
def built(host: LocalHost, settings: Settings) -> str:
    return image.build(host, settings, print).image


def run_in_image(host: LocalHost, built: str, script: str, *, user: str = "root") -> str:
    helper = docker.run_helper(
        built, ("sh", "-euc", script), name=f"{PREFIX}-image", labels={}, user=user
    )
    return host.run(helper, timeout_s=LIMIT_S).stdout


@first_line
def test_building_again_with_nothing_changed_does_nothing(
    host: LocalHost, settings: Settings, built: str
) -> None:
    told: list[str] = []
    again = image.build(host, settings, told.append)
    assert not again.changed
    assert told == [f"{built} is up to date"]
    assert again.image == image_name(settings)


def test_planned_build_commands_pull_the_base_only_if_it_is_missing(
    host: LocalHost, settings: Settings, built: str
) -> None:
    def words(other: Settings, base: str) -> list[str]:
        there = engine.find_image(host, base)
        return [" ".join(c.words[:3]) for c in image.build_commands(other, there)]

    assert words(replace(settings, base_image=built), built) == ["docker build --label"]
    assert words(replace(settings, base_image="127.0.0.1:1/none"), "127.0.0.1:1/none") == [
        "docker image pull",
        "docker build --label",
    ]


@first_line
def test_every_program_that_a_node_needs_is_on_the_postgres_users_path(
    host: LocalHost, built: str
) -> None:
    programs = (
        "postgres initdb pg_ctl pg_controldata pg_basebackup pg_rewind pg_receivewal pg_waldump"
        " psql pgpool pg_enc pcp_node_info pcp_attach_node pcp_detach_node pgha-node ssh python3"
        " socat setsid nice"
    )
    path = "PATH=/usr/local/bin:/usr/bin:/bin"
    run_in_image(
        host, built, f"{path}; for p in {programs}; do command -v $p; done", user="postgres"
    )


def test_postgres_user_has_a_fixed_uid_and_no_password(host: LocalHost, built: str) -> None:
    assert run_in_image(host, built, "id -u postgres; id -g postgres").split() == ["999", "999"]
    locked = run_in_image(host, built, "grep -E '^(root|postgres):' /etc/shadow | cut -d: -f2")
    assert locked.split() == ["*", "*"]


@first_line
def test_image_contains_no_node_configuration_or_host_keys(host: LocalHost, built: str) -> None:
    script = "ls -A /etc/pgpool2 /etc/ssh/pgha /etc/postgresql /var/lib/postgresql | grep -v :$"
    assert run_in_image(host, built, f"{script} || true").split() == []
    assert run_in_image(host, built, "ls /etc/ssh | grep host_ || true") == ""


def test_pgha_package_imports_on_the_images_own_python(host: LocalHost, built: str) -> None:
    script = "import sys; sys.path.append('/usr/lib/pgha'); import pgha.commands.docker as d"
    run_in_image(host, built, f'python3 -IS -c "{script}"')
    compiled = run_in_image(host, built, "ls /usr/lib/pgha/pgha/commands/__pycache__")
    assert "base.cpython-" in compiled


@first_line
def test_sshd_accepts_pghas_configuration(host: LocalHost, built: str) -> None:
    helper = docker.run_helper(
        built,
        (
            *("sh", "-euc"),
            "mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' "
            "-f /etc/ssh/pgha/ssh_host_ed25519_key; cat > /etc/ssh/pgha/sshd_config; "
            "/usr/sbin/sshd -T -f /etc/ssh/pgha/sshd_config",
        ),
        name=f"{PREFIX}-sshd",
        labels={},
        stdin=(TEMPLATES / "sshd_config.j2").read_text(),
    )
    printed = host.run(helper, timeout_s=LIMIT_S).stdout.lower()
    # Debian 13's OpenSSH prints the deprecated name of this value.
    effective = set(printed.replace("without-password", "prohibit-password").splitlines())
    assert {
        "passwordauthentication no",
        "kbdinteractiveauthentication no",
        "permitrootlogin prohibit-password",
        "usepam no",
        "disableforwarding yes",
        "persourcepenalties no",
        "maxsessions 64",
        "hostkey /etc/ssh/pgha/ssh_host_ed25519_key",
    } <= effective


def test_a_published_image_that_cannot_be_pulled_names_the_variable_to_set(
    host: LocalHost, settings: Settings
) -> None:
    nowhere = replace(
        settings, docker_hub_image=True, docker_hub_image_name="127.0.0.1:1/nobody/nothing"
    )
    with pytest.raises(Failed, match="DOCKER_HUB_IMAGE=false") as failure:
        image.build(host, nowhere, print)
    assert failure.value.exit_code == 1


def test_error_for_a_missing_base_image_names_the_variable(
    host: LocalHost, settings: Settings
) -> None:
    with pytest.raises(Failed, match=r"BASE_IMAGE=127\.0\.0\.1:1/none is not on"):
        image.build(host, replace(settings, base_image="127.0.0.1:1/none"), print)


def test_a_postgres_version_that_the_base_lacks_stops_the_build_and_advises_pgdg(
    host: LocalHost, settings: Settings, built: str
) -> None:
    """This is what happens to PostgreSQL 18 once Debian testing has dropped it."""
    with pytest.raises(Failed, match=r"could not be built.* have no postgresql-99\.") as failure:
        image.build(host, replace(settings, base_image=built, postgres_version=99), print)
    assert failure.value.next.startswith("set PGDG=on")


def test_build_is_refused_if_docker_is_not_responding(
    host: LocalHost, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent.sock")
    with pytest.raises(Refused, match="Docker is not responding") as refusal:
        image.build(host, settings, print)
    assert refusal.value.exit_code == 3


def test_error_without_mmdebstrap_names_both_remedies(
    host: LocalHost, settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "docker").symlink_to(shutil.which("docker") or "docker")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Refused, match="mmdebstrap, or set BASE_IMAGE"):
        base_image.build_base_locally(
            *(host, f"{PREFIX}-base:none", "trixie", print, host),
            *(image.transfer_timeouts(settings), ignore_progress),
        )


@pytest.fixture
def network(host: LocalHost) -> Iterator[str]:
    name = f"{PREFIX}-image-net"
    labels = {"io.pgha.cluster": PREFIX}
    host.run(docker.network_create(name, "10.253.77.0/24", labels), timeout_s=LIMIT_S)
    yield name
    host.run(docker.network_remove(name), timeout_s=LIMIT_S, check=False)


@pytest.fixture
def spec(host: LocalHost, network: str, built: str, tmp_path: Path) -> Iterator[ContainerSpec]:
    directory = tmp_path / "with, comma"
    directory.mkdir()
    name = f"{PREFIX}-image-node"
    labels = {"io.pgha.cluster": PREFIX, "io.pgha.node": "node-0"}
    place = Attachment(network, "10.253.77.11", ("node-0",))
    yield ContainerSpec(name, built, "node-0", labels, place, (Mount(str(directory), "/x"),))
    host.run(docker.remove(name, force=True), timeout_s=LIMIT_S, check=False)


@first_line
def test_inspecting_a_container_and_network_returns_their_creation_options(
    host: LocalHost, spec: ContainerSpec, network: str
) -> None:
    host.run(docker.container_create(spec), timeout_s=LIMIT_S)
    answer = host.run(docker.inspect(spec.name, f"{PREFIX}-none"), timeout_s=LIMIT_S, check=False)
    (created,) = docker_output.parse_inspect(answer.stdout).values()
    assert (created.state, created.image, created.ssh_port) == ("created", spec.image, None)
    assert created.labels.items() >= spec.labels.items()
    assert created.mounts == {"/x": spec.mounts[0].source}

    answer = host.run(docker.ps({"io.pgha.cluster": PREFIX}), timeout_s=LIMIT_S)
    (line,) = docker_output.parse_ps(answer.stdout)
    assert (line.name, line.node, line.state) == (spec.name, "node-0", "created")

    answer = host.run(docker.network_inspect(network), timeout_s=LIMIT_S)
    assert docker_output.parse_networks(answer.stdout)[network].subnets == ("10.253.77.0/24",)


def test_container_creation_fails_if_a_mounted_directory_is_missing(
    host: LocalHost, spec: ContainerSpec, tmp_path: Path
) -> None:
    """An unmounted disk must keep a node from starting, instead of letting it start empty."""
    lost = replace(spec, mounts=(Mount(str(tmp_path / "lost"), "/x"),))
    answer = host.run(docker.container_create(lost), timeout_s=LIMIT_S, check=False)
    assert answer.status != 0
    assert not (tmp_path / "lost").exists()


def test_helper_container_creates_directories_owned_by_postgres(
    host: LocalHost, built: str, tmp_path: Path
) -> None:
    helper = docker.run_helper(
        built,
        ("install", "-d", "-o", "postgres", "-m", "700", "/volume/pgdata"),
        name=f"{PREFIX}-prepare",
        labels={},
        mounts=(Mount(str(tmp_path / "new"), "/volume", must_exist=False),),
    )
    host.run(helper, timeout_s=LIMIT_S)
    made = (tmp_path / "new/pgdata").stat()
    assert (made.st_uid, made.st_mode & 0o777) == (999, 0o700)


def test_docker_info_gives_the_machines_cores_and_memory(host: LocalHost) -> None:
    engine = docker_output.parse_info(host.run(docker.info(), timeout_s=LIMIT_S).stdout)
    assert engine is not None
    assert engine.cores >= 1
    assert engine.memory_bytes > 100_000_000


def test_failed_helper_returns_its_commands_exit_status_and_is_removed(
    host: LocalHost, built: str
) -> None:
    helper = docker.run_helper(built, ("sh", "-c", "exit 7"), name=f"{PREFIX}-seven", labels={})
    assert host.run(helper, timeout_s=LIMIT_S, check=False).status == 7
    gone = host.run(Command(("docker", "ps", "-aqf", f"name={PREFIX}-seven")), timeout_s=LIMIT_S)
    assert gone.stdout == ""


def test_the_image_has_copyright_files_and_no_manuals(host: LocalHost, built: str) -> None:
    assert run_in_image(host, built, "ls /usr/share/doc/bash").split() == ["copyright"]
    assert run_in_image(host, built, "find /usr/share/man /usr/share/locale -type f") == ""
