"""The files that `init` writes on a node, and who can read them."""

from __future__ import annotations

from pathlib import Path

from pgha.protocol import paths
from pgha.provision.files import node_files, node_sizing, prepare_call
from pgha.provision.keys import generate_cluster_secrets
from tests.unit.builders import provision, two_and_a_witness

# The world-readable files, none of which contains a secret.
PUBLIC = {
    "/etc/ssh/pgha/sshd_config",
    "/etc/ssh/pgha/ssh_host_ed25519_key.pub",
    "/var/lib/postgresql/.ssh/known_hosts",
}


def test_every_non_public_node_file_is_readable_only_by_its_owner():
    topology = two_and_a_witness()
    site = provision(topology)
    cluster_secrets = generate_cluster_secrets(site.settings, topology)
    memory = dict.fromkeys(topology.hosts, 8 << 30)
    for node in topology.nodes:
        written = node_files(site, cluster_secrets, node, node_sizing(site, node, memory))
        assert {file.path for file in written if file.mode != "0600"} == PUBLIC
        assert {file.owner for file in written} == {"postgres", "root"}


def test_a_call_that_writes_applied_copies_gives_their_directory_to_postgres():
    """The image of 0.1.0 would give it to root, and `apply` could then not read the copies."""
    topology = two_and_a_witness()
    site, node = provision(topology), topology.nodes[0]
    size = node_sizing(site, node, dict.fromkeys(topology.hosts, 8 << 30))
    written = node_files(site, generate_cluster_secrets(site.settings, topology), node, size)
    hba = [file for file in written if Path(file.path) == paths.HBA]
    assert prepare_call((), hba, None).directories == [
        {"path": str(paths.APPLIED), "owner": "postgres", "mode": "0700"}
    ]
    others = [file for file in written if file.path in PUBLIC]
    assert not prepare_call((), others, None).directories
