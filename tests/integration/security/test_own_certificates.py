"""The operator's own certificates with the image's PostgreSQL, Pgpool-II, PgBouncer and libpq."""

from __future__ import annotations

from pathlib import Path

from pgha.provision.certificate_updates import FILES, new_certificates
from tests.certificate_kinds import REFUSED, REPAIRED, WELL_FORMED, CertificateFactory, write_files
from tests.client.engine import docker
from tests.integration.image import IMAGE, PREFIX
from tests.integration.real_cluster import LIMIT_S, ONE_NODE, RealCluster
from tests.integration.security.encryption import SESSION_USES_TLS, trust
from tests.unit.builders import provision_of
from tests.unit.operations.apply.test_changes import actual_nodes

AUTHORITY, _, CERTIFICATE = FILES
SERVERS = ("PostgreSQL", "Pgpool-II", "PgBouncer")


def test_every_accepted_certificate_kind_works_in_postgresql_pgpool_and_pgbouncer(
    tmp_path: Path,
) -> None:
    workshop, kinds = CertificateFactory(tmp_path), {**WELL_FORMED, **REPAIRED}
    given = tmp_path / "given"
    given.mkdir()
    for kind, make in kinds.items():
        provision = provision_of(f"TLS_FILES={write_files(make(workshop), tmp_path / 'brought')}")
        got = {
            f.path: f.content.reveal()
            for f in new_certificates(provision, actual_nodes())["node-0"]
        }
        write_files({"server.pem": got[CERTIFICATE], "ca.crt": got[AUTHORITY]}, given / kind)
    for path in (given, *given.rglob("*")):
        path.chmod(0o755)
    name, script = f"{PREFIX}-three-servers", Path(__file__).with_name("three_servers.sh")
    try:
        said = docker(
            *("run", "-i", "--name", name, "--network", "none", "--user", "postgres"),
            *("--volume", f"{given}:/given:ro", "--entrypoint", "bash", IMAGE, "-s", "/given"),
            stdin=script.read_text(),
            timeout_s=LIMIT_S,
        )
    finally:
        docker("rm", "-fv", name, check=False)
    assert set(said.splitlines()) == {f"{kind}|{server}|t" for kind in kinds for server in SERVERS}


def test_a_cluster_accepts_untidy_tls_files_and_refuses_to_install_a_weak_key(
    tmp_path: Path,
) -> None:
    w = CertificateFactory(tmp_path)
    names = "subjectAltName=DNS:db,DNS:node-0,DNS:db-pooler"
    own = w.server(w.lower, names)
    files = w.files(own, chain=(w.upper, w.lower, own))
    place = write_files(
        {name: f"\ufeff{text.strip()}" for name, text in files.items()}, tmp_path / "tls"
    )
    cluster = RealCluster(
        "own", tmp_path, TLS="required", TLS_FILES=str(place), POOLER_PORT="6432", **ONE_NODE
    )
    try:
        cluster.inv("init")
        cluster.client.start()
        client, settings = cluster.client, cluster.settings
        trust(cluster, w.root.crt)
        ways = (
            f"host=node-0 port={settings.pgport}",
            f"host=db port={settings.pgpool_port}",
            f"host={client.topology.pooler_alias} port={settings.pooler_port}",
        )
        for way in ways:
            client.where = f"{way} sslmode=verify-full sslrootcert=/tmp/ca.crt"
            assert client.psql(SESSION_USES_TLS) == "t"
        assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []

        before = cluster.fingerprint()
        make, cause = REFUSED["RSA-1024"]
        write_files(make(w), place)
        assert cause in cluster.inv("apply", check=2).stderr
        assert cause in cluster.inv("init", "--force", "--yes", check=2).stderr
        assert cluster.fingerprint() == before
    finally:
        cluster.tear_down()
