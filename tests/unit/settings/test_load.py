"""An env file and the process environment are parsed into Settings, or a list of every error."""

from __future__ import annotations

import re
import subprocess
import sys
from dataclasses import fields
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pgha.commands.base import Secret
from pgha.messages.errors import Usage
from pgha.settings.envfile import example_file
from pgha.settings.load import (
    VARIABLES,
    ImageDistribution,
    LocaleProvider,
    Mode,
    Settings,
    SynchronousMode,
    find,
    load,
    parse,
)
from pgha.settings.mistakes import differs_by_one_typo, is_misspelled_variable

ENV = Path(__file__).parents[3] / "env"
FILES = [ENV / "default.env", ENV / "ha.env"]
SECRET = "Geheim-4711"
PASSWORDS = "".join(f"{name}_PASSWORD={SECRET}\n" for name in ("POSTGRES", "REPLICATION", "PCP"))

# The names and defaults that existing env files rely on (DESIGN, "Variables", first table).
CONTRACT = {
    "POSTGRES_USER": "postgres",
    "POSTGRES_PASSWORD": "secret",
    "PGPORT": "5433",
    "PGPOOL_PORT": "5432",
    "PGPOOL_ALIAS": "db",
    "REPLICATION_USER": "replication",
    "REPLICATION_PASSWORD": "secret",
    "PGDATA": "/var/lib/postgresql/data",
    "CLUSTER_ARCHIVE": "/var/lib/postgresql/archive",
    "PCP_USER": "postgres",
    "PCP_PASSWORD": "secret",
    "MASTER_NODE": "node-0",
    "STANDBY_NODE": "node-1",
    "MASTER_IP": "10.0.0.11",
    "STANDBY_IP": "10.0.0.12",
    "POSTGRES_BACKEND_SUBNET": "10.0.0.0/24",
    "POSTGRES_FRONTEND_SUBNET": "10.0.1.0/24",
    "COMPOSE_PROJECT_NAME": "postgres-cluster",
    "COMPOSE_HTTP_TIMEOUT": "300",
    "DOCKER_HUB_IMAGE": "true",
    "DOCKER_HUB_IMAGE_VERSION": "latest",
    "DOCKER_REGISTRY_HOST": "192.168.56.10",
    "DOCKER_REGISTRY_PORT": "5000",
    "DEBUG": "0",
    **{
        f"{prefix}_VOLUME_{end}": f"/data/docker/postgres-cluster/{prefix.lower()}/{path}"
        for prefix in ("MASTER", "STANDBY")
        for end, path in {
            "ETC_PGPOOL": "etc/pgpool2",
            "ETC_SSH": "etc/ssh",
            "ROOT_SSH": "root/ssh",
            "POSTGRES_SSH": "postgresql/ssh",
            "POSTGRES_ARCHIVE": "postgresql/archive",
            "POSTGRES_DATA": "postgresql/data",
        }.items()
    },
}


def settings(text: str = "", **environ: str) -> Settings:
    return parse(text, source="env/t.env", environ=environ)


def usage_error_for(text: str, **environ: str) -> Usage:
    with pytest.raises(Usage) as caught:
        settings(text, **environ)
    return caught.value


# ---- Good input


def test_empty_file_gives_the_backward_compatible_defaults() -> None:
    found = settings()
    for name, default in CONTRACT.items():
        value = getattr(found, name.lower())
        shown = value.reveal() if isinstance(value, Secret) else str(value)
        assert {"True": "true", "False": "0"}.get(shown, shown) == default, name


def test_newer_variables_have_the_expected_defaults() -> None:
    found = settings()
    assert found.mode is Mode.SINGLE
    assert found.synchronous_mode is SynchronousMode.AUTO
    assert found.image_distribution is ImageDistribution.REGISTRY
    assert (found.postgres_locale_provider, found.postgres_locale) == (
        LocaleProvider.BUILTIN,
        "C.UTF-8",
    )
    assert (found.witness_node, found.witness_ip) == ("", IPv4Address("10.0.0.13"))
    assert found.witness_volume_postgres_archive == (
        "/data/docker/postgres-cluster/witness/postgresql/archive"
    )
    assert (found.election_timeout, found.postgres_version) == (1.5, 17)
    assert (found.auto_failover, found.auto_recovery, found.read_balance) == (True, True, False)
    assert (found.archive_max_mb, found.wal_keep_max_mb) == (1024, 0)
    assert (found.memory_mb, found.shm_size_mb, found.log_max_mb) == (0, 2048, 50)
    assert (found.ssh_config, found.ssh_known_hosts, found.ssh_connect_timeout) == ("", "", 5.0)
    assert (found.docker_hub_image_name, found.stop_timeout) == ("pgha/postgres-cluster", 120)
    assert (found.base_image, found.apt_source) == ("", "")
    assert found.volume_root == "/data/docker/postgres-cluster"


@pytest.mark.parametrize("number", [2, 3, 4, 5])
def test_each_additional_standby_has_its_own_default_address_and_directories(number: int) -> None:
    found = settings()
    standby = f"standby_{number}"
    root = f"/data/docker/postgres-cluster/standby-{number}"
    assert getattr(found, f"{standby}_node") == ""
    assert getattr(found, f"{standby}_ip") == IPv4Address(f"10.0.0.{12 + number}")
    for end in ("etc_ssh", "root_ssh"):
        assert getattr(found, f"{standby}_volume_{end}") == f"{root}/{end.replace('_', '/')}"
    for end in ("ssh", "archive", "data"):
        assert getattr(found, f"{standby}_volume_postgres_{end}") == f"{root}/postgresql/{end}"
    assert getattr(found, f"{standby}_volume_etc_pgpool") == f"{root}/etc/pgpool2"


