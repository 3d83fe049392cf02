"""Tests that roles can log in at every endpoint, whatever their names and passwords.

Passwords must never be visible to other users or processes.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import pytest

from pgha.waiting import wait_until
from tests.client.client import docker
from tests.completion import completes
from tests.extent import first_line, in_soak
from tests.integration.logins import client_endpoints, endpoints_admitting
from tests.integration.real_cluster import INVOKE, LIMIT_S, ROOT, RealCluster, environment

NODES = ("node-0", "node-1", "node-2")


@pytest.fixture(scope="module")
def precious(shared: RealCluster) -> None:
    """A table that no SQL injection through a name or password may drop."""
    shared.client.psql("CREATE TABLE precious (n int); INSERT INTO precious VALUES (1)")


pytestmark = pytest.mark.usefixtures("precious")


def pool_passwd_files(cluster: RealCluster) -> list[bytes]:
    """Return the contents of each node's pool_passwd."""
    root = cluster.directory / "volumes"
    return [
        (root / born / "etc" / "pgpool2" / "pool_passwd").read_bytes()
        for born in ("master", "standby", "witness")
    ]


@first_line
@completes("user.password")
def test_role_created_by_sql_is_reported_and_user_password_enables_its_login(
    cluster: RealCluster,
) -> None:
    cluster.client.psql("CREATE ROLE made LOGIN PASSWORD 'pass word'")
    (told,) = cluster.status()["problems"]
    assert (told["code"], told["remedy"].split()[:2]) == ("unknown-role", ["inv", "user.password"])
    cluster.inv("user.password", "made", "--password-file", "-", stdin="pass word\n")
    assert cluster.status()["problems"] == []
    assert endpoints_admitting(cluster, "made", "pass word") == client_endpoints(cluster)
    cluster.inv("user.delete", "made")


def test_an_md5_password_is_named_and_setting_it_again_enables_the_login(cluster):
    cluster.client.psql("SET password_encryption = md5; CREATE ROLE old LOGIN PASSWORD 'same'")
    (told,) = cluster.status()["problems"]
    assert "cannot log in" in told["message"]
    cluster.inv("user.password", "old", "--password", "same")
    assert cluster.status()["problems"] == []
    assert endpoints_admitting(cluster, "old", "same") == client_endpoints(cluster)
    cluster.inv("user.delete", "old")


def test_a_new_password_for_an_expired_role_names_the_expiry_and_the_advice_removes_it(cluster):
    cluster.inv("user.create", "late", "--password", "first")
    cluster.client.psql("ALTER ROLE late VALID UNTIL '2020-01-01'")
    refused = cluster.inv("db.create", "late", "--new-password", "--yes", check=3)
    assert "VALID UNTIL" in refused.stderr
    said = cluster.inv("user.password", "late", "--password", "second")
    (advice,) = re.findall(r"inv psql .*", said.stdout + said.stderr)
    path = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    subprocess.run(advice, shell=True, check=True, cwd=ROOT, env=environment(path))
    assert endpoints_admitting(cluster, "late", "second") == client_endpoints(cluster)
    cluster.inv("user.delete", "late")


@first_line
@completes("user.passwords")
def test_user_passwords_enables_many_roles_and_keeps_their_scram_verifiers(
    cluster: RealCluster,
) -> None:
    roles = {f"restored {i}": f"pass {i}" for i in range(12)}
    for name, password in roles.items():
        cluster.client.psql(f"CREATE ROLE \"{name}\" LOGIN PASSWORD '{password}'")
    look = "SELECT md5(string_agg(rolpassword, '' ORDER BY rolname)) FROM pg_authid"
    before = cluster.client.psql(look)
    (told,) = cluster.status()["problems"]
    assert (told["code"], told["remedy"]) == ("unknown-role", "inv user.passwords")
    listed = "".join(f'"{name}" {password}\n' for name, password in roles.items())
    for _ in range(2):
        cluster.inv("user.passwords", "--file", "-", stdin=listed)
        assert cluster.status()["problems"] == []
        assert cluster.client.psql(look) == before
    assert endpoints_admitting(cluster, "restored 11", "pass 11") == client_endpoints(cluster)
    changed = listed.replace("pass 11", "another")
    cluster.inv("user.passwords", "--file", "-", stdin=changed)
    assert endpoints_admitting(cluster, "restored 11", "another") == client_endpoints(cluster)
    refused = cluster.inv("user.passwords", "--file", "-", stdin="nobody x\n", check=None)
    assert "Database roles not found: nobody" in str(refused)
    for name in roles:
        cluster.client.psql(f'DROP ROLE "{name}"')


