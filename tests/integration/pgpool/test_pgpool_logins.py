"""Tests which roles can log in through Pgpool-II, and with which authentication method."""

from __future__ import annotations

import json
from contextlib import contextmanager
from pathlib import Path

from pgha.commands.pgpool import PID_FILE
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import first_line

# A script that prints `in` for each successful login, or libpq's error.
LOGIN_SCRIPT = """
import json, sys, psycopg
for words in json.loads(sys.argv[2]):
    try:
        psycopg.connect(sys.argv[1], **{"connect_timeout": 20, **words}).close()
        print("in")
    except psycopg.OperationalError as error:
        print(" ".join(str(error).split()))
"""
# A script that prints the server's first replies to a startup message: each message type, and its
# request code unless it is an error.
STARTUP_REPLY_SCRIPT = """
import socket, ssl, struct, sys
host, port, tls, minor, *pairs = sys.argv[1:]
session = socket.create_connection((host, int(port)), 20)
if tls:
    session.sendall(struct.pack("!II", 8, 80877103))
    assert session.recv(1) == b"S"
    session = ssl._create_unverified_context().wrap_socket(session)
body = "".join(word + "\\0" for word in pairs).encode() + b"\\0"
session.sendall(struct.pack("!IHH", 8 + len(body), 3, int(minor)) + body)
stream, kind = session.makefile("rb"), b"v"
while kind == b"v":
    kind, size = struct.unpack("!cI", stream.read(5))
    body = stream.read(size - 4)
    print(kind.decode(), "" if kind == b"E" else struct.unpack_from("!I", body)[0], body[8:] if kind == b"v" else "")
"""  # noqa: E501
CLEAR_TEXT, SCRAM, REFUSED = "R 3", "R 10", "E"


def try_logins(cluster, *each):
    words = ("exec", "-i", cluster.client.name, "python3", "-", cluster.client.conninfo())
    return docker(*words, json.dumps(each), stdin=LOGIN_SCRIPT).splitlines()


def startup_replies(cluster, user, *more, tls, host="node-1", port=5432, minor=0):
    asked = (host, str(port), "tls" * tls, str(minor), "user", user, "database", "postgres", *more)
    said = docker(
        "exec", "-i", cluster.client.name, "python3", "-", *asked, stdin=STARTUP_REPLY_SCRIPT
    )
    return " ".join(said.split())


def run_sql_directly(cluster, statement):
    cluster.client.psql(statement, door=False)


@first_line
def test_role_created_by_sql_can_log_in_immediately_after_each_password_change(cluster):
    run_sql_directly(cluster, "CREATE ROLE migrated LOGIN")
    try:
        before = "never"
        # Passwords that are too long for pool_passwd, that SASLprep changes, and that SASLprep
        # rejects so that they are used unchanged.
        for password in ("first", "x" * 300, "pa\u0308ss \u2168\u00a0", "\u00e4\u0007"):
            run_sql_directly(cluster, f"ALTER ROLE migrated PASSWORD '{password}'")
            now, old = try_logins(
                cluster, *({"user": "migrated", "password": p} for p in (password, before))
            )
            assert now == "in"
            assert 'password authentication failed for user "migrated"' in old
            before = password
        run_sql_directly(cluster, "ALTER ROLE migrated NOLOGIN")
        (said,) = try_logins(cluster, {"user": "migrated", "password": before})
        assert "is not permitted to log in" in said
    finally:
        run_sql_directly(cluster, "DROP ROLE migrated")


@first_line
def test_role_from_user_create_logs_in_by_scram_until_sql_changes_its_password(cluster):
    cluster.inv("user.create", "shop", "--password-file", "-", stdin="known\n")
    try:
        known, changed = ({"user": "shop", "password": p} for p in ("known", "changed"))
        strict = {**known, "require_auth": "scram-sha-256"}
        *good, wrong = try_logins(
            cluster, strict, strict, {**strict, "sslmode": "disable"}, changed
        )
        assert good == ["in"] * 3
        assert 'password authentication failed for user "shop"' in wrong
        run_sql_directly(cluster, "ALTER ROLE shop PASSWORD 'changed'")
        first, again, old, plain = try_logins(
            cluster, changed, changed, known, {**known, "sslmode": "disable"}
        )
        assert (first, again) == ("in", "in")
        assert "password authentication failed" in old
        assert plain != "in"
        # Set the same password again, with a different salt.
        run_sql_directly(cluster, "ALTER ROLE shop PASSWORD 'known'")
        assert try_logins(cluster, strict) == ["in"]
    finally:
        cluster.inv("user.delete", "shop")


@first_line
def test_rejected_login_shows_the_error_from_postgresql(cluster):
    each = ({"dbname": "nowhere", "sslmode": mode} for mode in ("require", "disable"))
    assert ['database "nowhere" does not exist' in s for s in try_logins(cluster, *each)] == [
        True
    ] * 2


def test_wrong_password_starts_no_postgresql_session(cluster):
    cluster.inv("user.create", "audited", "--password-file", "-", stdin="right\n")
    run_sql_directly(
        cluster,
        """CREATE TABLE audit (who text);
        CREATE FUNCTION audit() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
          IF session_user = 'audited' THEN INSERT INTO audit VALUES (session_user); END IF;
        END $$;
        CREATE EVENT TRIGGER audit ON login EXECUTE FUNCTION audit()""",
    )
    try:
        said = try_logins(
            cluster, *({"user": "audited", "password": p} for p in ("wrong", "right"))
        )
        assert [each == "in" for each in said] == [False, True]
        assert cluster.client.psql("SELECT count(*) FROM audit") == "1"
    finally:
        run_sql_directly(cluster, "DROP EVENT TRIGGER audit; DROP FUNCTION audit; DROP TABLE audit")
        cluster.inv("user.delete", "audited")