def test_every_variable_is_a_settings_field_with_an_explanation() -> None:
    assert [each.name.lower() for each in VARIABLES] == [each.name for each in fields(Settings)]
    for each in VARIABLES:
        # An additional standby's IP and volume variables share the explanation of an earlier one.
        assert each.text.endswith(".") or re.match(r"STANDBY_\d_(IP|VOLUME_)|BACKUP_2_", each.name)
        assert each.kind.expected, each.name


def test_file_that_spells_out_the_defaults_equals_an_empty_file() -> None:
    assert settings("".join(f"{name}={value}\n" for name, value in CONTRACT.items())) == settings()


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_bundled_env_files_are_valid_and_explain_every_variable(file: Path) -> None:
    text = file.read_text()
    found = parse(text, source=str(file), environ={})
    assert found.witness_node == "node-2"
    assert not found.docker_hub_image
    assert found.mode.value == {"default": "single", "ha": "ha"}[file.stem]
    # Only the heading and the set values are specific to the file; the rest is generated.
    heading = re.sub(r"^# ?", "", text.split("\n\n\n", 1)[0], flags=re.M)
    values = dict(re.findall(r"^([A-Z0-9_]+)=(.*)$", text, flags=re.M))
    assert example_file(heading, values, VARIABLES) == text
    # The commented defaults are accurate: uncommenting all of them changes nothing.
    everything = re.sub(r"^# ([A-Z0-9_]+=)", r"\1", text, flags=re.M)
    root = "VOLUME_ROOT=/data/docker/postgres-cluster\n"
    assert parse(root + everything, source="all", environ={}) == found


def test_the_process_environment_wins_over_the_file() -> None:
    found = settings("PGPORT=7000\nPGPOOL_PORT=7001\n", PGPORT="8000", PGUSER="me", PGHOST="x")
    assert (found.pgport, found.pgpool_port) == (8000, 7001)


def test_invalid_value_is_ignored_if_the_environment_overrides_it() -> None:
    assert settings("PGPORT=abc\n", PGPORT="8000").pgport == 8000


def test_empty_environment_variable_overrides_the_file() -> None:
    assert settings("WITNESS_NODE=node-2\n", WITNESS_NODE="").witness_node == ""


def test_last_assignment_of_a_variable_wins() -> None:
    assert settings("PGPORT=abc\nPGPORT=6000\n").pgport == 6000


def test_env_file_supports_dotenv_syntax() -> None:
    text = (
        "\ufeff# a comment\r\n\r\nexport PGPORT = 6000 # why\r\n"
        "POSTGRES_PASSWORD='a # \\'b\\' $c'\r\n"
        'PCP_PASSWORD="tab\\there"\r\n'
        "POSTGRES_USER=döner\r\n"
        "REPLICATION_PASSWORD=a#b=c"
    )
    found = settings(text)
    assert (found.pgport, found.postgres_user) == (6000, "döner")
    assert found.postgres_password.reveal() == "a # 'b' $c"
    assert found.pcp_password.reveal() == "tab\there"
    assert found.replication_password.reveal() == "a#b=c"


def test_value_may_refer_to_other_variables() -> None:
    text = (
        "VOLUME_ROOT=${HOME}/db\n"
        "PGPOOL_ALIAS=${COMPOSE_PROJECT_NAME}-db\n"
        "MASTER_VOLUME_ETC_SSH=${VOLUME_ROOT}/keys\n"
        "STANDBY_NODE=${NOBODY:-spare}\n"
    )
    found = settings(text, HOME="/home/me")
    assert found.master_volume_etc_ssh == "/home/me/db/keys"
    assert found.standby_volume_postgres_data == "/home/me/db/standby/postgresql/data"
    assert (found.pgpool_alias, found.standby_node) == ("postgres-cluster-db", "spare")


def test_volume_root_may_come_from_the_process_environment() -> None:
    found = settings("MASTER_VOLUME_ETC_SSH=${VOLUME_ROOT}/x\n", VOLUME_ROOT="/srv//db/")
    assert found.master_volume_etc_ssh == "/srv/db/x"
    assert found.master_volume_root_ssh == "/srv/db/master/root/ssh"


