"""The nodes' certificates: issuing them, adding them to an existing cluster, renewing them."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from pgha.commands.base import Secret
from pgha.messages.errors import Refused, Usage
from pgha.node.agent import renewal
from pgha.operations.apply.changes import apply
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.wanted import desired_nodes
from pgha.operations.change import Cost
from pgha.protocol.certificates.issuing import (
    AUTHORITY_LIFETIME,
    CERTIFICATE_LIFETIME,
    create_authority,
    issue,
    parse_certificate,
)
from pgha.protocol.report import Certificate
from pgha.provision.certificate_updates import FILES, new_certificates
from pgha.status.certificates import expiring_certificate_problems
from tests.unit.builders import cluster, primary, provision_of, standby, witness
from tests.unit.operations.apply.test_changes import HEALTHY, STOPPED_CLUSTER, actual_nodes

NOW = datetime(2026, 12, 21, tzinfo=UTC)
NAMES = ("node-0", "db", "my_host", "10.0.0.11")
AUTHORITY, AUTHORITY_KEY, CERTIFICATE = FILES


def test_openssl_accepts_what_the_authority_signs(tmp_path):
    authority = create_authority("c" * 63, datetime.now(UTC))
    own = issue(authority, "node-0", NAMES, datetime.now(UTC))
    (tmp_path / "ca").write_text(authority.certificate)
    (tmp_path / "own").write_text(own.certificate + own.key.reveal())
    for name in ("db", "my_host"):
        words = ("openssl", "verify", "-x509_strict", "-verify_hostname", name)
        subprocess.run((*words, "-CAfile", tmp_path / "ca", tmp_path / "own"), check=True)


def test_an_issued_certificate_has_the_expected_expiry_and_host_names():
    authority = create_authority("prod", NOW)
    own = parse_certificate(issue(authority, "node-0", NAMES, NOW).certificate)
    assert (own.ends, own.names) == (NOW + CERTIFICATE_LIFETIME, frozenset(NAMES))
    assert parse_certificate(authority.certificate).ends == NOW + AUTHORITY_LIFETIME


@pytest.mark.parametrize(
    ("days", "names", "due"),
    [
        (0, NAMES, False),
        (336, NAMES, False),
        (338, NAMES, True),
        (0, (*NAMES, "pg"), True),
        (-30, NAMES, True),
    ],
)
def test_a_certificate_is_renewed_two_months_before_expiry_or_for_a_new_name(days, names, due):
    own = parse_certificate(issue(create_authority("prod", NOW), "node-0", NAMES, NOW).certificate)
    assert renewal.needs_renewal(own, names, NOW + timedelta(days=days)) is due


def with_certificates(now, made):
    """Return the nodes with the new certificate files added."""
    return {
        name: replace(
            node, files={**node.files, **{f.path: f.content.reveal() for f in made.get(name, ())}}
        )
        for name, node in now.items()
    }


def test_all_nodes_get_the_same_ca_even_after_an_interrupted_rollout():
    provision, now = provision_of(""), actual_nodes()
    made = new_certificates(provision, now)
    assert set(made) == {"node-0", "node-1", "node-2"}
    cut_off = with_certificates(now, {"node-1": made["node-1"]})
    rest = new_certificates(provision, cut_off)
    assert set(rest) == {"node-0", "node-2"}
    whole = with_certificates(cut_off, rest)
    assert {node.files[AUTHORITY] for node in whole.values()} == {
        cut_off["node-1"].files[AUTHORITY]
    }
    assert len({node.files[CERTIFICATE] for node in whole.values()}) == 3
    assert new_certificates(provision, whole) == {}
    assert new_certificates(provision_of("TLS=off"), now) == {}


def plan_change(before, after):
    now, made = actual_nodes(before), provision_of(after)
    will = desired_nodes(made, now, new_certificates(made, now))
    return apply(HEALTHY, made, {name: NodeDiff(now[name], will[name]) for name in now})


def test_enabling_tls_is_listed_as_one_change_although_it_affects_several_files():
    work = plan_change("TLS=off", "TLS=on")
    assert [(c.name, c.now, c.will_be, c.cost) for c in work.changes] == [
        ("TLS", "off", "on", Cost.PGPOOL)
    ]


def test_tls_can_be_changed_from_on_to_required():
    work = plan_change("TLS=on", "TLS=required")
    assert ("TLS", "on", "required") in [(c.name, c.now, c.will_be) for c in work.changes]


def test_status_warns_a_month_before_a_certificate_expires():
    def told(days):
        ends = (NOW + timedelta(days=days)).timestamp()
        state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
        node = state.node("node-0")
        report = replace(node.report, certificate=Certificate(ends, error="no space left"))
        others = tuple(n for n in state.nodes if n is not node)
        return list(
            expiring_certificate_problems(
                replace(state, nodes=(replace(node, report=report), *others)), NOW.timestamp()
            )
        )

    assert told(31) == []
    (problem,) = told(29)
    assert problem.message == "node-0's certificate expires 2027-01-19 00:00:00Z: no space left."


@pytest.fixture
def brought(tmp_path):
    """Return a TLS_FILES directory with the operator's CA, and a function to add a certificate."""
    authority = create_authority("his", datetime.now(UTC))
    (tmp_path / "ca.crt").write_text(authority.certificate)

    def write(stem, signer=authority, at=None, key=None):
        own = issue(signer, stem, NAMES, at or datetime.now(UTC))
        (tmp_path / f"{stem}.crt").write_text(own.certificate)
        (tmp_path / f"{stem}.key").write_text((key or own.key).reveal())
        return own

    write("all")
    return tmp_path, write