@first_line
def test_replication_role_is_rejected_at_every_client_endpoint(cluster: RealCluster) -> None:
    """The replication role can read every file of the server."""
    settings = cluster.settings
    password = settings.replication_password.reveal()
    assert endpoints_admitting(cluster, settings.replication_user, password) == []
    place = "host=/var/run/postgresql port=5432 dbname=postgres"
    login = (
        f"PGPASSWORD={password} psql -XAt -U {settings.replication_user} '{place}' -c 'SELECT 1'"
    )
    said = docker("exec", cluster.container("node-0"), "sh", "-c", f"{login} 2>&1", check=False)
    assert "client authentication failed" in said, said


@first_line
def test_node_that_was_down_learns_of_roles_created_meanwhile(cluster: RealCluster) -> None:
    cluster.kill("node-2")
    cluster.inv("user.create", "app", "--password-file", "-", stdin="pass word\n")
    assert len(set(pool_passwd_files(cluster))) == 2
    docker("start", cluster.container("node-2"))
    wait_until(
        lambda: len(set(pool_passwd_files(cluster))) == 1,
        timeout_s=LIMIT_S,
        what="all know the same roles",
    )
    cluster.inv("user.delete", "app")


NAMES = (
    pytest.param("Жан-Поль 漢字 é", marks=first_line),
    """'; DROP TABLE precious; --"$(touch /tmp/pwned)\\""".rjust(63, "n"),
    *in_soak(
        "o'brien",
        'quo"te',
        "back\\slash",
        "';touch /tmp/pwned;'",
        "ann",
        "Ann",
        "two words",
        " outer spaces ",
        '"quoted"',
        "a:b#c%d",
        "#comment",
        "name=value",
        "x; DROP TABLE precious; --",
        '"; DROP TABLE precious; --',
        "`touch /tmp/pwned`",
        "ä" * 31,
    ),
)


@pytest.mark.parametrize("name", NAMES)
def test_new_role_logs_in_at_every_endpoint_and_at_none_once_deleted(
    cluster: RealCluster, name: str
) -> None:
    before = pool_passwd_files(cluster)
    cluster.inv("user.create", name, "--password-file", "-", stdin="pass word\n")
    assert endpoints_admitting(cluster, name, "pass word") == client_endpoints(cluster)
    assert endpoints_admitting(cluster, name, "password") == []
    cluster.inv("user.delete", name)
    assert endpoints_admitting(cluster, name, "pass word") == []
    assert pool_passwd_files(cluster) == before
    assert cluster.client.psql("SELECT n FROM precious") == "1"
    for node in NODES:
        docker("exec", cluster.container(node), "test", "!", "-e", "/tmp/pwned")
    assert not Path("/tmp/pwned").exists()


PASSWORDS = (
    """'; DROP TABLE precious; --"$(touch /tmp/pwned)`id`\\""",
    "md5" + "0" * 32,
    *in_soak(
        "p" * 79,
        "-leading-dash",
        "p",
        "ä" * 39,
        " outer spaces ",
        ":colon:#hash%percent",
        "a soft\u00adhyphen and a ligature \ufb01",
    ),
)


def test_password_change_takes_effect_at_every_endpoint_immediately(
    cluster: RealCluster, tmp_path: Path
) -> None:
    cluster.inv("user.create", "bea", "--password", "the first")
    assert endpoints_admitting(cluster, "bea", "the first") == client_endpoints(cluster)
    file = tmp_path / "password"
    for old, new in pairwise(("the first", *PASSWORDS)):
        file.write_text(f"{new}\n")
        cluster.inv("user.password", "bea", "--password-file", str(file))
        assert endpoints_admitting(cluster, "bea", new) == client_endpoints(cluster)
        assert endpoints_admitting(cluster, "bea", old) == []
    assert cluster.client.psql("SELECT n FROM precious") == "1"


def test_deleting_a_role_that_owns_objects_is_refused_and_lists_them(cluster: RealCluster) -> None:
    cluster.inv("user.create", "dan", "--password-file", "-", stdin="from\u00e4 stdin\r\n")
    cluster.client.psql("""CREATE TABLE "his things" (n int); ALTER TABLE "his things" OWNER TO dan;
    CREATE DATABASE other OWNER dan; GRANT SELECT ON precious TO dan""")
    before = cluster.fingerprint()
    refusal = cluster.inv("user.delete", "dan", check=3).stderr
    for name in ("his things", "database other", "precious"):
        assert name in refusal
    assert cluster.fingerprint() == before
    assert endpoints_admitting(cluster, "dan", "from\u00e4 stdin") == client_endpoints(cluster)
    cluster.client.psql('DROP TABLE "his things"; REVOKE ALL ON precious FROM dan')
    cluster.client.psql("DROP DATABASE other")
    cluster.inv("user.delete", "dan")


