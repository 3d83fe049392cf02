"""The image's build inputs: equal inputs give equal bytes, and every input affects the digest."""

from __future__ import annotations

import ast
import io
import subprocess
import sys
import tarfile
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pgha.images import inputs
from pgha.images.inputs import (
    Build,
    base_name,
    build_inputs,
    image_name,
    node_files,
    source_warnings,
)
from pgha.messages.errors import Refused, Usage
from pgha.settings.kinds import PACKAGES, InvalidValue
from pgha.settings.load import parse
from pgha.settings.locales import LOCALES, Locale

NODE = {"node/__init__.py": b"", "node/cli.py": b"print(1)\n"}


@dataclass(frozen=True)
class Variables:
    postgres_version: int = 17
    base_image: str = ""
    apt_source: str = ""
    apt_source_key: str = ""
    pgdg: bool = False
    pgpool_suite: str = "auto"
    locales: tuple[Locale, ...] = ()
    extensions: tuple[str, ...] = ()
    extra_packages: tuple[str, ...] = ()
    docker_hub_image: bool = False
    docker_hub_image_name: str = "pgha/postgres-cluster"
    docker_hub_image_version: str = "latest"


def context_members(build: Build) -> dict[str, tarfile.TarInfo]:
    with tarfile.open(fileobj=io.BytesIO(build.context)) as archive:
        return {each.name: each for each in archive.getmembers()}


def test_build_context_is_identical_regardless_of_file_order() -> None:
    reversed_files = dict(reversed(NODE.items()))
    first, second = build_inputs(Variables(), NODE), build_inputs(Variables(), reversed_files)
    assert first.context == second.context
    assert first.digest == second.digest


@pytest.mark.parametrize(
    "other",
    [
        Variables(postgres_version=18),
        Variables(base_image="debian:13"),
        Variables(apt_source="deb http://packages.example trixie main"),
        Variables(pgpool_suite=""),
        Variables(pgpool_suite="sid"),
        Variables(locales=LOCALES.read("de_DE.UTF-8")),
        Variables(extra_packages=("postgresql-17-pgvector",)),
    ],
)
def test_every_image_variable_changes_the_digest_and_the_tag(other: Variables) -> None:
    usual = build_inputs(Variables(), NODE)
    build = build_inputs(other, NODE)
    assert build.digest != usual.digest
    assert build.tag != usual.tag


def test_a_changed_file_changes_the_digest_and_not_the_name() -> None:
    usual = build_inputs(Variables(), NODE)
    build = build_inputs(Variables(), NODE | {"node/cli.py": b"print(2)\n"})
    assert build.digest != usual.digest
    assert build.tag == usual.tag


def test_build_context_contains_the_node_package_and_its_launchers() -> None:
    found = context_members(build_inputs(Variables(), NODE))
    assert sorted(name for name in found if not name.startswith("build/")) == [
        "Dockerfile",
        "packages.sh",
        "rootfs/etc/pgha-release",
        "rootfs/usr/bin/pgha-main",
        "rootfs/usr/bin/pgha-node",
        "rootfs/usr/bin/pgha-pooler",
        "rootfs/usr/bin/pgha-proxy",
        "rootfs/usr/lib/pgha/pgha/__init__.py",
        "rootfs/usr/lib/pgha/pgha/node/__init__.py",
        "rootfs/usr/lib/pgha/pgha/node/cli.py",
        "rootfs/usr/lib/pgha/pooler-resolv.conf",
        "rootfs/usr/lib/pgpool/saslprep",
        "rootfs/usr/local/bin/pgbackrest",
    ]
    assert found["rootfs/usr/bin/pgha-node"].mode == 0o755
    assert {(each.uid, each.gid, each.mtime) for each in found.values()} == {(0, 0, 0)}


def test_apt_source_is_readable_only_by_root_and_may_use_https() -> None:
    line = "deb https://user:secret@packages.example trixie main"
    build = build_inputs(Variables(apt_source=line), NODE)
    assert context_members(build)["apt/pgha.list"].mode == 0o600
    assert "ca-certificates" in build.dockerfile
    assert "secret" not in build.dockerfile
    assert "COPY apt/" in build.dockerfile
    assert "COPY apt/" not in build_inputs(Variables(), NODE).dockerfile


def test_a_published_image_and_a_built_one_never_share_a_name() -> None:
    published = Variables(docker_hub_image=True, docker_hub_image_version="17")
    assert image_name(published) == "pgha/postgres-cluster:17"
    assert image_name(Variables()) == "pgha/postgres-cluster:built-17"
    other = image_name(Variables(base_image="debian:13"))
    assert other.startswith("pgha/postgres-cluster:built-17-")


def test_base_is_base_image_or_else_the_debian_suite_for_the_postgres_version() -> None:
    assert base_name(Variables()) == "pgha-base:trixie"
    assert base_name(Variables(postgres_version=18)) == "pgha-base:forky"
    assert base_name(Variables(postgres_version=99, base_image="own:1")) == "own:1"


def test_postgres_version_without_a_debian_suite_is_refused_with_alternatives() -> None:
    with pytest.raises(Refused, match=r"BASE_IMAGE.*POSTGRES_VERSION to 17 or 18"):
        build_inputs(Variables(postgres_version=99), NODE)