@first_line
def test_pgpool_never_requests_a_cleartext_password_without_tls(cluster):
    # Imitate the lobby, which forwards a client to the Unix socket like this, whatever it has sent.
    ends = ("TCP-LISTEN:5555,fork,reuseaddr", "UNIX-CONNECT:/var/run/postgresql/.s.PGSQL.5432")
    node = cluster.container("node-1")
    start = 'socat "$@" & until (: > /dev/tcp/127.0.0.1/5555); do :; done; echo $!'
    pid = docker(
        *("exec", "-u", "postgres", node, "bash", "-c"),
        *(start.replace('"$@"', '"$@" > /dev/null 2>&1'), "-", *ends),
    )
    try:
        for port in (5432, 5555):
            assert startup_replies(cluster, "stranger", tls=True, port=port) == CLEAR_TEXT
            assert startup_replies(cluster, "stranger", tls=False, port=port) == REFUSED
            for tls in (True, False):
                assert startup_replies(cluster, "postgres", tls=tls, port=port) == SCRAM
                replication = cluster.settings.replication_user
                assert startup_replies(cluster, replication, tls=tls, port=port) == REFUSED
    finally:
        docker("exec", "-u", "postgres", node, "kill", pid.strip())


def test_client_requesting_a_newer_protocol_is_offered_version_3_0(cluster):
    offered = startup_replies(cluster, "postgres", "_pq_.new", "on", tls=True, minor=2)
    assert offered == f"v {3 << 16} b'_pq_.new\\x00' {SCRAM}"
    assert startup_replies(cluster, "postgres", "a name without a value", tls=True) == REFUSED


# A script that stalls one login at each stage, in parallel. It prints the stages whose connection
# the server closed, then whether an earlier session still works.
STALL_SCRIPT = """
import psycopg, socket, ssl, struct, sys, time
from concurrent.futures import ThreadPoolExecutor
TLS, GSS = (struct.pack("!IHH", 8, 1234, code) for code in (5679, 5680))
def stall(stage):
    line, end = socket.create_connection(("node-1", 5432), 30), time.monotonic() + 30
    if "tls" in stage:
        line.sendall(TLS)
        assert line.recv(1) == b"S"
        if stage != "tls":
            line = ssl._create_unverified_context().wrap_socket(line)
    if ":" in stage:
        hello = b"user\\0%b\\0\\0" % stage.split(":")[1].encode()
        line.sendall(struct.pack("!IHH", len(hello) + 8, 3, 0) + hello)
        assert line.recv(999)[:1] == b"R"
    try:
        while time.monotonic() < end:
            if stage == "gss":
                time.sleep(1)
                line.sendall(GSS)
            if not line.recv(999):
                return stage
    except ConnectionError:
        return stage
session = psycopg.connect(sys.argv[1], connect_timeout=20, tcp_user_timeout=0)
print(*ThreadPoolExecutor(9).map(stall, sys.argv[2:]), *session.execute("SELECT 'alive'").fetchone())
"""  # noqa: E501


@contextmanager
def short_login_timeout(cluster, node):
    """Run a node's Pgpool-II with a limit of 6 s for a login, instead of a minute.

    Pgpool-II reads that setting only when it starts. The agent restarts it once it is killed.
    """
    file = Path(cluster.client.topology.node(node).volumes.etc_pgpool, "pgpool.conf")
    before = file.read_text()
    psql = ("exec", cluster.client.name, "psql", "-XAt", cluster.client.conninfo(), "-c")

    def restart(text, *shown):
        file.write_text(text)
        kill = f'kill -KILL "$(tr -d "\\0" < {PID_FILE})"'
        docker("exec", "-u", "postgres", cluster.container(node), "bash", "-c", kill)
        wait_until(
            lambda: docker(*psql, "PGPOOL SHOW authentication_timeout", check=False)[:-1] in shown,
            timeout_s=30,
            what=f"the timeout is {shown}",
        )

    try:
        restart(f"{before}\nauthentication_timeout = 6\n", "6", "6s")
        yield
    finally:
        restart(before, "60", "1min")


def test_login_that_stalls_at_any_stage_times_out_and_frees_its_pgpool_slot(cluster):
    def slots():
        return cluster.client.psql("SHOW pool_processes").count("Wait for connection")

    stages = ("silent", "gss", "tls", "plain:postgres", "tls:postgres", "tls:stranger")
    cluster.client.where = "host=node-1"
    try:
        assert cluster.client.psql("PGPOOL SHOW authentication_timeout") in ("60", "1min")
        before = slots()
        words = ("exec", "-i", cluster.client.name, "python3", "-", cluster.client.conninfo())
        with short_login_timeout(cluster, "node-1"):
            assert docker(*words, *stages, stdin=STALL_SCRIPT).split() == [*stages, "alive"]
            wait_until(lambda: slots() >= before > 0, timeout_s=30, what="all slots are free")
    finally:
        cluster.client.where = ""