@pytest.mark.parametrize(
    "text",
    [
        "DEBUG=1",
        "DEBUG=true",
        "AUTO_FAILOVER=OFF",
        "DOCKER_HUB_IMAGE=False",
        "ELECTION_TIMEOUT=1.5",
        "MODE=ha\nMASTER_NODE=db1.example.org\nSTANDBY_NODE=db_2",
        f"MODE=ha\nCOMPOSE_PROJECT_NAME={'x' * 54}",
        "COMPOSE_PROJECT_NAME=my.db",
        "POSTGRES_VERSION=18\nPOSTGRES_LOCALE=PG_UNICODE_FAST",
        "POSTGRES_LOCALE_PROVIDER=icu\nPOSTGRES_LOCALE=de-AT",
        "POSTGRES_LOCALE_PROVIDER=libc\nPOSTGRES_LOCALE=de_AT.UTF-8",
        "BASE_IMAGE=registry.example.org:5000/debian/base:13@sha256:" + "0" * 64,
        "APT_SOURCE=deb [trusted=yes] https://apt.example.org/pg trixie main",
        "DOCKER_REGISTRY_HOST=registry.example.org",
        "DOCKER_HUB_IMAGE_NAME=example.org:5000/a/b_c",
        # Without a witness, WITNESS_IP need not be in the subnet.
        "POSTGRES_BACKEND_SUBNET=10.9.0.0/29\nMASTER_IP=10.9.0.2\nSTANDBY_IP=10.9.0.6",
        "STANDBY_2_NODE=node-2\nWITNESS_NODE=node-3",
        # Standby numbers may be skipped: they are names, not a count.
        "STANDBY_4_NODE=node-2",
        # With one host per node, two nodes may use the same directory.
        "MODE=ha\nMASTER_VOLUME_POSTGRES_DATA=/pg\nSTANDBY_VOLUME_POSTGRES_DATA=/pg",
        "POSTGRES_USER=Zoë O Neill-%x\nPCP_USER=pcp",
        "SSH_CONFIG=~/.ssh/other config",
        "MEMORY_MB=0",
    ],
)
def test_valid_settings_are_accepted(text: str) -> None:
    settings(text)


def test_repr_of_settings_hides_passwords() -> None:
    assert SECRET not in repr(settings(PASSWORDS))


# ---- Bad input: each makes exactly one line

PORT = "a port from 1 to 65535"
SERVICE_PORT = f"{PORT} (reserved: 22, 5439, 9898; also 5438 if monitoring is on)"
NODE = "a host name (up to 63 letters, digits and inner '-', '_', '.')"
APART = "the directories must be different and not nested"
NO_COLON = "a path without ':', ',' or control characters"
NO_END = "a user name without ':', a leading '#', outer spaces or control characters"
NUL = "a password on one line, without NUL"
NOTHING = "is not set above this line or in the environment"


def invalid_case(text: str, expected: str) -> tuple[str, str]:
    """Return a test case: an invalid line, and the error that quotes it in full."""
    return text, f"{text}: expected {expected}"