def test_the_dockerfile_starts_from_the_base_and_installs_that_version() -> None:
    build = build_inputs(replace(Variables(), postgres_version=18), NODE)
    assert "FROM pgha-base:forky AS packages\n" in build.dockerfile
    assert " postgresql-18 openssh-server " in build.dockerfile
    assert "{{" not in build.dockerfile


def test_pgpool_is_built_with_every_patch_on_every_base():
    ours = {
        f"build/pgpool/{file.name}"
        for file in (Path(__file__).parents[3] / "templates/pgpool").iterdir()
    }
    for variables in (Variables(), Variables(18), Variables(base_image="own:1")):
        built = build_inputs(variables, NODE)
        assert ours <= set(context_members(built))
        assert " pgpool2 " not in built.dockerfile


def test_pgpool_comes_from_a_named_suite_unless_the_base_is_that_suite() -> None:
    taken = build_inputs(Variables(pgpool_suite="forky"), NODE)
    assert "build/pgpool/relay.c" not in context_members(taken)
    assert "FROM packages AS pgpool\n" in taken.dockerfile
    assert "COPY --from=pgpool /pgpool/ /usr/lib/pgpool/\n" in taken.dockerfile
    assert " pgpool2 " not in taken.dockerfile
    # The Debian suite of a user-supplied base image is unknown.
    assert (
        "AS pgpool"
        in build_inputs(Variables(18, base_image="own:1", pgpool_suite="forky"), NODE).dockerfile
    )
    for own in (Variables(18, pgpool_suite="forky"), Variables(pgpool_suite="")):
        found = build_inputs(own, NODE)
        assert "AS pgpool" not in found.dockerfile
        assert " pgpool2 " in found.dockerfile
        assert "pgpool_of_suite.sh" not in context_members(found)


def test_image_generates_the_default_and_the_configured_locales_once_each() -> None:
    named = LOCALES.read("sr_RS.UTF-8@latin de_DE.utf8 en_US.UTF-8 C.UTF-8 de_DE.UTF-8")
    found = build_inputs(Variables(locales=named), NODE).dockerfile
    made = [line.split()[1:6] for line in found.splitlines() if "localedef" in line]
    assert [(words[1], words[4].rstrip(";")) for words in made] == [
        ("en_US", "en_US.UTF-8"),
        ("de_DE", "de_DE.UTF-8"),
        ("sr_RS@latin", "sr_RS.UTF-8@latin"),
    ]
    assert "localedef -i en_US -f UTF-8 en_US.UTF-8" in build_inputs(Variables(), NODE).dockerfile


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("de_DX.UTF-8", "Debian supports, not de_DX.UTF-8"),
        ("de_DE.UTF-8 $(reboot)", "UTF-8 locales"),
        ("de_DE", "UTF-8 locales"),
        ("de_DE.ISO-8859-1", "UTF-8 locales"),
    ],
)
def test_unsupported_locale_in_the_env_file_is_rejected(text: str, expected: str) -> None:
    with pytest.raises(Usage) as error:
        parse(f"LOCALES={text}\n", source="a.env", environ={})
    assert expected in " ".join(error.value.details)


def test_image_installs_extra_packages() -> None:
    named = PACKAGES.read("postgresql-17-postgis-3 postgresql-17-pgvector=0.8.0-1")
    found = build_inputs(Variables(extra_packages=named), NODE).dockerfile
    assert " postgresql-17-pgvector=0.8.0-1 postgresql-17-postgis-3;" in found
    for wrong in ("pgvector;reboot", "--allow-downgrades", "Postgis", "$(x)", "a"):
        with pytest.raises(InvalidValue):
            PACKAGES.read(wrong)


def test_code_in_the_image_imports_only_modules_that_the_image_contains() -> None:
    files = node_files()
    assert "node/__init__.py" in files
    assert "commands/base.py" in files
    lines = [
        (path, line)
        for path, content in files.items()
        for line in content.decode().splitlines()
        if line.startswith(("import pgha", "from pgha"))
    ]
    there = {f"pgha/{path}".removesuffix(".py").removesuffix("/__init__") for path in files}
    outside = [(path, x) for path, x in lines if x.split()[1].replace(".", "/") not in there]
    assert outside == []


def test_code_for_containers_and_hosts_has_the_syntax_of_debian_12s_python():
    programs = Path(inputs.__file__).parents[1].glob("programs/**/*.py")
    files = node_files() | {str(path): path.read_bytes() for path in programs}
    for path, content in files.items():
        if path.endswith(".py"):
            assert ast.parse(content, path, feature_version=(3, 11))


def test_demo_can_import_the_base_builder_before_dependencies_are_installed() -> None:
    script = "from pgha.images.on_host import ensure_default_base"
    subprocess.run((sys.executable, "-S", "-c", script), cwd=Path(__file__).parents[3], check=True)


def test_a_new_advisory_changes_the_step_that_installs_the_packages(monkeypatch):
    def packages_stage():
        return build_inputs(Variables(), NODE).dockerfile.partition("AS previous")[0]

    before = packages_stage()
    monkeypatch.setattr(inputs, "ADVISORIES", inputs.ADVISORIES[1:])
    assert packages_stage() != before


def test_postgresql_19_is_called_untested():
    assert source_warnings(Variables(18, pgdg=True)) == ()
    (warning,) = source_warnings(Variables(19, pgdg=True))
    assert warning.startswith("PostgreSQL 19 is untested")