class SecretScanner:
    """Scans the arguments and environment of all processes, in containers too, for a secret."""

    def __init__(self, secret: str) -> None:
        self._secret = secret.encode()
        self._ends = threading.Event()
        self.found: set[str] = set()
        self.looks = 0

    @contextmanager
    def watching(self) -> Iterator[None]:
        self._ends.clear()
        thread = threading.Thread(target=self._watch)
        thread.start()
        try:
            yield
        finally:
            self._ends.set()
            thread.join()

    def _watch(self) -> None:
        while not self._ends.wait(0.002):
            self.looks += 1
            for pid in filter(str.isdigit, os.listdir("/proc")):
                for file in ("cmdline", "environ"):
                    try:
                        text = Path("/proc", pid, file).read_bytes()
                    except OSError:  # The process has exited meanwhile.
                        continue
                    if self._secret in text:
                        self.found.add(f"{file}: {text[:40]!r}")


def test_password_from_a_file_appears_in_no_process_log_or_volume(
    cluster: RealCluster, tmp_path: Path
) -> None:
    secret, file = f"secret-{uuid.uuid4().hex}", tmp_path / "password"
    watch, said = SecretScanner(secret), list[str]()
    for verb, form in (("user.create", ("--json",)), ("user.password", ())):
        file.write_text(f"{secret} of {verb}")
        words = (verb, "fay", "--password-file", str(file))
        with watch.watching():
            for flags in (("--show-commands",), form):
                said.append(run_with_debug(cluster, *words, *flags))
        assert endpoints_admitting(cluster, "fay", file.read_text()) == client_endpoints(cluster)
    assert watch.looks > 10
    assert watch.found == set()
    for text in (*said, *container_traces(cluster)):
        assert secret not in text
    assert files_with(cluster, secret) == []


def test_password_given_as_an_argument_is_visible_only_in_the_pgha_process(
    cluster: RealCluster,
) -> None:
    secret = f"secret-{uuid.uuid4().hex}"
    watch = SecretScanner(secret)
    with watch.watching():
        said = run_with_debug(cluster, "user.create", "gil", secret)
    assert watch.found, "the watch is blind"
    assert all("invoke" in found or "python" in found for found in watch.found)
    assert all(found.startswith("cmdline") for found in watch.found)
    for text in (said, *container_traces(cluster)):
        assert secret not in text


def test_cluster_passwords_appear_in_no_process_log_or_readable_file(tmp_path: Path) -> None:
    """From `init` on, they appear in no argument, variable or log, and only in private files."""
    secrets = {
        name: f"secret-{uuid.uuid4().hex}"
        for name in ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
    }
    cluster = RealCluster("own", tmp_path, **secrets)
    watch = SecretScanner("secret-")
    try:
        with watch.watching():
            said = run_with_debug(cluster, "init") + run_with_debug(cluster, "failover")
        assert watch.found == set()
        for secret in secrets.values():
            for text in (said, *container_traces(cluster)):
                assert secret not in text
            for path in files_with(cluster, secret):
                assert path.stat().st_mode & 0o077 == 0, path
    finally:
        cluster.tear_down()


def run_with_debug(cluster: RealCluster, *words: str) -> str:
    """Run a pgha command with DEBUG=1, and return its output."""
    done = subprocess.run(
        (*INVOKE, *words, "-e", str(cluster.env)),
        cwd=ROOT,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        env=environment({"DEBUG": "1"}),
    )
    return done.stdout + done.stderr


def container_traces(cluster: RealCluster) -> list[str]:
    """Return each container's `docker inspect` output, log and journal."""
    found = []
    for node in NODES:
        name = cluster.container(node)
        done = subprocess.run(("docker", "logs", name), capture_output=True, text=True, check=True)
        journal = docker("exec", name, "cat", "/etc/pgpool2/pgha/journal.jsonl")
        assert all(json.loads(line) for line in journal.splitlines())
        found += [docker("inspect", name), done.stdout + done.stderr, journal]
    return found


def files_with(cluster: RealCluster, secret: str) -> list[Path]:
    """Return the files in the volumes that contain the secret, including data and WAL files."""
    root = str(cluster.directory / "volumes")
    words = ("grep", "-rlaF", "--", secret, root)
    done = subprocess.run(words, capture_output=True, text=True)
    return [Path(line) for line in done.stdout.splitlines()]
