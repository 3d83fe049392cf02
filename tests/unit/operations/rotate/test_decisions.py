"""What a rotation chooses, refuses and leaves to a person."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgha.cluster.env_source import Source
from pgha.commands.base import Secret
from pgha.commands.swarm_output import SwarmAuthority, SwarmNode
from pgha.messages.errors import Failed, Refused
from pgha.operations import own_passwords
from pgha.operations.databases.catalog import RoleEntry
from pgha.operations.databases.logins import Logins, Phase
from pgha.operations.rotate import authority, old_secrets, plan, remaining, sessions
from pgha.operations.rotate.result import summarize
from pgha.protocol import paths
from pgha.protocol.certificates.handshake import handshake_error
from pgha.protocol.certificates.issuing import IssuedCertificate, create_authority, issue
from pgha.protocol.key_ring import key_id
from pgha.protocol.report import to_json
from pgha.protocol.rotation import OldSecrets, RotationRecord
from pgha.provision.actual import ActualNode
from pgha.settings.env_edit import set_variables
from tests.unit.builders import cluster, primary, provision_of, standby, witness

NOW = datetime.now(UTC)
OLD, NEW = create_authority("shop", NOW), create_authority("shop", NOW, succeeds=True)
HEALTHY = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
SUPERUSER = "POSTGRES_PASSWORD"


def settings(*lines):
    return provision_of("\n".join(lines)).settings


def nodes(*files):
    named = ({str(path): text for path, text in each.items()} for each in files)
    return {
        f"n{i}": ActualNode(f"n{i}", True, {}, {}, "", "", False, 0, f) for i, f in enumerate(named)
    }


def record(replaced=(), kept=()):
    old = [(SUPERUSER, each) for each in replaced]
    return old_secrets.next_record(RotationRecord(), old, kept, NOW.timestamp(), "00ff")


def choose(value, in_use, **files):
    now = nodes({getattr(paths, name): json.dumps(to_json(it)) for name, it in files.items()})
    given = settings(f"{SUPERUSER}={value}")
    return old_secrets.choose_passwords(given, {SUPERUSER}, [(SUPERUSER, in_use)], now, lambda: "x")


def test_only_the_passwords_in_the_env_file_are_generated():
    assert choose("new", in_use="old") == {"REPLICATION_PASSWORD": "x", "PCP_PASSWORD": "x"}


@pytest.mark.parametrize("value", ["old", "older", "secret"])
def test_a_password_manager_may_not_have_a_present_earlier_or_default_password(value):
    with pytest.raises(Refused, match="cannot replace POSTGRES_PASSWORD"):
        choose(value, in_use="old", ROTATION=record(replaced=["older"]))


def test_after_an_interruption_the_password_managers_new_value_may_be_in_use():
    begun = OldSecrets(passwords=((SUPERUSER, "old"),))
    assert SUPERUSER not in choose("new", in_use="new", OLD_SECRETS=begun)
    with pytest.raises(Refused):
        choose("old", in_use="new", OLD_SECRETS=begun)


def test_a_replaced_password_is_refused_only_if_it_would_be_set_again():
    outdated, last = settings(f"{SUPERUSER}=old"), record(replaced=["old"])
    own_passwords.require_none_replaced(outdated, ["PCP_PASSWORD"], last)
    with pytest.raises(Refused, match="outdated"):
        own_passwords.require_none_replaced(outdated, [SUPERUSER], last)


@pytest.mark.parametrize("old", ["'a #b'", '"a #b"', r"'it\'s #b'"])
def test_no_part_of_an_old_password_stays_in_the_env_file(old):
    edited = set_variables(f"export A={old}  # it's mine\r\n".encode(), {"A": "new"})
    assert edited == b"export A='new'  # it's mine\r\n"


def test_a_variable_that_refers_to_a_password_keeps_its_value(tmp_path):
    file = tmp_path / "prod.env"
    lines = (f"{SUPERUSER}=the-old-password", "BACKUP_REPO=/a", "BACKUP_KEY=${POSTGRES_PASSWORD}")
    file.write_text("\n".join(lines))
    source = Source.of(str(file), environ={}, cwd=tmp_path)
    source.write({SUPERUSER: "new"})
    assert source.settings_with({}).backup_key.reveal() == "the-old-password"
    assert source.settings_with({}).postgres_password.reveal() == "new"


def test_a_disabled_role_with_an_old_password_is_listed():
    last, bob = replace(record(), logins=(key_id("old"),)), Logins(RoleEntry("bob", login=False))
    found = remaining.Findings({}, "", (), [bob], {"bob": "old"})
    assert [e.remedy for e in remaining.still_open(settings(), last, found)] == [
        "inv user.password bob"
    ]


def test_followers_log_in_again_one_at_a_time():
    *_, others, first, second = sessions.plan_database_sessions(settings(), HEALTHY).stages
    addresses = [node.address for node in HEALTHY.topology.nodes]
    spared = [dict(step.action.args).get("spared") for step in (*others, *first, *second)]
    assert spared == [",".join(addresses[1:]), None, addresses[2], addresses[1]]


def swarm(status="Ready", **more):
    hosts = (SwarmNode("a", "db1", "Ready", "", "Leader"), SwarmNode("b", "web", status, "", ""))
    found = plan.Swarm("db1", SwarmAuthority("root"), hosts, frozenset("ab"), (), ())
    return replace(found, **more)


def test_it_asks_only_if_others_are_affected_and_names_them():
    assert not plan.plan_rotation(HEALTHY, settings(), swarm(), ()).loses
    shared = swarm(own=frozenset("a"), clusters=("blog",), services=("mail",))
    loses = plan.plan_rotation(HEALTHY, settings(), shared, ["cron"]).loses
    assert "cron" in loses
    assert "clusters: blog; services: mail; hosts: web" in loses


def test_a_swarm_host_that_is_down_is_named_with_its_removal():
    with pytest.raises(Refused, match="web is down") as refusal:
        plan.require_whole_swarm(swarm("Down"))
    assert "`docker node rm b` on db1" in refusal.value.next


@pytest.mark.parametrize(
    ("result", "said"), [("accepted", "still works"), ("untested", "not work")]
)
def test_one_attempt_that_is_not_rejected_fails_the_command(result, said):
    attempts = [
        {"secret": "agent.key", "where": w, "result": r}
        for w, r in (("a", "rejected"), ("b", result))
    ]
    with pytest.raises(Failed, match=f"{said} at b"):
        list(summarize(attempts))


def test_a_secret_is_listed_until_no_variable_has_it():
    before = settings("BACKUP_REPO=/a", "BACKUP_KEY=old-key", "NOTIFY_URL='http://a/1 http://a/2'")
    last = record(
        kept=remaining.secrets_to_follow(remaining.values_in_effect(before, {}), OLD.certificate)
    )

    def left(now, roots, **on_node):
        found = remaining.Findings(remaining.values_in_effect(now, on_node), roots)
        return [each.subject for each in remaining.still_open(now, last, found)]

    assert left(before, OLD.certificate + NEW.certificate) == ["BACKUP_KEY", "NOTIFY_URL", "ca.key"]
    moved = ("BACKUP_REPO=/b", "BACKUP_KEY=new-key", "BACKUP_2_REPO=/a", "BACKUP_2_KEY=old-key")
    half = settings(*moved, "NOTIFY_URL='http://a/3 http://a/2'")
    assert left(half, NEW.certificate) == ["BACKUP_2_KEY", "NOTIFY_URL"]
    edited = settings(*moved[:2], "NOTIFY_URL=http://a/3")
    assert left(edited, NEW.certificate, BACKUP_KEY="old-key") == ["BACKUP_KEY"]
    assert left(edited, NEW.certificate) == []


@pytest.mark.parametrize(
    ("first", "second", "commands"),
    [
        ("old", None, [("--all",)]),
        ("old", "new", [("--all", "--finish")]),
        ("old", "old too", [("--all", "--finish"), ("--all",)]),
        ("new", None, []),
    ],
)
def test_a_role_is_listed_while_one_of_its_logins_has_an_old_password(first, second, commands):
    last = replace(record(), logins=(key_id("old"), key_id("old too")))
    logins = Logins(
        RoleEntry("shop"), *(RoleEntry("pgha_as_shop"), Phase.BOTH, True) * bool(second)
    )
    stored = {"shop": first, **({"pgha_as_shop": second} if second else {})}
    found = remaining.still_open(settings(), last, remaining.Findings({}, "", (), [logins], stored))
    assert [command.flags for each in found for command in each.remedy.commands] == commands


def with_ca(roots, key=OLD, next_key=None):
    files = {paths.AUTHORITY: "".join(each.certificate for each in roots)}
    files[paths.NEXT_AUTHORITY_KEY] = next_key.key.reveal() if next_key else ""
    return {**files, paths.AUTHORITY_KEY: key.key.reveal()}


def test_an_interrupted_first_step_keeps_its_ca_and_must_be_repeated():
    now = nodes(with_ca([OLD]), with_ca([OLD, NEW], next_key=NEW))
    change = authority.change_under_way(now)
    assert (change.both, change.new) == (OLD.certificate + NEW.certificate, NEW)
    with pytest.raises(Refused, match="first step was interrupted"):
        authority.require_published(now, change)


def test_a_root_whose_key_was_lost_with_the_hosts_is_replaced():
    now, third = nodes(with_ca([OLD, NEW])), create_authority("shop", NOW, succeeds=True)
    assert authority.change_under_way(now) is None
    assert authority.new_change(now, third).both == OLD.certificate + third.certificate


@pytest.mark.parametrize("own", [OLD, NEW], ids=["old", "new"])
def test_a_node_with_both_roots_renews_its_certificate_with_the_key_that_it_has(own):
    both = IssuedCertificate(OLD.certificate + NEW.certificate, Secret(own.key.reveal()))
    made = issue(both, "node-0", ["db"], NOW)
    assert not handshake_error(made.certificate, made.key, own.certificate)