BAD = [
    # Numbers and ports.
    invalid_case("PGPORT=abc", SERVICE_PORT),
    invalid_case("PGPORT=", SERVICE_PORT),
    invalid_case("PGPORT=0", SERVICE_PORT),
    invalid_case("PGPORT=65536", SERVICE_PORT),
    invalid_case("PGPORT=-5", SERVICE_PORT),
    invalid_case("PGPORT=5_433", SERVICE_PORT),
    invalid_case("PGPORT=+5433", SERVICE_PORT),
    invalid_case("PGPORT=5433.0", SERVICE_PORT),
    invalid_case("PGPORT=٥٤٣٣", SERVICE_PORT),
    ("PGPORT=" + "9" * 5000, "PGPORT=" + "9" * 80 + f"…: expected {SERVICE_PORT}"),
    invalid_case("PGPORT=22", "a port that is not reserved for the container's SSH server"),
    invalid_case("PGPORT=5439", "a port that is not reserved for the nodes' agents"),
    invalid_case("PGPOOL_PORT=9898", "a port that is not reserved for Pgpool-II's pcp commands"),
    (
        "PGPORT=5432",
        "PGPORT=5432 and PGPOOL_PORT=5432 (default): the ports must be different",
    ),
    (
        "PUBLISH=127.0.0.1,127.0.0.2,127.0.0.3",
        "PUBLISH=127.0.0.1,127.0.0.2,127.0.0.3: expected one address, or one for each of the 2 "
        "nodes",
    ),
    (
        "PUBLISH=127.0.0.1\nPGPORT=5532",
        "PUBLISH=127.0.0.1 and PGPORT=5532 and PGPOOL_PORT=5432 (default): published ports "
        "collide or exceed 65535 (each node adds 100)",
    ),
    invalid_case("DOCKER_REGISTRY_PORT=http", PORT),
    invalid_case("ELECTION_TIMEOUT=0", "a number of seconds from 1 to 60"),
    invalid_case("ELECTION_TIMEOUT=nan", "a number of seconds from 1 to 60"),
    invalid_case("ELECTION_TIMEOUT=1,5", "a number of seconds from 1 to 60"),
    invalid_case("STOP_TIMEOUT=-1", "a number of seconds from 1 to 86400"),
    invalid_case("COMPOSE_HTTP_TIMEOUT=0", "a number of seconds from 1 to 86400"),
    invalid_case("SSH_CONNECT_TIMEOUT=5s", "a number of seconds from 0.1 to 3600"),
    invalid_case("ARCHIVE_MAX_MB=1GB", "a number of megabytes from 32 to 99999999"),
    invalid_case("WAL_KEEP_MAX_MB=31", "a number of megabytes from 32 to 99999999, or 0"),
    invalid_case("MEMORY_MB=1", "a number of megabytes from 128 to 99999999, or 0"),
    invalid_case("SHM_SIZE_MB=1", "a number of megabytes from 64 to 99999999, or 0"),
    invalid_case("LOG_MAX_MB=0", "a number of megabytes from 1 to 99999999"),
    invalid_case("POSTGRES_VERSION=16", "a major version from 17 to 99"),
    invalid_case("POSTGRES_VERSION=17.5", "a major version from 17 to 99"),
    # Choices.
    invalid_case("MODE=cluster", "single or ha"),
    invalid_case("MODE=many", "single or ha"),
    invalid_case("SYNCHRONOUS_MODE=yes", "auto, on or off"),
    invalid_case("AUTO_FAILOVER=maybe", "on or off"),
    invalid_case("AUTO_RECOVERY=", "on or off"),
    invalid_case("READ_BALANCE=2", "on or off"),
    invalid_case("DOCKER_HUB_IMAGE=y", "true or false"),
    invalid_case("DEBUG=2", "1 or 0"),
    invalid_case("IMAGE_DISTRIBUTION=scp", "registry or ssh"),
    invalid_case("POSTGRES_LOCALE_PROVIDER=glibc", "builtin, libc or icu"),
    (
        "POSTGRES_LOCALE=de_AT.UTF-8",
        "POSTGRES_LOCALE=de_AT.UTF-8 and POSTGRES_LOCALE_PROVIDER=builtin (default): "
        "expected C, C.UTF-8 or PG_UNICODE_FAST, or the provider libc or icu",
    ),
    (
        "POSTGRES_LOCALE=PG_UNICODE_FAST",
        "POSTGRES_LOCALE=PG_UNICODE_FAST and POSTGRES_VERSION=17 (default): "
        "requires PostgreSQL 18 or later",
    ),
    invalid_case("POSTGRES_LOCALE=C UTF-8", "a locale name such as C.UTF-8"),
    # Networks.
    invalid_case("MASTER_IP=10.0.0.256", "an IPv4 address such as 10.0.0.11"),
    invalid_case("MASTER_IP=10.0.0.011", "an IPv4 address such as 10.0.0.11"),
    invalid_case("MASTER_IP=fe80::1", "an IPv4 address such as 10.0.0.11"),
    invalid_case("STANDBY_IP=127.0.0.1", "a valid container address"),
    *(
        (
            f"MASTER_IP=10.0.0.{last}",
            f"MASTER_IP=10.0.0.{last} and POSTGRES_BACKEND_SUBNET=10.0.0.0/24 (default): "
            "the first two addresses and the last address of the subnet are reserved",
        )
        for last in (0, 1, 255)
    ),
    (
        "STANDBY_IP=10.0.2.1",
        "STANDBY_IP=10.0.2.1 and POSTGRES_BACKEND_SUBNET=10.0.0.0/24 (default): "
        "the address must be inside the subnet",
    ),
    (
        "STANDBY_IP=10.0.0.11",
        "MASTER_IP=10.0.0.11 (default) and STANDBY_IP=10.0.0.11: the addresses must be different",
    ),
    (
        "WITNESS_NODE=w\nWITNESS_IP=10.0.0.12",
        "STANDBY_IP=10.0.0.12 (default) and WITNESS_IP=10.0.0.12: the addresses must be different",
    ),
    invalid_case("STANDBY_2_IP=10.0.0", "an IPv4 address such as 10.0.0.11"),
    (
        "STANDBY_2_NODE=node-2\nSTANDBY_2_IP=10.0.0.12",
        "STANDBY_IP=10.0.0.12 (default) and STANDBY_2_IP=10.0.0.12: "
        "the addresses must be different",
    ),
    (
        "POSTGRES_FRONTEND_SUBNET=10.0.0.0/16",
        "POSTGRES_BACKEND_SUBNET=10.0.0.0/24 (default) and POSTGRES_FRONTEND_SUBNET=10.0.0.0/16: "
        "the subnets must not overlap",
    ),
    invalid_case(
        "POSTGRES_FRONTEND_SUBNET=10.0.1.5/24", "the subnet's first address (10.0.1.0/24)"
    ),
    *(
        (
            f"POSTGRES_FRONTEND_SUBNET={text}",
            f"POSTGRES_FRONTEND_SUBNET={text}: expected an IPv4 subnet such as 10.0.0.0/24",
        )
        for text in ("10.0.1.0", "10.0.1.0/33", "10.0.1.0/255.255.255.0", "fd00::/64", "any", "")
    ),
    invalid_case("POSTGRES_FRONTEND_SUBNET=10.0.1.0/30", "a subnet from /8 to /29"),
    invalid_case("POSTGRES_FRONTEND_SUBNET=127.0.0.0/8", "a valid container subnet"),
    # Names.
    *(
        (f"MASTER_NODE={name}", f"MASTER_NODE={name}: expected {NODE}")
        for name in ("-rf", "node-", "a b", "a;b", "a/b", "nöde", "a..b", "")
    ),
    (
        "STANDBY_NODE=" + "n" * 64,
        "STANDBY_NODE=" + "n" * 64 + ": expected a name of at most 63 characters",
    ),
    ("WITNESS_NODE=-w", f"WITNESS_NODE=-w: expected {NODE}, or an empty value"),
    *(
        (
            f"STANDBY_NODE={name}",
            f"STANDBY_NODE={name}: expected a host name such as db1 (not an IP address or a "
            "number)",
        )
        for name in ("10.0.0.3", "7", "a.7")
    ),
    *(
        (f"STANDBY_NODE={name}", f"STANDBY_NODE={name}: expected a name other than localhost")
        for name in ("localhost", "LocalHost")
    ),
    (
        "STANDBY_NODE=Node-0",
        "MASTER_NODE=node-0 (default) and STANDBY_NODE=Node-0: the names must be different",
    ),
    (
        "WITNESS_NODE=node-1",
        "STANDBY_NODE=node-1 (default) and WITNESS_NODE=node-1: the names must be different",
    ),
    ("STANDBY_2_NODE=a b", f"STANDBY_2_NODE=a b: expected {NODE}, or an empty value"),
    (
        "STANDBY_2_NODE=node-1",
        "STANDBY_NODE=node-1 (default) and STANDBY_2_NODE=node-1: the names must be different",
    ),
    (
        "STANDBY_2_NODE=node-2\nSTANDBY_3_NODE=node-2",
        "STANDBY_2_NODE=node-2 and STANDBY_3_NODE=node-2: the names must be different",
    ),
    (
        "PGPOOL_ALIAS=node-0",
        "MASTER_NODE=node-0 (default) and PGPOOL_ALIAS=node-0: the names must be different",
    ),
    ("PGPOOL_ALIAS=the db", f"PGPOOL_ALIAS=the db: expected {NODE}"),
    *(
        (
            f"COMPOSE_PROJECT_NAME={name}",
            f"COMPOSE_PROJECT_NAME={name}: expected a name (a letter or digit, then letters, "
            "digits, '-', '_', '.'; up to 63 characters)",
        )
        for name in ("-x", "a b", "../x", "")
    ),
    invalid_case("DOCKER_REGISTRY_HOST=a b", "a host name or IPv4 address"),
    invalid_case("DOCKER_REGISTRY_HOST=http://r", "a host name or IPv4 address"),
    (
        "DOCKER_HUB_IMAGE_NAME=pgha/cluster:1",
        "DOCKER_HUB_IMAGE_NAME=pgha/cluster:1: expected an image name without a tag, such as "
        "pgha/postgres-cluster",
    ),
    invalid_case("DOCKER_HUB_IMAGE_VERSION=-1", "an image tag such as latest"),
    invalid_case(
        "BASE_IMAGE=--privileged", "an image such as debian:trixie-slim, or an empty value"
    ),
    (
        "APT_SOURCE=http://user:pw@apt.example.org",
        "APT_SOURCE: expected a line of apt's sources.list that begins with 'deb ', or an empty "
        "value",
    ),
    ('SSH_CONFIG="a\\nb"', "SSH_CONFIG=a…: expected a file path, or an empty value"),
    # Directories.
    invalid_case("VOLUME_ROOT=data", "an absolute path"),
    invalid_case("VOLUME_ROOT=", "an absolute path"),
    invalid_case("VOLUME_ROOT=~/data", "an absolute path"),
    invalid_case("VOLUME_ROOT=/data/../etc", "a path without '..'"),
    invalid_case("VOLUME_ROOT=/a:/b", NO_COLON),
    invalid_case("VOLUME_ROOT=/a,b", NO_COLON),
    ('VOLUME_ROOT="/a\\nb"', f"VOLUME_ROOT=/a…: expected {NO_COLON}"),
    *(
        invalid_case(
            f"MASTER_VOLUME_ETC_SSH={path}", "a dedicated directory, not a system directory"
        )
        for path in ("/", "//", "/etc/ssh", "/etc/./ssh/", "/var")
    ),
    (
        "MASTER_VOLUME_ETC_SSH=/d/x\nMASTER_VOLUME_ROOT_SSH=/d/x/",
        f"MASTER_VOLUME_ETC_SSH=/d/x and MASTER_VOLUME_ROOT_SSH=/d/x/: {APART}",
    ),
    (
        "MODE=ha\nMASTER_VOLUME_ETC_SSH=/d/x\nMASTER_VOLUME_ROOT_SSH=/d/x/y",
        f"MASTER_VOLUME_ETC_SSH=/d/x and MASTER_VOLUME_ROOT_SSH=/d/x/y: {APART}",
    ),
    (
        "MASTER_VOLUME_POSTGRES_DATA=/pg\nSTANDBY_VOLUME_POSTGRES_DATA=/pg",
        f"MASTER_VOLUME_POSTGRES_DATA=/pg and STANDBY_VOLUME_POSTGRES_DATA=/pg: {APART}",
    ),
    (
        "STANDBY_2_NODE=c\nSTANDBY_VOLUME_POSTGRES_DATA=/pg\nSTANDBY_2_VOLUME_POSTGRES_DATA=/pg/2",
        "STANDBY_VOLUME_POSTGRES_DATA=/pg and STANDBY_2_VOLUME_POSTGRES_DATA=/pg/2: " + APART,
    ),
    *(
        (
            f"MODE=ha\nCOMPOSE_PROJECT_NAME={name}",
            f"MODE=ha and COMPOSE_PROJECT_NAME={name}: Docker Swarm requires a name of at most 54 "
            "characters, without '.'",
        )
        for name in ("my.db", "x" * 55)
    ),
    invalid_case("STANDBY_5_VOLUME_ETC_SSH=etc", "an absolute path"),
    invalid_case("PGDATA=data", "an absolute path"),
    invalid_case("PGDATA=/", "a dedicated directory"),
    (
        "CLUSTER_ARCHIVE=/arch%p",
        "CLUSTER_ARCHIVE=/arch%p: expected a path of letters, digits and '_', '.', '/', '+', '@', "
        "'-'",
    ),
    invalid_case(
        "PGDATA=/var/lib/pgha/data",
        "a directory that does not overlap /var/lib/pgha (reserved)",
    ),
    (
        "PGDATA=/var/lib/postgresql",
        "PGDATA=/var/lib/postgresql: expected a directory that does not overlap "
        "/var/lib/postgresql/.ssh (reserved)",
    ),
    (
        "CLUSTER_ARCHIVE=/var/lib/postgresql/data/wal",
        "PGDATA=/var/lib/postgresql/data (default) and "
        f"CLUSTER_ARCHIVE=/var/lib/postgresql/data/wal: {APART}",
    ),
    # Users and passwords.
    invalid_case("POSTGRES_USER=", "a user name"),
    (
        "POSTGRES_USER=" + "ü" * 32,
        "POSTGRES_USER=" + "ü" * 32 + ": expected a user name of at most 63 bytes",
    ),
    invalid_case("POSTGRES_USER=-x", "a user name that does not begin with '-' or 'pg_'"),
    invalid_case("PCP_USER=pg_x", "a user name that does not begin with '-' or 'pg_'"),
    invalid_case("POSTGRES_USER=a:b", NO_END),
    invalid_case("POSTGRES_USER=#a", NO_END),
    ("PCP_USER=' a'", f"PCP_USER= a: expected {NO_END}"),
    invalid_case("POSTGRES_USER=public", "a user name that PostgreSQL does not reserve"),
    invalid_case("REPLICATION_USER=o'brien", "a user name without quotes or backslashes"),
    (
        f"REPLICATION_PASSWORD={'x' * 80}",
        "REPLICATION_PASSWORD: the password must not exceed 79 bytes",
    ),
    invalid_case("STANDBY_NODE=Pgha", "a name other than pgha"),
    (
        "REPLICATION_USER=postgres",
        "POSTGRES_USER=postgres (default) and REPLICATION_USER=postgres: "
        "the users must be different",
    ),
    ("POSTGRES_PASSWORD=", "POSTGRES_PASSWORD: expected a password that is not empty"),
    ("PCP_PASSWORD=''", "PCP_PASSWORD: expected a password that is not empty"),
    (f'POSTGRES_PASSWORD="{SECRET}\\nx"', f"POSTGRES_PASSWORD: expected {NUL}"),
    (f'POSTGRES_PASSWORD="{SECRET}\rx"', f"POSTGRES_PASSWORD: expected {NUL}"),
    (f"REPLICATION_PASSWORD={SECRET}\0", f"REPLICATION_PASSWORD: expected {NUL}"),
    (f"POSTGRES_PASSWORD=${{!{SECRET}}}", f"POSTGRES_PASSWORD: a variable in ${{…}} {NOTHING}"),
    # A password in the wrong variable.
    (f"PGPORT={SECRET}", f"PGPORT=***: expected {SERVICE_PORT}"),
    (f"PGPORT=5433 PCP_PASSWORD={SECRET}x", f"PGPORT=***: expected {SERVICE_PORT}"),
    ("PGPORT=${PCP_PASSWORD}", f"PGPORT=***: expected {SERVICE_PORT}"),
    (f'PGPORT="5433\nPCP_PASSWORD={SECRET}"', f"PGPORT=***: expected {SERVICE_PORT}"),
    (
        f'STANDBY_NODE="${{NOPE}}\nPCP_PASSWORD={SECRET}"',
        f"STANDBY_NODE=***: ${{NOPE}} {NOTHING}",
    ),
    # Malformed lines.
    invalid_case("PGPORT", "PGPORT=value"),
    (f"{SECRET}", "expected NAME=value"),
    (f"{SECRET}=x", "expected NAME=value"),
    (f"PCP_PASSWORD='{SECRET}", "missing closing quote"),
    (f"PCP_PASSWORD='{SECRET}'x", "only a comment may follow the closing quote"),
    (f"={SECRET}", "expected NAME=value"),
    ("STANDBY_NODE=${NOPE}", f"STANDBY_NODE=${{NOPE}}: ${{NOPE}} {NOTHING}"),
    # Unknown variable names.
    ("PGPORTS=1", "PGPORTS is not a pgha variable; did you mean PGPORT?"),
    ("pgport=1", "pgport is not a pgha variable; did you mean PGPORT?"),
    (
        "MASTER_VOLUME_DATA=/x",
        "MASTER_VOLUME_DATA is not a pgha variable; did you mean MASTER_VOLUME_POSTGRES_DATA?",
    ),
    (
        f"POSTGRES_PASWORD={SECRET}",
        "POSTGRES_PASWORD is not a pgha variable; did you mean POSTGRES_PASSWORD?",
    ),
    ("STANDBY_1_NODE=x", "STANDBY_1_NODE is not a pgha variable; did you mean STANDBY_NODE?"),
    (
        "STANDBY_6_NODE=x",
        "STANDBY_6_NODE is not a pgha variable; did you mean one of STANDBY_2_NODE to "
        "STANDBY_5_NODE?",
    ),
    (
        "STANDBY_2_VOLUME_DATA=/x",
        "STANDBY_2_VOLUME_DATA is not a pgha variable; did you mean "
        "STANDBY_2_VOLUME_POSTGRES_DATA?",
    ),
    ("standby_2_ip=x", "standby_2_ip is not a pgha variable; did you mean STANDBY_2_IP?"),
    (f"FROBNICATE={SECRET}", "FROBNICATE is not a pgha variable"),
]


