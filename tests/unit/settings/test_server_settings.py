"""The user's file of PostgreSQL settings: parsing, lookup, validation and installation on nodes."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pgha.cluster.cluster import Cluster
from pgha.messages.errors import Usage
from pgha.protocol.server_guards import GUARDS, is_off, is_on, parse_integer, rejection_reason
from pgha.provision.container import Provision
from pgha.provision.files import node_files, node_sizing
from pgha.provision.keys import generate_cluster_secrets
from pgha.provision.sizing import min_connections
from pgha.settings.server_settings import NO_SERVER_SETTINGS, ServerSettings, parse
from tests.unit.builders import provision_of

FILE = """\
# Ours
work_mem = 64MB
log_line_prefix = '%m [%p] # '  # with a sign of a comment
"""
WRITTEN = "work_mem = '64MB'\nlog_line_prefix = '%m [%p] # '\n"


def parse_errors(text: str) -> list[str]:
    with pytest.raises(Usage) as error:
        parse(text, "p.conf")
    assert error.value.exit_code == 2
    return [line.removeprefix("p.conf:") for line in error.value.details]


# --- the syntax ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("x = 64MB", "64MB"),
        ("x 64MB", "64MB"),
        ("x=-1", "-1"),
        ("X '64 MB'", "64 MB"),
        ("x = 1.5e-3 # why", "1.5e-3"),
        ("x = 'it''s'", "it's"),
        (r"x = 'it\'s \\ \044\t.'", "it's \\ $\t."),
        ("x = '\"$user\", public'", '"$user", public'),
        ("x = ''", ""),
        ("x = 'größe'", "größe"),
        (r"x = 'gr\303\266\303\237e'", "größe"),
    ],
)
def test_a_line_is_read_as_postgresql_reads_it(line: str, value: str) -> None:
    found = parse(line, "p.conf")
    assert found.values == {"x": value}
    assert parse(found.text, "again").values == found.values


@pytest.mark.parametrize(
    "save",
    [
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.encode("utf-16"),
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.replace("\n", "\r").encode(),
        lambda text: text.rstrip("\n").encode(),
        lambda text: text.replace("\n", "  \t\n").encode(),
        lambda text: text.replace(" = ", "\t=\t").encode(),
        lambda text: text.replace(" = ", "\u00a0=\u00a0").encode(),
        lambda text: text.replace(" = ", " ").encode(),
        lambda text: text.replace("work_mem", "  Work_Mem").encode(),
        lambda text: ("\n\n" + text + "\n\n").encode(),
    ],
)
def test_encoding_and_whitespace_do_not_change_the_parsed_settings(
    tmp_path: Path, save: Callable[[str], bytes]
) -> None:
    (tmp_path / "p.env").touch()
    (tmp_path / "p.postgresql.conf").write_bytes(save(FILE))
    assert load_server_settings(tmp_path / "p.env").text == WRITTEN


def test_last_value_of_a_repeated_setting_wins() -> None:
    found = parse("work_mem = 1MB\njit = off\nWORK_MEM = 2MB\n", "p.conf")
    assert found.text == "jit = 'off'\nwork_mem = '2MB'\n"
    assert found.lines == {"jit": 2, "work_mem": 3}


def test_hexadecimal_max_connections_is_normalized_to_decimal() -> None:
    assert parse("max_connections = 0x100", "p").text == "max_connections = '256'\n"


def test_extension_settings_with_dotted_names_are_accepted() -> None:
    assert parse("pg_stat_statements.max = 99", "p").values == {"pg_stat_statements.max": "99"}


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("work_mem", "work_mem: expected a value"),
        ("work_mem =", "work_mem: expected a value"),
        ("work_mem = # none", "work_mem: expected a value"),
        ("work_mem = “64MB”", "work_mem: expected a value, unquoted or in straight single quotes"),
        ('work_mem = "64MB"', "work_mem: expected a value, unquoted or in straight single quotes"),
        ("work_mem = '64MB", "work_mem: missing closing quote"),
        ("work_mem = 64 MB", "work_mem: only a comment may follow the value"),
        ("work_mem = 64MB;", "work_mem: only a comment may follow the value"),
        ("x = a, b", "x: only a comment may follow the value"),
        ("[postgresql]", "expected name = value"),
        ("= 64MB", "expected name = value"),
        (r"x = 'a\nb'", "x: the value must not contain a newline or NUL"),
        (r"x = 'a\0'", "x: the value must not contain a newline or NUL"),
        (r"x = '\303'", "x: the value is not valid UTF-8"),
        ("include 'more.conf'", "include: includes are not supported; put all settings"),
        ("include_dir = 'conf.d'", "include_dir: includes are not supported; put all settings"),
        ("Include_If_Exists 'x'", "include_if_exists: includes are not supported"),
    ],
)
def test_malformed_line_is_reported_with_its_line_number(line: str, expected: str) -> None:
    (told,) = parse_errors(f"# first\n{line}\njit = off\n")
    assert told.startswith(f"2: {expected}")


def test_all_errors_are_reported_at_once_without_values() -> None:
    found = parse_errors("port = 5433\nwork_mem = 'hunter2\njit = off\nfsync = off\n")
    assert [line.partition(":")[0] for line in found] == ["1", "2", "4"]
    assert "hunter2" not in "".join(found)


# --- guarded settings ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "instead"),
    [
        ("port = 5432", "PGPORT"),
        ("cluster_name = x", "COMPOSE_PROJECT_NAME"),
        ("synchronous_commit = off", "SYNCHRONOUS_MODE"),
        ("synchronous_commit = remote_apply", "SYNCHRONOUS_MODE"),
        ("synchronous_standby_names = '*'", "SYNCHRONOUS_MODE"),
        ("wal_keep_size = 1GB", "WAL_KEEP_MAX_MB"),
        ("max_slot_wal_keep_size = 1GB", "WAL_KEEP_MAX_MB"),
        ("data_directory = '/data'", "PGDATA"),
        ("archive_command = 'cp %p /x'", "ARCHIVE_MAX_MB"),
        ("logging_collector = on", "docker logs"),
        ("log_destination = 'csvlog'", "docker logs"),
        ("wal_level = minimal", "replica or logical"),
        ("hot_standby = off", "must be on"),
        ("fsync = f", "must be on"),
        ("full_page_writes = 0", "must be on"),
        ("restart_after_crash = on", "must be off"),
        ("max_standby_streaming_delay = -1", "a query on a standby"),
        ("wal_sender_shutdown_timeout = 0", "must be -1"),
        ("wal_receiver_status_interval = 0s", "with 0"),
        ("max_connections = many", "an integer"),
    ],
)
def test_safety_critical_setting_is_rejected_with_an_alternative(line: str, instead: str) -> None:
    (told,) = parse_errors(line)
    assert instead in told


@pytest.mark.parametrize(
    "line",
    [
        "wal_level = logical",
        "fsync = on",
        "synchronous_commit = ON",
        "hot_standby = yes",
        "logging_collector = off",
        "password_encryption = 'scram-sha-256'",
        "max_standby_streaming_delay = 30s",
        "wal_sender_timeout = 10s",
        "wal_sender_shutdown_timeout = -1",
        "shared_preload_libraries = 'pg_stat_statements'",
        "recovery_prefetch = off",
        "ssl = on",
    ],
)
def test_settings_that_do_not_affect_safety_are_accepted(line: str) -> None:
    assert len(parse(line, "p.conf").values) == 1


def test_guard_names_are_lowercase_and_reasons_have_no_final_period() -> None:
    for name, guard in GUARDS.items():
        assert name == name.lower()
        assert not guard.reason.endswith(".")


def test_booleans_are_parsed_as_postgresql_parses_them() -> None:
    assert all(map(is_on, ("on", "ON", "t", "tru", "yes", "y", "1", " true ")))
    assert all(map(is_off, ("off", "of", "f", "no", "N", "0")))
    assert not any(map(is_on, ("", "o", "off", "2", "truely")))
    assert not any(map(is_off, ("", "o", "on", "nope")))


@pytest.mark.parametrize(
    ("text", "number"),
    [
        *(("200", 200), (" 200 ", 200), ("0xC8", 200), ("0310", 200), ("2e2", 200), ("-1", -1)),
        *(("1.6", 2), ("0", 0), ("", None), ("20O", None), ("200MB", None), ("1_000", None)),
    ],
)
def test_integers_are_parsed_as_postgresql_parses_them(text: str, number: int | None) -> None:
    assert parse_integer(text) == number


def test_setting_without_a_guard_is_allowed() -> None:
    assert rejection_reason("work_mem", "64MB") == ""


# --- finding the file ----------------------------------------------------------------------------


def load_server_settings(env: Path, **environ: str) -> ServerSettings:
    cluster = Cluster.load(str(env), environ=environ, cwd=env.parent)
    return cluster._context.access.provision.server


def test_settings_file_is_found_next_to_the_env_file_by_name(tmp_path: Path) -> None:
    (tmp_path / "env").mkdir()
    (tmp_path / "env/prod.env").touch()
    assert (
        Cluster.load("prod", environ={}, cwd=tmp_path)._context.access.provision.server
        is NO_SERVER_SETTINGS
    )
    (tmp_path / "env/prod.postgresql.conf").write_text("port = 1\n")
    with pytest.raises(Usage) as error:
        Cluster.load("prod", environ={}, cwd=tmp_path)
    assert error.value.details[0].startswith("env/prod.postgresql.conf:1: port: ")


def test_bundled_env_file_uses_the_settings_file_in_the_project(tmp_path: Path) -> None:
    (tmp_path / "env").mkdir()
    (tmp_path / "env/default.postgresql.conf").write_text(FILE)
    cluster = Cluster.load(environ={}, cwd=tmp_path)
    assert cluster._context.access.provision.server.text == WRITTEN
    assert cluster._context.access.provision.server.name == "env/default.postgresql.conf"


def test_postgresql_conf_path_is_relative_to_the_env_file(tmp_path: Path) -> None:
    (tmp_path / "env").mkdir()
    (tmp_path / "env/p.env").write_text("POSTGRESQL_CONF=../shared.conf\n")
    (tmp_path / "env/p.postgresql.conf").write_text("jit = off\n")
    with pytest.raises(
        Usage, match=r"POSTGRESQL_CONF refers to shared\.conf, which does not exist\."
    ):
        Cluster.load("p", environ={}, cwd=tmp_path)
    (tmp_path / "shared.conf").write_text(FILE)
    assert (
        Cluster.load("p", environ={}, cwd=tmp_path)._context.access.provision.server.text == WRITTEN
    )


def test_directory_in_place_of_the_settings_file_is_reported(tmp_path: Path) -> None:
    (tmp_path / "p.env").touch()
    (tmp_path / "p.postgresql.conf").mkdir()
    with pytest.raises(Usage, match="cannot be read: Is a directory"):
        load_server_settings(tmp_path / "p.env")


@pytest.mark.parametrize(
    ("env", "line", "expected"),
    [
        ("", "max_connections = 56", "must be at least 57, because Pgpool-II on 3 nodes"),
        ("PGPOOL_CLIENTS=50", "max_connections = 200", "PGPOOL_CLIENTS in the env file"),
        ("", "max_wal_senders = 12", "must be at least 13,"),
        ("STANDBY_2_NODE=node-3", "max_replication_slots = 15", "must be at least 16,"),
        ("", "superuser_reserved_connections = 2", "must be at least 5,"),
    ],
)
def test_limits_may_be_raised_but_not_lowered_below_the_clusters_minimum(
    tmp_path: Path, env: str, line: str, expected: str
) -> None:
    (tmp_path / "p.env").write_text(f"WITNESS_NODE=node-2\n{env}\n")
    file = tmp_path / "p.postgresql.conf"
    file.write_text(f"jit = off\n{line}\n")
    with pytest.raises(Usage) as error:
        load_server_settings(tmp_path / "p.env")
    (told,) = error.value.details
    assert told.startswith(f"{file}:2: {line}: ")
    assert expected in told
    file.write_text(f"{line}000\n")
    assert load_server_settings(tmp_path / "p.env").values == {
        line.split()[0]: f"{line.split()[2]}000"
    }


@pytest.mark.parametrize(
    "line",
    [
        *("ssl = off", "ssl = 0", "ssl_cert_file = 'a.crt'", "ssl_key_file = 'a.key'"),
        *("ssl_passphrase_command = 'echo x'", "ssl_min_protocol_version = ''"),
        *("ssl_min_protocol_version = tlsv1.1", "ssl_max_protocol_version = TLSv1"),
        *("ssl_ciphers = 'HIGH:eNULL'", "ssl_ciphers = 'ECDHE-ECDSA-NULL-SHA'"),
        *("ssl_ciphers = 'ADH-AES256-SHA'", "ssl_ciphers = 'ALL:@SECLEVEL=0'"),
        *("ssl_tls13_ciphers = 'TLS_SHA256_SHA256'", "ssl_sni = on"),
    ],
)
def test_setting_that_weakens_tls_is_rejected_unless_tls_is_off(tmp_path: Path, line: str) -> None:
    env, file = tmp_path / "p.env", tmp_path / "p.postgresql.conf"
    file.write_text(f"jit = off\n{line}\n")
    for tls in ("", "TLS=required"):
        env.write_text(tls)
        with pytest.raises(Usage) as error:
            load_server_settings(env)
        (told,) = error.value.details
        assert told.startswith(f"{file}:2: {line.split()[0]}: ")
    env.write_text("TLS=off")
    assert len(load_server_settings(env).values) == 2


def test_settings_that_keep_or_tighten_tls_are_accepted(tmp_path: Path) -> None:
    (tmp_path / "p.env").write_text("TLS=required")
    (tmp_path / "p.postgresql.conf").write_text(
        "ssl = on\nssl_min_protocol_version = TLSv1.3\nssl_max_protocol_version = ''\n"
        "ssl_ciphers = 'HIGH:MEDIUM:+3DES:!aNULL:-eNULL'\nssl_ca_file = 'ca.crt'\n"
        "ssl_cert_file = '/etc/pgpool2/pgha/node.pem'\n"
    )
    assert len(load_server_settings(tmp_path / "p.env").values) == 6


# --- the files on the nodes ----------------------------------------------------------------------


def provision_with(text: str, env: str = "") -> Provision:
    made = provision_of(env)
    return Provision(made.settings, made.topology, made.image, parse(text, "p.conf"))


def generated_files(provision: Provision) -> dict[str, str]:
    node = provision.topology.nodes[0]
    size = node_sizing(provision, node, {node.host: 8 << 30})
    cluster_secrets = generate_cluster_secrets(provision.settings, provision.topology)
    return {
        f.path.rpartition("/")[2]: f.content.reveal()
        for f in node_files(provision, cluster_secrets, node, size)
    }


def test_settings_conf_is_installed_and_included_before_role_conf() -> None:
    found = generated_files(provision_with(FILE))
    assert found["settings.conf"] == WRITTEN
    includes = [line for line in found["postgresql.conf"].splitlines() if "include" in line]
    assert includes[-2:] == ["include_if_exists 'settings.conf'", "include 'role.conf'"]
    assert generated_files(provision_with(""))["settings.conf"] == ""


def test_fingerprint_depends_on_the_settings_files_contents_but_not_its_path() -> None:
    """This lets `status` report settings that are not applied yet."""
    none, one = generated_files(provision_with("# nothing")), generated_files(provision_with(FILE))
    assert none["node.json"] == generated_files(provision_of(""))["node.json"] != one["node.json"]
    elsewhere = provision_of("POSTGRESQL_CONF=x.conf")
    assert generated_files(elsewhere)["node.json"] == none["node.json"]


def test_users_max_connections_is_used_and_pgpool_is_sized_to_fit() -> None:
    found = generated_files(provision_with("max_connections = 90\n"))
    assert "\nmax_connections = 90\n" in found["postgresql.conf"]
    children = int(found["pgpool.conf"].partition("\nnum_init_children = ")[2].split()[0])
    assert min_connections(3, children) <= 90 < min_connections(3, children + 1)
    more = generated_files(provision_with("max_connections = 90\nreserved_connections = 20\n"))
    fewer = int(more["pgpool.conf"].partition("\nnum_init_children = ")[2].split()[0])
    assert fewer < children
