"""`apply` names what a change gives up, and the way back."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from pgha.cluster.procedures.configuration.members import electorate_of
from pgha.operations.apply.backups import describe_lower_retention
from pgha.operations.apply.changes import all_changes
from pgha.operations.apply.differences import SETTINGS
from pgha.operations.apply.members import membership_changes
from pgha.operations.apply.rounds import node_diffs
from pgha.operations.apply.tradeoffs import tradeoffs
from pgha.protocol import paths
from pgha.protocol.expiry import DAY_S, Retention
from pgha.protocol.recovery import Backup
from pgha.protocol.report import Backups
from pgha.provision.monitoring.monitor import monitor_file
from pgha.settings import server_settings
from pgha.settings.variables import BY_NAME
from pgha.status.listing import Listing
from tests.unit.builders import provision_of
from tests.unit.operations.apply.test_changes import HEALTHY, actual_nodes

# `apply` refuses these changes, and says how to go back.
REFUSED = """MODE COMPOSE_PROJECT_NAME POSTGRES_USER REPLICATION_USER POSTGRES_VERSION
POSTGRES_LOCALE POSTGRES_LOCALE_PROVIDER INSPECT_ONLY"""
# The row `nodes` covers the first, and the firewall's own plan the second.
NAMED_ELSEWHERE = "MASTER_NODE STANDBY_NODE WITNESS_NODE SWARM_FIREWALL"
GIVES_UP_NOTHING = {
    "how the operator reaches hosts, files and secrets": """MASTER_SSH STANDBY_SSH WITNESS_SSH
        LEAVING_SSH SECRETS_COMMAND COMPOSE_HTTP_TIMEOUT MACHINE_STORAGE_PATH SSH_CONFIG
        SSH_KNOWN_HOSTS SSH_CONNECT_TIMEOUT SSH_PASSPHRASE SUDO_PASSWORD DEBUG POSTGRESQL_CONF""",
    "addresses and paths that only pgha uses": """APP_GATEWAY_PORT POSTGRES_BACKEND_SUBNET MASTER_IP
        STANDBY_IP WITNESS_IP SWARM_INTERFACE PGDATA CLUSTER_ARCHIVE""",
    "tuning": "POOLER_SERVER_LIFETIME PREFER ELECTION_TIMEOUT MEMORY_MB STOP_TIMEOUT",
    "access to the same repository, which apply tests": """BACKUP_S3_REGION BACKUP_S3_KEY
        BACKUP_S3_SECRET BACKUP_S3_IAM_ROLE BACKUP_SFTP_FINGERPRINT""",
    "the image's origin; apply refuses an image that breaks a database": """DOCKER_HUB_IMAGE
        DOCKER_HUB_IMAGE_NAME DOCKER_HUB_IMAGE_VERSION IMAGE_DISTRIBUTION DOCKER_REGISTRY_HOST
        DOCKER_REGISTRY_PORT BASE_IMAGE APT_SOURCE APT_SOURCE_KEY PGDG""",
}
REPO = "BACKUP_REPO=/backups\n"
TWO = f"{REPO}BACKUP_2_REPO=/vault\n"
S3 = "BACKUP_REPO=s3://bucket/db\nBACKUP_S3_KEY=id\nBACKUP_S3_SECRET=word\nBACKUP_S3_ENDPOINT=a.test\n"
HOOK = "NOTIFY_URL=https://hooks.test/hidden\n"
OPEN = (
    "PUBLISH=127.0.0.1\nPOSTGRES_PASSWORD=Kx9-a\nREPLICATION_PASSWORD=Kx9-b\nPCP_PASSWORD=Kx9-c\n"
)


def given_up(now, will_be, settings=("", ""), state=HEALTHY, without=None):
    """Return (effect, needs --yes) by name, for a change from one env file to another."""
    before, after = (server_settings.parse(each, "t") for each in settings)
    made = replace(provision_of(will_be), server=after)
    nodes = {n: a for n, a in actual_nodes(now).items() if n in made.topology.names}
    for node in nodes.values():
        node.files[SETTINGS] = before.text
        node.files[str(paths.MONITOR)] = monitor_file(provision_of(now)).reveal()
        node.files.pop(str(without), None)
    pairs = node_diffs(made, nodes, {})
    members = (electorate_of(each.topology) for each in (provision_of(now), made))
    changes = (*membership_changes(*members), *all_changes(HEALTHY, made, pairs))
    found = tradeoffs(state, pairs.values(), changes)
    return {effect.objects[0]: (effect, asks) for effect, asks in found}


def test_every_variable_is_judged_exactly_once() -> None:
    def first(names):
        return {re.sub(r"^(STANDBY|BACKUP)_\d", r"\1", n) for n in names if n.isupper()}

    table = first(name for name, variable in BY_NAME.items() if variable.tradeoff)
    listed = " ".join((REFUSED, NAMED_ELSEWHERE, *GIVES_UP_NOTHING.values())).split()
    assert sorted((*table, *listed)) == sorted(first(BY_NAME))


@pytest.mark.parametrize(
    ("base", "old", "new", "words"),
    [
        (REPO, "BACKUP_KEEP=365", "", "14 days instead of 365"),
        (TWO, "BACKUP_2_KEEP_YEARLY=7", "", "Deleted backups do not come back"),
        (REPO, "BACKUP_EXPIRE_LIVES=off", "BACKUP_EXPIRE_LIVES=on", "before the last init"),
        (REPO, "BACKUP_SCHEDULE=02:30", "", "No backup is taken"),
        ("", f"BACKUP_REPO=/{'long' * 20}", REPO, "Restores and undo no longer read"),
        (REPO, "BACKUP_2_REPO=/vault", "", "inv backup --repo 2 --full"),
        ("", "AUTO_FAILOVER=on", "AUTO_FAILOVER=off", "until you run inv failover"),
        ("", "SYNCHRONOUS_MODE=auto", "SYNCHRONOUS_MODE=off", "can be lost with the primary"),
        ("WITNESS_NODE=\n", "SYNCHRONOUS_MODE=auto", "SYNCHRONOUS_MODE=on", "either node"),
        ("STANDBY_2_NODE=node-3\n", "NEVER_PRIMARY=", "NEVER_PRIMARY=node-1", "promote node-1"),
        ("", "TLS=required", "TLS=off", "that require TLS"),
        ("", "TLS=required", "TLS=on", "no longer made to use TLS"),
        ("", "WAL_KEEP_MAX_MB=0", "WAL_KEEP_MAX_MB=64", "over 64 MB behind"),
        ("", "POOLER_PORT=6432", "", "use 6432"),
        ("", "EXTENSIONS=vector,postgis", "EXTENSIONS=vector", "need postgis"),
        (OPEN, "ALLOW=10.1.0.0/16", "ALLOW=10.1.0.0/24", "does not admit"),
        (HOOK, "NOTIFY=on", "NOTIFY=off", "no alerts"),
        ("", "PGPOOL_SUITE=auto", "PGPOOL_SUITE=forky", "then inv apply"),
        ("", "VOLUME_ROOT=/old", "VOLUME_ROOT=/new", "stays behind"),
    ],
)
def test_a_change_names_its_loss_and_the_old_value(base, old, new, words) -> None:
    ((name, (effect, _)),) = given_up(base + old, base + new).items()
    assert name == old.partition("=")[0]
    assert words in effect.message
    assert f"set {old}" in effect.message.partition("To go back")[2]
    assert not effect.loses_data


@pytest.mark.parametrize(
    ("now", "will_be"),
    [
        ("", ""),
        ("", f"{TWO}BACKUP_SCHEDULE=02:30\n{HOOK}POOLER_PORT=6432\nEXTENSIONS=vector"),
        (REPO, f"{REPO}BACKUP_KEEP=30\nBACKUP_KEEP_YEARLY=2"),
        ("BACKUP_KEEP=30", ""),
        ("", f"{REPO}BACKUP_KEEP=7"),
        ("", "ALLOW=10.1.0.0/24"),
        ("AUTO_FAILOVER=off\nTLS=off\nWAL_KEEP_MAX_MB=64", ""),
        ("", "SYNCHRONOUS_MODE=on\nELECTION_TIMEOUT=5"),
        (f"{OPEN}ALLOW=10.1.0.0/24", f"{OPEN}ALLOW=10.1.0.0/16"),
    ],
)
def test_a_change_that_only_adds_gives_up_nothing(now, will_be) -> None:
    assert given_up(now, will_be) == {}


@pytest.mark.parametrize("without", [None, paths.VARIABLES])
def test_only_turning_a_repository_off_needs_yes_also_on_nodes_of_early_releases(without) -> None:
    found = given_up(f"{TWO}BACKUP_SCHEDULE=02:30", "AUTO_FAILOVER=off", without=without)
    asked = {name: asks for name, (_, asks) in found.items()}
    assert asked == {"BACKUP_REPO": True, "BACKUP_2_REPO": True, "AUTO_FAILOVER": False}
    assert "Backups will stop" in found["BACKUP_REPO"][0].message
    assert "set BACKUP_REPO=/backups" in found["BACKUP_REPO"][0].message


def test_a_repository_that_is_left_is_named_with_its_earliest_time() -> None:
    node, row = HEALTHY.primary, Backups(restores_from=DAY_S, life="first")
    state = HEALTHY.with_nodes(replace(node, report=replace(node.report, backups=row)))
    effect, asks = given_up(REPO, "BACKUP_REPO=/new", state=state)["BACKUP_REPO"]
    assert "/backups, which reaches back to 1970-01-02 00:00:00Z" in effect.message
    assert not asks


def test_a_second_repository_that_becomes_the_first_stays_readable() -> None:
    effect, _ = given_up(TWO, "BACKUP_REPO=/vault")["BACKUP_2_REPO"]
    assert "no longer read" not in effect.message


def test_secrets_are_named_without_their_values() -> None:
    now = f"{S3}{HOOK}BACKUP_KEY=hidden-key\nPCP_PASSWORD=hidden"
    found = given_up(now, f"{S3.replace('/db', '/new')}BACKUP_KEY=hidden-too\nPCP_PASSWORD=hidden2")
    assert found.keys() == {"BACKUP_REPO", "BACKUP_KEY", "NOTIFY_URL", "PCP_PASSWORD"}
    assert "hidden" not in str(found)


def test_removing_the_witness_gives_up_failover_and_synchronous_commits() -> None:
    message = given_up("", "WITNESS_NODE=")["nodes"][0].message
    for words in ("no automatic failover", "can be lost with the primary", "lines for node-2"):
        assert words in message


def test_shrinking_to_one_node_needs_yes() -> None:
    effect, asks = given_up("", "WITNESS_NODE=\nSTANDBY_NODE=")["nodes"]
    assert "node-1 and node-2 will leave the cluster" in effect.message
    assert asks
    assert not given_up("", "WITNESS_NODE=")["nodes"][1]


@pytest.mark.parametrize(
    ("old", "new", "back", "for_good"),
    [
        ("wal_level = logical", "", "wal_level = 'logical'", False),
        ("track_commit_timestamp = true", "", "track_commit_timestamp = 'true'", True),
        ("", "autovacuum = false", "autovacuum = 'on'", False),
        ("max_prepared_transactions = 5", "", "max_prepared_transactions = '5'", False),
        ("", "shared_preload_libraries = auto_explain", "= 'pg_stat_statements'", False),
    ],
)
def test_postgresql_settings_are_judged_too(old, new, back, for_good) -> None:
    ((effect, asks),) = given_up("", "", (old, new)).values()
    assert back in effect.message
    assert (effect.loses_data, asks) == (for_good, False)


@pytest.mark.parametrize(("yearly", "deletes"), [(0, True), (7, False)])
def test_a_lower_retention_names_the_earliest_time_before_and_after(yearly, deletes) -> None:
    fulls = [Backup(f"day{d}", "full", d * DAY_S, d * DAY_S, 1, d, d, 1, 1) for d in (1, 40, 59)]
    found = Listing(tuple(fulls), Backups(restores_from=DAY_S + 1), 1, ())
    before, after = Retention(365), Retention(14, yearly=yearly)
    backups, times = describe_lower_retention(found, "c", before, after, 60 * DAY_S)
    assert "begins at 1970-02-10 00:00:01Z instead of 1970-01-02 00:00:01Z" in times
    assert ("deletes these full backups: day1 " in backups) == deletes
    assert describe_lower_retention(found, "c", before, Retention(300), 60 * DAY_S) == ("", "")