@pytest.mark.parametrize(("text", "expected"), BAD)
def test_each_invalid_setting_gives_exactly_one_error_line(text: str, expected: str) -> None:
    error = usage_error_for(f"{PASSWORDS}\n{text}\n")
    # The text starts on line 5. The error is on its last line, unless a quote spans two lines.
    line = 5 if '"' in text else 5 + text.count("\n")
    assert error.details == (f"env/t.env:{line}: {expected}",)
    assert error.message == "One error in env/t.env; no host was contacted."
    assert error.exit_code == 2
    assert SECRET not in error.message + "".join(error.details)


def test_error_in_the_process_environment_names_the_environment() -> None:
    error = usage_error_for("\n\nPGPOOL_PORT=7000\n", PGPORT="abc", STANDBY_NODE="node-0")
    assert error.details == (
        f"environment: PGPORT=abc: expected {SERVICE_PORT}",
        "environment: MASTER_NODE=node-0 (default) and STANDBY_NODE=node-0: "
        "the names must be different",
    )
    assert error.message == "2 errors in the environment; no host was contacted."


def test_all_errors_are_reported_at_once_in_file_order() -> None:
    text = "\n# one\nMODE=many\n\n\nPGPORTS=1\n  PGPORT=x\nSTANDBY_IP=10.0.0.11\nhello\n"
    error = usage_error_for(text, DEBUG="*", POSTGRES_USERS="x")
    assert error.details == (
        "env/t.env:3: MODE=many: expected single or ha",
        "env/t.env:6: PGPORTS is not a pgha variable; did you mean PGPORT?",
        f"env/t.env:7: PGPORT=x: expected {SERVICE_PORT}",
        "env/t.env:8: MASTER_IP=10.0.0.11 (default) and STANDBY_IP=10.0.0.11: "
        "the addresses must be different",
        "env/t.env:9: expected NAME=value",
        "environment: POSTGRES_USERS is not a pgha variable; did you mean POSTGRES_USER?",
        "environment: DEBUG=*: expected 1 or 0",
    )
    assert error.message == "7 errors in env/t.env and in the environment; no host was contacted."


