"""Parsing and applying a list of roles with their passwords."""

from __future__ import annotations

import pytest

from pgha.commands import pgpool, scram
from pgha.commands.base import Secret
from pgha.messages.errors import Usage
from pgha.operations.users import user_passwords
from pgha.settings.load import parse
from pgha.settings.role_list import parse_roles
from tests.unit.builders import cluster, primary, standby, witness

SETTINGS = parse("WITNESS_NODE=node-2", source="t", environ={})


def read(text: str) -> dict[str, str]:
    return {name: password.reveal() for name, password in parse_roles(text).items()}


def test_password_extends_from_the_role_name_to_the_end_of_the_line() -> None:
    text = '# of the old server\r\n\r\nann  pass word \n"my ""own"" role"\t#x\nb:c d:e\n'
    assert read(text) == {"ann": "pass word ", 'my "own" role': "#x", "b:c": "d:e"}


def test_each_invalid_line_is_reported_without_its_password() -> None:
    with pytest.raises(Usage) as refusal:
        parse_roles('ann hush\nbob\n"cleo hush\nann shush\n')
    assert refusal.value.details == (
        "line 2: expected a role name and a password",
        "line 3: expected a role name and a password",
        "line 4 repeats a role with a different password",
    )
    assert "hush" not in str(refusal.value)


def test_empty_role_list_is_rejected() -> None:
    with pytest.raises(Usage, match="contains no roles"):
        parse_roles("# nobody\n")


def test_passwords_of_3000_roles_are_set_in_one_batch_per_node() -> None:
    roles = {f"r{i}": Secret(f"p{i}") for i in range(3000)}
    plan = user_passwords(SETTINGS, roles)(
        cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    )
    assert [step.node for step in plan.steps] == ["node-0", "node-0", "node-1", "node-2"]
    assert plan.title == "Set the passwords of 3000 roles"


def test_role_list_with_a_role_managed_by_pgha_is_rejected() -> None:
    with pytest.raises(Exception, match="is managed through the settings"):
        user_passwords(SETTINGS, {"app": Secret("x"), "postgres": Secret("x")})


def test_scram_verifier_matches_only_its_own_password() -> None:
    stored = scram.verifier("pass word", b"0123456789abcdef", 100)
    assert scram.matches_verifier(stored, "pass word")
    assert not scram.matches_verifier(stored, "password")
    assert not any(
        scram.matches_verifier(other, "x") for other in ("", "md5abc", "SCRAM-SHA-256$1:!$a:b")
    )


def test_pool_passwd_entries_are_updated_in_place_or_appended() -> None:
    before = "a:AES1\nb\\:c:AES2\n"
    after = pgpool.with_users(before, {"d": "AES4", "b:c": "AES9"})
    assert after == "a:AES1\nb\\:c:AES9\nd:AES4\n"
