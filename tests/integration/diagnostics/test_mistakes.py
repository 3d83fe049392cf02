"""Mistakes for which `status` has no rule: it quotes the process, and its advice leads out.

The tests share a cluster, which each of them leaves healthy. PGHA_TEST_SEED changes their order.
"""

import os
import random
import re
from dataclasses import dataclass

import pytest

from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.follower import NeedsAPerson
from tests.integration.shapes import AUTOMATIC

DATA, CONFIG = paths.DATA, paths.CONFIG
ARCHIVE = '$(sed -n \'s/.*"archive": "\\(.*\\)".*/\\1/p\' ' + f"{paths.NODE})"
RELOAD = f"kill -HUP $(head -1 {paths.POSTMASTER_PID})"
STOP = f"kill -INT $(head -1 {paths.POSTMASTER_PID})"  # The agent starts it again.
RECONNECT = "pkill -f '^postgres: .*walreceiver'"
CUT_STANDBY = "sleep 1; pkill -f '^postgres: .*walsender [^ ]* [0-9.]*[.]12[(]'"


@dataclass(frozen=True)
class Mistake:
    """script: makes the mistake. words: what the process logs. undo: what a person would do."""

    node: str
    script: str
    words: str
    undo: str = ""


MISTAKES = {
    "a rule on the primary rejects the standby": Mistake(
        "node-0",
        f"sed -i '1i host replication all 0.0.0.0/0 reject' {paths.HBA}; {RELOAD}; {CUT_STANDBY}",
        "pg_hba.conf rejects replication connection",
    ),
    "the primary's TLS is turned off": Mistake(
        "node-0",
        f"echo 'ssl = off' >> {DATA}/postgresql.auto.conf; {RELOAD}; {CUT_STANDBY}",
        "server does not support SSL",
    ),
    "a setting has a word for a size": Mistake(
        "node-1",
        f"echo 'shared_buffers = plenty' >> {paths.SETTINGS_CONF}; {STOP}",
        'invalid value for parameter "shared_buffers"',
    ),
    "a locale that the image lacks": Mistake(
        "node-1",
        f"echo \"lc_time = 'tlh_KL'\" >> {DATA}/postgresql.auto.conf; {STOP}",
        'invalid value for parameter "lc_time"',
    ),
    "an included file does not exist": Mistake(
        "node-1",
        f"echo \"include 'tuning.conf'\" >> {paths.POSTGRESQL_CONF}; {STOP}",
        'could not open configuration file "/etc/pgpool2/pgha/tuning.conf"',
    ),
    "the user map names another account": Mistake(
        "node-1",
        f"sed -i 's/^pgha  *postgres/pgha admin/' {paths.IDENT}; {RELOAD}",
        "Peer authentication failed",
    ),
    "Pgpool-II has a wrong setting": Mistake(
        "node-1",
        f"echo 'num_init_children = -4' >> {paths.PGPOOL_CONF}; pkill -KILL pgpool",
        "num_init_children",
    ),
    "the standby's WAL is read-only": Mistake(
        "node-1",
        f"chmod a-w {DATA}/pg_wal/0000*; {RECONNECT}",
        "Permission denied",
        undo=f"chmod u+w {DATA}/pg_wal/0000*",
    ),
    "the witness's WAL is read-only": Mistake(
        "node-2",
        f"chmod -R a-w {ARCHIVE}; pkill pg_receivewal",
        "Permission denied",
        undo=f"chmod -R u+w {ARCHIVE}",
    ),
    "a directory is missing": Mistake(
        "node-1", f"rm -r {DATA}/pg_notify; {STOP}", 'could not open directory "pg_notify"'
    ),
    "a stray backup label": Mistake(
        "node-1",
        f"echo copied | install -o postgres /dev/stdin {DATA}/backup_label; {STOP}",
        'invalid data in file "backup_label"',
    ),
}
ORDER = random.Random(os.environ.get("PGHA_TEST_SEED", "")).sample(sorted(MISTAKES), len(MISTAKES))