def test_certificates_from_tls_files_are_installed_and_not_renewed(brought):
    place, write = brought
    own = write("node-1")
    provision, now = provision_of(f"TLS_FILES={place}"), actual_nodes()
    whole = with_certificates(now, new_certificates(provision, now))
    assert own.certificate in whole["node-1"].files[CERTIFICATE]
    assert (place / "all.crt").read_text() in whole["node-2"].files[CERTIFICATE]
    assert {node.files[AUTHORITY_KEY] for node in whole.values()} == {""}
    assert new_certificates(provision, whole) == {}
    # Without TLS_FILES, pgha issues its own certificates again.
    assert set(new_certificates(provision_of(""), whole)) == set(now)


def test_invalid_tls_files_are_rejected_with_the_file_name_and_the_reason(brought):
    place, write = brought
    provision, now = provision_of(f"TLS_FILES={place}"), actual_nodes()
    other = create_authority("another", datetime.now(UTC))
    for wrong, reason in (
        ({"signer": other}, "it is not trusted"),
        ({"at": datetime.now(UTC) - 2 * CERTIFICATE_LIFETIME}, "it expired on"),
        ({"key": other.key}, "the certificate does not match the private key"),
    ):
        write("node-0", **wrong)
        with pytest.raises(Usage, match=rf"node-0.crt: {reason}"):
            new_certificates(provision, now)
    write("node-0", key=Secret("nothing"))
    with pytest.raises(Usage, match=r"node-0.key: it is not a PEM file"):
        new_certificates(provision, now)
    (place / "node-0.key").unlink()
    with pytest.raises(Usage, match=r"node-0.key \(TLS_FILES\): no such file"):
        new_certificates(provision, now)


def test_changing_tls_names_needs_only_a_reload():
    work = plan_change("TLS=on", "TLS_NAMES=db.example.com")
    assert [(c.name, c.cost) for c in work.changes] == [("names in the certificate", Cost.RELOAD)]
    assert work.changes[0].will_be == "db.example.com"


@pytest.mark.parametrize("state", [HEALTHY, STOPPED_CLUSTER], ids=["at work", "stopped"])
def test_publishing_a_port_is_refused_with_a_well_known_password(state):
    now, made = actual_nodes(""), provision_of("PUBLISH=127.0.0.1\nPOSTGRES_PASSWORD=secret")
    will = desired_nodes(made, now)
    with pytest.raises(Refused, match="let anyone log in"):
        apply(state, made, {name: NodeDiff(now[name], will[name]) for name in now})