def test_each_address_outside_the_subnet_is_reported_once() -> None:
    error = usage_error_for("POSTGRES_BACKEND_SUBNET=10.5.0.0/29\n")
    assert [each.split(" ")[1] for each in error.details] == [
        "MASTER_IP=10.0.0.11",
        "STANDBY_IP=10.0.0.12",
    ]
    assert all(each.startswith("env/t.env:1: ") for each in error.details)


def test_forward_reference_error_names_the_line_that_sets_the_variable() -> None:
    error = usage_error_for("PGPOOL_ALIAS=${MASTER_NODE}-x\nMASTER_NODE=a\n")
    assert error.details == (
        f"env/t.env:1: PGPOOL_ALIAS=${{MASTER_NODE}}-x: ${{MASTER_NODE}} {NOTHING}"
        " (it is set on line 2)",
    )


def test_invalid_utf8_in_the_environment_is_rejected_with_a_printable_error() -> None:
    error = usage_error_for("", POSTGRES_USER="a\udcff", PCP_PASSWORD="b\udcff")
    assert error.details == (
        "environment: POSTGRES_USER=a\\udcff: expected valid UTF-8",
        "environment: PCP_PASSWORD: expected valid UTF-8",
    )


@pytest.mark.parametrize(
    ("name", "ours"),
    [
        ("POSTGRES_PASWORD", True),
        ("POSTGRES_USRE", True),
        ("STANDBY_NODES", True),
        ("WITNESS_VOLUME_DATA", True),
        ("STANDBY_2_VOLUME_DATA", True),
        ("STANDBY_12_NODE", True),
        ("STANDBY_2_PORT", False),
        ("MASTERNODE", True),
        ("POSTGRES_DB", False),
        ("POSTGRES_HOST", False),
        ("POSTGRES_PASSWORD_FILE", False),
        ("PGUSER", False),
        ("PGHOST", False),
        ("PGPASSWORD", False),
        ("MODES", False),
        ("COMPOSE_FILE", False),
        ("DOCKER_HOST", False),
        ("SSH_AUTH_SOCK", False),
        ("HOSTNAME", False),
        ("PGHA_ENV", False),
    ],
)
def test_only_clear_typos_in_the_environment_count_as_misspelled_variables(
    name: str, ours: bool
) -> None:
    assert is_misspelled_variable(name) is ours