@pytest.fixture(scope="module")
def cluster(shapes):
    with shapes.fresh({**AUTOMATIC, "POOLER_PORT": "6432"}) as made:
        yield made


def inside(cluster, node, script):
    return docker("exec", cluster.container(node), "sh", "-ec", script)


def problem_with(cluster, words):
    seen = []

    def found():
        seen[:] = cluster.look()["problems"]
        return next((each for each in seen if words in each["message"]), None)

    try:
        return wait_until(found, timeout_s=90, what=f"status shows {words}", pause_s=1)
    finally:
        print("status:", seen)


@pytest.mark.parametrize("name", ORDER)
def test_status_quotes_the_error_and_its_advice_leads_out_or_asks_for_a_person(cluster, name):
    mistake = MISTAKES[name]
    cluster.reset_to_healthy()
    write = ("psql", "-c", "SELECT pg_logical_emit_message(true, 'test', '')")
    cluster.inv(*write)  # After a switch of segments, the next one does not exist yet.
    inside(cluster, mistake.node, mistake.script)
    try:
        cluster.inv(*write)  # Some mistakes show only when WAL arrives.
        problem_with(cluster, mistake.words)
        if mistake.undo:
            with pytest.raises(NeedsAPerson):
                cluster.follow_advice()
    finally:
        if mistake.undo:
            inside(cluster, mistake.node, mistake.undo)
    typed = cluster.follow_advice()
    print("typed:", typed)
    assert cluster.status()["primary"] == "node-0"
    assert "edited-by-hand" not in [each["code"] for each in cluster.look()["problems"]]


def test_a_standby_with_a_typo_in_its_password_file_copies_the_primarys(cluster):
    cluster.reset_to_healthy()
    right = inside(cluster, "node-0", f"cat {paths.PGPASS}")
    inside(cluster, "node-1", f"sed -i 's/$/x/' {paths.PGPASS}; {RECONNECT}")
    wait_until(
        lambda: inside(cluster, "node-1", f"cat {paths.PGPASS}") == right,
        timeout_s=90,
        what="the standby has the primary's file",
        pause_s=1,
    )
    assert cluster.wait_for_verdict("healthy")["primary"] == "node-0"


def test_edits_are_named_with_their_lines_and_apply_reverts_them_online(cluster):
    cluster.reset_to_healthy()
    started = "SELECT pg_postmaster_start_time()"
    before = cluster.inv("psql", "-c", started).stdout
    inside(
        cluster,
        "node-0",
        f"""echo 'work_mem = 77MB' > {CONFIG}/own.conf; chown postgres {CONFIG}/own.conf
        echo "include 'own.conf'" >> {paths.SETTINGS_CONF}
        sed -i '1i host all all 192.0.2.0/24 trust' {paths.CLIENTS_HBA}
        sed -i "s/^synchronous_standby_names.*/synchronous_standby_names = ''/" {paths.ROLE_CONF}
        {RELOAD}""",
    )
    shown = problem_with(cluster, "`host all all 192.0.2.0/24 trust`, in effect")
    assert "clients_hba.conf line 1:" in shown["message"]

    def planned():
        changes = cluster.inv("apply", "--dry-run", "--json").json["changes"]
        names = {re.sub(r" line \d+ on node-0", "", each["name"]) for each in changes}
        return names == {"settings.conf", "own.conf", "clients_hba.conf", "role.conf"}

    wait_until(planned, timeout_s=60, what="apply names the four edits", pause_s=1)
    said = cluster.inv("apply").stderr
    kept = re.search(r"are kept in\s+(\S+)", said)[1]
    (copy,) = (cluster.directory / kept).glob("*/clients_hba.conf")
    assert "192.0.2.0/24" in copy.read_text()
    in_effect = """SELECT current_setting('work_mem') <> '77MB'
        AND current_setting('synchronous_standby_names') <> ''
        AND NOT EXISTS (SELECT FROM pg_hba_file_rules WHERE auth_method = 'trust')"""
    assert cluster.client.psql(in_effect) == "t"
    assert cluster.inv("psql", "-c", started).stdout == before
    assert cluster.inv("apply", "--json").json["changes"] == []


