"""`rotate` on three nodes with required TLS, poolers, the host's proxy, backups and alerts.

The tests share a cluster and run in order.
"""

import contextlib
import re
import signal
import subprocess

import pytest
from dotenv import dotenv_values

from pgha import Cluster
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.completion import completes
from tests.extent import first_line
from tests.integration.real_cluster import RealCluster
from tests.integration.receiver import URL, Receiver
from tests.integration.security.leaked_secrets import Loot, guide_commands, reload_env_file

PASSWORDS = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
TRIED = {
    *(*PASSWORDS, "agent.key", "the poolers' key", "pgpoolkey"),
    *("the operators' SSH keys", "the nodes' SSH keys", "the SSH host keys"),
}


class Shop(RealCluster):
    def rotate(self, *words):
        found = self.inv("rotate", "--yes", "--json", *words).json
        reload_env_file(self)
        return found

    def codes(self):
        return {each["code"] for each in self.status()["problems"]}

    def left(self):
        found = self.inv("doctor", "--json", check=None).json["findings"]
        return [f["message"] for f in found if f["check"] == "rotation" and f["level"] != "fine"]

    def verifies(self, url, roots):
        """Tell for each address whether a client with these roots can log in."""
        docker("exec", "-i", self.client.name, "tee", "/tmp/roots.crt", stdin=roots)
        login = re.match(r"\w+://[^@]+@", url)[0]
        ports = (self.settings.pgpool_port, self.settings.pgport, self.settings.pooler_port)
        hosts = ("node-2", "node-1", self.client.topology.pooler_alias)
        options = "/shop?sslmode=verify-full&sslrootcert=/tmp/roots.crt"
        psql = ("exec", self.client.name, "psql", "-XAtc", "SELECT 1")
        urls = (f"{login}{host}:{port}{options}" for host, port in zip(hosts, ports, strict=True))
        return [docker(*psql, each, check=False).strip() == "1" for each in urls]

    @contextlib.contextmanager
    def session(self, *words):
        """Run a program that echoes its input; yield a function that tells if it still does."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        with subprocess.Popen(docker.words("exec", "-i", *words), **pipes) as program:

            def is_open():
                with contextlib.suppress(BrokenPipeError):
                    program.stdin.write(b"SELECT 1;\n")
                return bool(program.stdout.readline())

            assert is_open()
            yield is_open


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    directory = tmp_path_factory.mktemp("rotate")
    settings = {"LOCAL_PROXY": "on", "TLS": "required", "POOLER_PORT": "6432", "NOTIFY_URL": URL}
    settings |= {"BACKUP_REPO": f"{directory}/backups", "BACKUP_KEY": "the-first-backup-key"}
    made = Shop("rotate", directory, **settings, ELECTION_TIMEOUT="4")
    with contextlib.ExitStack() as stack:
        stack.callback(made.tear_down)
        made.inv("init")
        stack.callback(Receiver(made).remove)
        made.url = re.search(r"DATABASE_URL='?([^\s']+)", made.inv("db.create", "shop").stdout)[1]
        made.client.start()
        made.ca_file = made.env.with_suffix(".ca.crt")
        yield made


@first_line
@completes("rotate --ca --finish user.rotate --finish")
def test_after_the_guide_no_copied_secret_works_or_is_left(shop):
    own, apply, new_urls, new_ca, drop_urls, drop_ca = guide_commands()
    shop.inv("certificates")
    old_root, primary = shop.ca_file.read_text(), shop.status()["primary"]
    loot = Loot(shop, {"node-0": [f"{shop.directory}/volumes", f"{shop.name}-proxy"]}).search()
    assert {"agent.key", "pgpoolkey", "ca.key", "identity.pem", "pgpass"} < loot.files_named()
    assert len(set(loot.accepted("postgres"))) == 5

    ssh = ("ssh", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "127.0.0.1")
    superuser = (shop.client.name, "psql", "-XAt", "-vON_ERROR_STOP=1", "-Upostgres", "-dpostgres")
    with contextlib.ExitStack() as stack:
        sessions = [
            stack.enter_context(shop.session(*words))
            for words in (
                ("-uroot", shop.container("node-1"), *ssh, "cat"),
                (*superuser, "-hnode-1", f"-p{shop.settings.pgport}"),
                (*superuser, f"-h{shop.client.topology.pooler_alias}", "-p6432"),
            )
        ]
        refusal = " ".join(shop.inv(*own, check=3).stderr.split())
        assert "These clients use the password of postgres" in refusal
        found = shop.rotate(*own[1:])
        assert [is_open() for is_open in sessions] == [False] * 3
    assert shop.wait_for_verdict("healthy")["primary"] == primary
    assert {e["secret"] for e in found["old_secrets"] if e["result"] == "rejected"} == TRIED
    listed = {each["secret"] for each in found["remaining"]}
    assert listed >= {"SSH", "BACKUP_KEY", "NOTIFY_URL", "roles", "ca.key", "backups"}

    shop.change(BACKUP_REPO=f"{shop.directory}/backups-2", BACKUP_KEY="the-second-backup-key")
    assert "BACKUP_KEY has not changed" in shop.left()[0]
    shop.inv(*apply, "--yes")
    url = shop.inv(*new_urls, "--json").json["urls"]["shop"]
    shop.inv(*new_ca)
    both = shop.ca_file.read_text()
    assert shop.verifies(shop.url, old_root) == shop.verifies(url, both) == [True] * 3
    assert "ca-changing" in shop.codes()
    shop.inv(*drop_urls)
    assert "can connect only if" in " ".join(shop.inv(*drop_ca, check=3).stderr.split())
    shop.inv(*drop_ca, "--yes")
    assert shop.verifies(url, both) == shop.verifies(url, shop.ca_file.read_text()) == [True] * 3
    assert shop.verifies(url, old_root) == shop.verifies(shop.url, both) == [False] * 3
    shop.url = url

    assert not list(loot.accepted("postgres", "shop"))
    assert loot.still_there() == {"NOTIFY_URL", "SUDO_PASSWORD"} <= listed
    assert [each.split()[0] for each in shop.left()] == ["NOTIFY_URL"]
    shop.wait_for_verdict("healthy")
    assert not shop.codes() & {"rotation-unfinished", "ca-changing", "unapplied", "other-password"}
    assert "Replaced the cluster's own passwords and keys" in shop.inv("history").stdout


def test_an_env_file_from_before_cannot_bring_the_old_passwords_back(shop):
    shop.inv("backup")
    before = dotenv_values(shop.env)
    with Cluster.load(str(shop.env), environ={}) as opened:
        opened.rotate()
        assert opened.settings.postgres_password.reveal() != before["POSTGRES_PASSWORD"]
    current = dotenv_values(shop.env)
    shop.change(**before)
    for command in ("apply", "passwords", "rotate", "restore --to latest --in-place"):
        assert "Your env file is outdated" in shop.inv(*command.split(), "--yes", check=3).stderr
    shop.change(**current)
    reload_env_file(shop)


def test_passwords_reports_and_records_only_real_changes(shop):
    done = shop.inv("passwords", "--json").json
    assert (done["steps"], done["title"][:23]) == ([], "No password was changed")
    shop.change(PCP_PASSWORD="another-pcp-password")
    done = shop.inv("passwords", "--json").json
    assert done["title"] == "Change PCP_PASSWORD"
    assert not [each for each in done["steps"] if "Change the password of" in each["title"]]
    assert shop.inv("history").stdout.count("Change PCP_PASSWORD") == 1


def test_a_password_manager_must_have_new_values_first(shop):
    vault, before = shop.directory / "vault", dotenv_values(shop.env)
    vault.write_text(f"POSTGRES_PASSWORD={before['POSTGRES_PASSWORD']}\n")
    text = re.sub(
        "(?m)^POSTGRES_PASSWORD=.*", f"SECRETS_COMMAND='cat {vault}'", shop.env.read_text()
    )
    shop.env.write_text(text)
    assert "cannot replace POSTGRES_PASSWORD" in shop.inv("rotate", check=3).stderr
    vault.write_text("POSTGRES_PASSWORD=from-the-password-manager\n")
    shop.interrupt_with_signal("rotate", at="sshd-session", by=signal.SIGKILL)
    shop.inv("rotate")
    now = {name: value for name, value in dotenv_values(shop.env).items() if name in PASSWORDS}
    assert sorted(now) == ["PCP_PASSWORD", "REPLICATION_PASSWORD"]
    shop.change(**now, POSTGRES_PASSWORD="from-the-password-manager")
    reload_env_file(shop)
    assert shop.client.psql("SELECT 1") == "1"


@pytest.mark.parametrize("at", ["HUP sshd", "write_lines", "role=", "try_old_secrets"])
def test_it_is_interrupted_the_primary_is_lost_and_it_is_finished(shop, at):
    shop.reset_to_healthy()
    shop.client.psql("GRANT CREATE ON SCHEMA public TO shop")
    with shop.client.writing(uri=shop.url.partition("/shop")[0] + "/postgres") as writer:
        shop.interrupt_with_signal("rotate", "--yes", at=at, by=signal.SIGKILL)
        shop.kill(lost := shop.status()["primary"])
        wait_until(
            lambda: shop.status()["primary"] not in (None, lost),
            timeout_s=60,
            what="another node leads",
        )
        assert "needs every node" in shop.inv("rotate", check=3).stderr
        docker("start", shop.container(lost))
        assert "rotation-unfinished" in shop.codes()
        shop.rotate()
    assert not shop.client.lost(writer.written)
    shop.wait_for_verdict("healthy")
    assert "rotation-unfinished" not in shop.codes()


def test_afterwards_a_node_is_rebuilt_and_an_earlier_backup_is_restored(shop):
    shop.reset_to_healthy()
    shop.client.psql("CREATE TABLE before_rotation AS SELECT 1 AS n")
    label = re.search(r"\d{8}-\d{6}F", shop.inv("backup", "--full").stderr)[0]
    old = dotenv_values(shop.env)["POSTGRES_PASSWORD"]
    shop.inv("user.password", "shop", "a later password")
    shop.rotate()
    shop.inv("user.password", "shop", "a later password")
    assert [each for each in shop.left() if each.endswith(": shop.")]
    shop.inv("rotate", "--ca")

    docker("rm", "-f", shop.container("node-1"))
    subprocess.run(("rm", "-r", shop.directory / "volumes/standby/postgresql/data"), check=True)
    shop.inv("recovery", "--node", "node-1", "--force", "--yes")
    shop.inv("rotate", "--ca", "--finish", "--yes")
    url = "postgresql://shop:a%20later%20password@"
    assert shop.verifies(url, shop.ca_file.read_text()) == [True] * 3
    assert "No change of the CA" in shop.inv("rotate", "--ca", "--finish").stderr

    done = shop.inv("restore", "--to", f"backup:{label}", "--in-place", "--yes")
    assert "have the password of that time again" in " ".join(done.stderr.split())
    assert [each for each in shop.left() if each.endswith(": shop.")]
    assert shop.client.psql("TABLE before_rotation") == "1"
    with pytest.raises(AssertionError, match="password authentication failed"):
        shop.client.psql("SELECT 1", password=old)
    left = {each["secret"]: each["remedy"] for each in shop.rotate()["remaining"]}
    shop.typed(f"{left['aside']} --yes")
    assert not [each for each in shop.left() if "aside" in each]


@pytest.mark.parametrize("after_break_in", [False, True])
def test_a_lost_cluster_gets_its_latest_ca_back_unless_it_was_broken_into(shop, after_break_in):
    shop.inv("backup")
    latest = shop.inv("certificates", "--authority").stdout
    shop.client.remove()
    shop.inv("destroy", "--data", "--yes", check=None)
    words = ("--from", f"backup:{shop.name}") * after_break_in
    shop.inv("setup", "--to", "latest", *words, "--yes")
    assert (shop.inv("certificates", "--authority").stdout == latest) != after_break_in
