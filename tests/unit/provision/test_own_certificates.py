"""User-supplied certificates either reach the nodes in a working form or are rejected."""

from __future__ import annotations

import re

import pytest

from pgha.messages.errors import Usage
from pgha.provision.certificate_updates import FILES, new_certificates
from pgha.provision.keys import generate_cluster_secrets, with_new_keys
from tests.certificate_kinds import REFUSED, REPAIRED, WELL_FORMED, CertificateFactory, write_files
from tests.unit.builders import provision_of
from tests.unit.operations.apply.test_changes import actual_nodes

AUTHORITY, _, CERTIFICATE = FILES


@pytest.fixture(scope="module")
def workshop(tmp_path_factory):
    return CertificateFactory(tmp_path_factory.mktemp("workshop"))


def installed_files(place, more=""):
    """Return the certificate files that `apply` installs on node-0, keyed by path."""
    made = new_certificates(provision_of(f"TLS_FILES={place}\n{more}"), actual_nodes())
    return {file.path: file.content.reveal() for file in made["node-0"]}


@pytest.mark.parametrize("kind", WELL_FORMED)
def test_well_formed_certificate_files_are_installed_unchanged(kind, workshop, tmp_path):
    files = WELL_FORMED[kind](workshop)
    got = installed_files(write_files(files, tmp_path))
    assert got[CERTIFICATE] == files["all.crt"] + files["all.key"]
    assert got[AUTHORITY] == files["ca.crt"]


@pytest.mark.parametrize("kind", REPAIRED)
def test_irregular_certificate_files_are_normalized_to_an_ordered_chain_and_one_key(
    kind, workshop, tmp_path
):
    got, w = installed_files(write_files(REPAIRED[kind](workshop), tmp_path)), workshop
    chain = w.deep.crt + w.lower.crt + w.upper.crt
    right = (w.leaf.crt + w.leaf.key, chain + w.deep.key, chain + w.root.crt + w.deep.key)
    assert got[CERTIFICATE].replace("Z\ufffdrich\n", "") in right
    assert got[AUTHORITY].replace("Z\ufffdrich\n", "") == w.root.crt


@pytest.mark.parametrize("kind", REFUSED)
def test_unusable_certificate_files_are_rejected_with_the_cause(kind, workshop, tmp_path):
    make, cause = REFUSED[kind]
    with pytest.raises(Usage, match=cause) as refusal:
        installed_files(write_files(make(workshop), tmp_path))
    assert re.match(rf"{tmp_path}/(ca.crt|all.crt|all.key): ", refusal.value.message)
    assert refusal.value.next


def test_init_and_node_rebuild_also_validate_user_certificates(workshop, tmp_path):
    provision = provision_of(f"TLS_FILES={write_files(workshop.files(), tmp_path)}")
    cluster_secrets = generate_cluster_secrets(provision.settings, provision.topology)
    write_files(workshop.files(workshop.deep), tmp_path)
    with pytest.raises(Usage, match="CN=lower"):
        generate_cluster_secrets(provision.settings, provision.topology)
    with pytest.raises(Usage, match="CN=lower"):
        with_new_keys(cluster_secrets, provision.settings, provision.topology, "node-1")


@pytest.mark.parametrize(
    ("names", "told", "taken"),
    [
        ("DNS:pg.example.com", "", True),
        ("DNS:PG.example.com", "pg.example.com", True),
        ("DNS:*.example.com", "pg.example.com", True),
        ("DNS:other,IP:192.0.2.7", "192.0.2.7", True),
        ("DNS:node-0,DNS:node-1,DNS:node-2", "pg.example.com", True),
        # The certificate has no DNS name, so its common name, db, is used.
        ("IP:192.0.2.7", "pg.example.com", True),
        ("DNS:*.com", "pg.example.com", False),
        ("DNS:pg.example.org", "pg.example.com", False),
    ],
)
def test_certificate_must_match_a_name_of_the_node_if_tls_names_is_set(
    names, told, taken, workshop, tmp_path
):
    write_files(workshop.files(workshop.server(extensions=f"subjectAltName={names}")), tmp_path)
    if taken:
        assert installed_files(tmp_path, f"TLS_NAMES={told}")
    else:
        with pytest.raises(Usage, match=rf"{told}.*verify-full would fail"):
            installed_files(tmp_path, f"TLS_NAMES={told}")