def test_a_pooler_that_starts_with_an_unreadable_file_admits_clients_again(cluster):
    cluster.reset_to_healthy()
    pooler = f"{cluster.container('node-0')}-pooler"
    login = f"host={pooler} port=6432 user=postgres dbname=postgres connect_timeout=2"
    # The node leaves a file with a second link alone, which delays the repair.
    users = paths.POOLER_USERS
    inside(cluster, "node-0", f"ln {users} {users}.link; chmod 000 {users}")
    try:
        docker("restart", "-t", "1", pooler)
        assert "users.txt" in problem_with(cluster, "Permission denied")["message"]
    finally:
        inside(cluster, "node-0", f"rm {users}.link")

    def admits():
        words = ("exec", cluster.client.name, "psql", "-XAt", login, "-c", "SELECT 42")
        return docker(*words, check=False).strip() == "42"

    wait_until(admits, timeout_s=30, what="the pooler admits a client", pause_s=1)
    cluster.wait_for_verdict("healthy")


@pytest.mark.parametrize(
    "statement",
    ["DROP OWNED BY replication; DROP ROLE replication", "ALTER ROLE replication RENAME TO former"],
    ids=["dropped", "renamed"],
)
def test_nodes_that_stream_without_their_role_still_count(cluster, statement):
    cluster.reset_to_healthy()
    cluster.client.psql(statement, door=False)
    problem_with(cluster, "The role replication does not exist")
    seen = cluster.look()
    assert seen["verdict"] == "degraded"
    assert {"false-follower", "not-streaming"}.isdisjoint(p["code"] for p in seen["problems"])
    print("typed:", cluster.follow_advice())
    cluster.inv("failover")
    cluster.wait_for_verdict("healthy")


def test_an_error_from_before_a_node_last_streamed_is_not_quoted(cluster):
    cluster.reset_to_healthy()
    mistake = MISTAKES["a rule on the primary rejects the standby"]
    inside(cluster, mistake.node, mistake.script)
    try:
        problem_with(cluster, mistake.words)
    finally:
        inside(cluster, mistake.node, f"sed -i 1d {paths.HBA}; {RELOAD}")
    cluster.wait_for_verdict("healthy")
    inside(cluster, "node-1", f"sed -i '/^primary_conninfo/d' {paths.ROLE_CONF}; {RELOAD}")

    def is_left_out():
        return mistake.words not in problem_with(cluster, "node-1 is not streaming")["message"]

    # An error counts as recurring for its first seconds.
    wait_until(is_left_out, timeout_s=10, what="the old error is left out", pause_s=1)
    cluster.follow_advice()


def test_the_error_of_a_rewind_that_left_the_data_unusable_is_quoted(cluster):
    cluster.reset_to_healthy()
    for node in ("node-0", "node-1"):
        inside(cluster, node, f"echo x | install -o postgres -m 400 /dev/stdin {DATA}/key.old")
    inside(cluster, "node-0", "pkill -STOP -f '^postgres: .*walsender'")
    cluster.client.psql("SET synchronous_commit = local; CREATE TABLE diverged ()", door=False)
    cluster.kill("node-0")
    wait_until(lambda: cluster.look()["primary"] == "node-1", timeout_s=60, what="a failover")
    docker("start", cluster.container("node-0"))
    try:
        problem_with(cluster, 'key.old": Permission denied')
    finally:
        inside(cluster, "node-1", f"rm {DATA}/key.old")
    print("typed:", cluster.follow_advice())