@given(st.text("AB_", max_size=6), st.text("AB_", max_size=6))
def test_one_typo_means_an_edit_distance_of_one(one: str, other: str) -> None:
    deletions = {one[:i] + one[i + 1 :] for i in range(len(one))}
    insertions = {one[:i] + c + one[i:] for i in range(len(one) + 1) for c in "AB_"}
    wrong = {one[:i] + c + one[i + 1 :] for i in range(len(one)) for c in "AB_"}
    swaps = {one[:i] + one[i + 1] + one[i] + one[i + 2 :] for i in range(len(one) - 1)}
    assert differs_by_one_typo(one, other) == (
        one != other and other in deletions | insertions | wrong | swaps
    )


lines = st.one_of(
    st.text(max_size=30),
    st.builds(
        "{}={}".format,
        st.sampled_from([each.name for each in VARIABLES if "PASSWORD" not in each.name]),
        st.one_of(
            st.text(max_size=20),
            st.sampled_from(["${PGPORT}", "'", '"', SECRET, "${PCP_PASSWORD}", "10.0.0.0/8", "/"]),
        ),
    ),
    st.sampled_from(
        [f"PCP_PASSWORD={SECRET}", f'POSTGRES_PASSWORD="{SECRET}', f"POSTGRES_PASWORD='{SECRET}'"]
    ),
)


@given(st.lists(lines, max_size=8), st.dictionaries(st.sampled_from(["PGPORT", "MODE"]), st.text()))
def test_arbitrary_file_gives_settings_or_a_usage_error_without_passwords(
    text: list[str], environ: dict[str, str]
) -> None:
    details = error_details("\n".join([PASSWORDS, *text]), environ)
    for each in details:
        assert re.fullmatch(r"(f(:\d+)?|environment): [^\n\r\0]+", each), each
        assert SECRET not in each


def error_details(text: str, environ: dict[str, str]) -> tuple[str, ...]:
    try:
        parse(text, source="f", environ=environ)
    except Usage as error:
        return error.details
    return ()


# ---- Which file


@pytest.fixture
def place(tmp_path: Path) -> Path:
    (tmp_path / "env").mkdir()
    (tmp_path / "env" / "prod.env").write_text("PGPORT=7001\n")
    (tmp_path / "env" / "default.env").write_text("PGPORT=7002\n")
    (tmp_path / "own.env").write_text("PGPORT=7003\n")
    return tmp_path


@pytest.mark.parametrize(
    ("env", "environ", "port", "shown"),
    [
        ("prod", {}, 7001, "env/prod.env"),
        ("prod.env", {}, 7001, "env/prod.env"),
        ("env/prod.env", {}, 7001, "env/prod.env"),
        ("own.env", {}, 7003, "own.env"),
        ("./own.env", {}, 7003, "./own.env"),
        (None, {}, 7002, "env/default.env"),
        (None, {"PGHA_ENV": ""}, 7002, "env/default.env"),
        (None, {"PGHA_ENV": "prod"}, 7001, "env/prod.env"),
        ("default", {"PGHA_ENV": "prod"}, 7002, "env/default.env"),
    ],
)
def test_env_file_is_found_by_name_path_or_pgha_env(
    place: Path, env: str | None, environ: dict[str, str], port: int, shown: str
) -> None:
    assert load(env, environ=environ, cwd=place).pgport == port
    assert find(env, environ=environ, cwd=place)[1] == shown


def test_bundled_default_env_is_used_if_the_project_has_none(tmp_path: Path) -> None:
    assert load(None, environ={}, cwd=tmp_path).witness_node == "node-2"
    assert load("default", environ={}, cwd=tmp_path).docker_hub_image is False


def test_absolute_path_is_read_and_named_in_errors(place: Path) -> None:
    file = place / "x.conf"
    file.write_text("PGPORT=a\n")
    with pytest.raises(Usage) as caught:
        load(str(file), environ={}, cwd=Path("/"))
    assert caught.value.details == (f"{file}:1: PGPORT=a: expected {SERVICE_PORT}",)


@pytest.mark.parametrize(
    ("env", "environ", "message"),
    [
        ("prdo", {}, "There is no file env/prdo.env."),
        ("-f", {}, "There is no file env/-f.env."),
        ("", {}, "There is no env file with an empty name."),
        ("env/none.env", {}, "There is no file env/none.env."),
        ("own.env/x", {}, "There is no file own.env/x."),
        (None, {"PGHA_ENV": "prdo"}, "There is no file env/prdo.env (PGHA_ENV)."),
        ("./env", {}, "./env cannot be read: Is a directory."),
        ("x" * 300, {}, f"env/{'x' * 300}.env cannot be read: File name too long."),
        ("/dev/zero", {}, "/dev/zero is too large for a settings file."),
    ],
)
def test_missing_or_unreadable_env_file_error_lists_the_available_files(
    place: Path, env: str | None, environ: dict[str, str], message: str
) -> None:
    with pytest.raises(Usage) as caught:
        load(env, environ=environ, cwd=place)
    assert caught.value.message == message
    assert caught.value.exit_code == 2
    assert caught.value.details == (
        "available env files: default, prod",
        "choose one with -e NAME (env/NAME.env), -e path/to/file, or PGHA_ENV",
    )


def test_file_with_invalid_utf8_is_rejected_with_its_line_number(place: Path) -> None:
    (place / "bad.env").write_bytes(b"PGPORT=7000\nPOSTGRES_USER=d\xf6ner\n")
    with pytest.raises(Usage) as caught:
        load("bad.env", environ={}, cwd=place)
    assert caught.value.details == (
        "bad.env:2: expected UTF-8 text, but this is in another encoding, such as Latin-1",
    )


def test_importing_settings_loads_no_heavy_library() -> None:
    code = "import sys, pgha.settings; print(*sys.modules)"
    out = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    heavy = {"fabric", "invoke", "paramiko", "jinja2", "dotenv", "logging", "rich", "difflib"}
    assert not heavy & set(out.stdout.split())


def test_settings_are_parsed_into_typed_values() -> None:
    found = settings()
    assert found.master_ip == IPv4Address("10.0.0.11")
    assert found.postgres_backend_subnet == IPv4Network("10.0.0.0/24")
    assert isinstance(found.pcp_password, Secret)


def test_a_choice_ignores_letter_case():
    assert parse("TLS=Required", source="t", environ={}).tls.value == "required"
