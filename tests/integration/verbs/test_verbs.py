"""The verbs on real containers: switchovers, the gate, votes and probes."""

from __future__ import annotations

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from pgha.checks.ports import ProbeTarget, probe_request
from pgha.commands.lsn import format_lsn, parse_lsn
from pgha.programs.sending import program
from tests.extent import in_soak
from tests.integration.containers import PASSWORD, Nodes, eventually, run
from tests.integration.image import IMAGE
from tests.integration.verbs.verb_nodes import (
    ARCHIVE,
    KILL_POSTGRES,
    STATE,
    WAL,
    disconnect,
    is_streaming,
    position,
    postgres_is_stopped,
    reconnect,
    switch_over,
    wait_for_rows,
)


class TestSwitchovers:
    """Each test begins with the primary and the term that the one before it left."""

    def test_a_fenced_primary_hands_over_and_follows_the_new_one(self, cluster: Nodes) -> None:
        cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 1000);")
        for _ in range(2):
            cluster.done("a", "fence", reason="hand-over", to="b")
        lsn = format_lsn(position(cluster, "a"))
        for _ in range(2):
            promoted = cluster.done("b", "promote", term=2, lsn=lsn, report=8)
            assert promoted.report["postgres"]["timeline"] == 2
            assert promoted.report["postgres"]["quorum"] == 'ANY 1 ("a", "w")'
        for _ in range(2):
            cluster.done("w", "follow", upstream="b", term=2)
            follower = cluster.done("a", "follow", upstream="b", term=2, report=8)
            assert follower.report["postgres"]["upstream"] == "b"
            assert follower.report["postgres"]["slots"] == []
        assert cluster.sql("b", "INSERT INTO t VALUES (0); SELECT count(*) FROM t;") == "1001"
        # A superseded primary cannot serve again.
        cluster.done("a", "fence", reason="again")
        assert cluster.verb("a", "serve", term=1).code == "passed-over"
        assert cluster.verb("a", "serve", term=2).code == "not-primary"

    def test_killed_copy_follow_and_promote_succeed_when_run_again(self, cluster: Nodes) -> None:
        cluster.sql("b", "TRUNCATE t; INSERT INTO t SELECT generate_series(1, 200000);")
        # Kill `copy` and `follow` at various points.
        for pause_s in (0.1, 0.4, 0.8):
            for verb in ("copy upstream=b", "follow upstream=b term=2"):
                cluster.sh("a", f"timeout -s KILL {pause_s} pgha-node {verb}", check=False)
        cluster.done("a", "copy", upstream="b")
        cluster.done("a", "follow", upstream="b", term=2)
        # A killed promotion has completed, can be repeated, or needs the next term.
        cluster.done("b", "fence", reason="back")
        lsn = format_lsn(position(cluster, "b"))
        cluster.sh("a", f"timeout -s KILL 0.12 pgha-node promote term=3 lsn={lsn}", check=False)
        again = cluster.verb("a", "promote", term=3, lsn=lsn)
        assert again.exit == 0, again.document
        for name in ("b", "w"):
            cluster.done(name, "follow", upstream="a", term=3)
        assert cluster.sql("a", "SELECT count(*) FROM t;") == "200000"

    def test_follow_waits_for_a_primary_that_is_slow_to_accept_connections(
        self, cluster: Nodes
    ) -> None:
        """A suspended postmaster leaves connections in its queue, as a flood of clients does."""
        cluster.done("a", "fence", reason="hand-over", to="b")
        cluster.done("b", "promote", term=4, lsn=format_lsn(position(cluster, "a")))
        postmaster = int(cluster.sh("b", "head -1 /var/lib/pgha/volume/pgdata/postmaster.pid"))
        cluster.sh("b", f"kill -STOP {postmaster}")
        cluster.sh("b", f"(sleep 8; kill -CONT {postmaster}) >/dev/null 2>&1 &")
        cluster.done("a", "follow", upstream="b", term=4)
        eventually(lambda: is_streaming(cluster, "a", "b"))
        cluster.done("w", "follow", upstream="b", term=4)

    def test_once_forced_node_uses_the_full_quorum_after_its_next_promotion(
        self, cluster: Nodes
    ) -> None:
        """With only its old voters, it would acknowledge writes that no other node has."""
        cluster.done("b", "fence", reason="hand-over", to="a")
        cluster.done("a", "promote", term=5, lsn=format_lsn(position(cluster, "b")), voters="a")
        assert cluster.sql("a", "SHOW synchronous_standby_names;") == ""
        for name in ("w", "b"):
            cluster.done(name, "follow", upstream="a", term=5)
        switch_over(cluster, "a", "b", 6)
        switch_over(cluster, "b", "a", 7)
        assert cluster.sql("a", "SHOW synchronous_standby_names;") == 'ANY 1 ("b", "w")'

    def test_promote_and_follow_work_after_hundreds_of_terms_without_a_primary(
        self, cluster: Nodes
    ) -> None:
        cluster.done("a", "fence", reason="hand-over", to="b")
        cluster.done("b", "promote", term=400, lsn=format_lsn(position(cluster, "a")))
        for name in ("w", "a"):
            cluster.done(name, "follow", upstream="b", term=400)
        # `a` was not running, so its WAL receiver first fetches a history file for each timeline.
        eventually(lambda: is_streaming(cluster, "a", "b"))
        cluster.done("b", "fence", reason="hand-over", to="a")
        cluster.done("a", "promote", term=800, lsn=format_lsn(position(cluster, "b")))
        cluster.done("w", "follow", upstream="a", term=800)
        cluster.done("b", "stand_by")  # so that it is running when it gets its new upstream
        cluster.done("b", "follow", upstream="a", term=800)
        cluster.sql("a", "INSERT INTO t VALUES (1);")
        # The WAL receiver exits at the end of the old timeline and restarts on the next.
        eventually(lambda: is_streaming(cluster, "b", "a"))
        # The unused timelines' history files were created as hard links, not fetched one by one.
        unused = f"/var/lib/pgha/volume/pgdata/pg_wal/{600:08X}.history"
        assert int(cluster.sh("b", f"stat -c %h {unused}")) > 1
        rows = cluster.sql("a", "SELECT count(*) FROM t;")
        eventually(lambda: cluster.sql("b", "SELECT count(*) FROM t;") == rows)

    def test_fencing_works_even_if_the_lock_file_cannot_be_written(self, cluster: Nodes) -> None:
        """Simulates a full Docker disk: every write to /dev/full fails."""
        inside = run("docker", "inspect", "-f", "{{.State.Pid}}", f"{cluster.prefix}-a").strip()
        run("nsenter", "-t", inside, "-m", "mount", "--bind", "/dev/full", "/run/pgha/verb.lock")
        cluster.done("a", "fence", reason="a full disk", to="b")
        assert postgres_is_stopped(cluster, "a")


def test_clients_are_rejected_until_a_majority_has_a_commit_of_the_new_term(nodes: Nodes) -> None:
    empty = nodes.verb("a", "probe")
    assert empty.exit == 0
    assert empty.report["data"] is None
    assert empty.report["postgres"]["running"] is False
    nodes.done("a", "initdb", {"superuser": PASSWORD, "replication": PASSWORD})
    nodes.done("a", "serve", term=1)
    assert not nodes.accepts_clients("a")
    nodes.done("b", "copy", upstream="a")
    nodes.done("b", "follow", upstream="a", term=1)
    nodes.done("w", "follow", upstream="a", term=1)
    # Followers can connect while clients cannot, so a commit can reach a majority.
    nodes.sql("a", "CREATE TABLE t (i int PRIMARY KEY);")
    assert not nodes.accepts_clients("a")
    for _ in range(2):
        assert nodes.done("a", "confirm", term=1, wait_s=30, report=8).report["postgres"]["opened"]
        assert nodes.accepts_clients("a")
    assert nodes.accepts_clients("b")
    assert_pgpools_reach_only(nodes, "a")
    assert nodes.done("a", "serve", term=1, report=8).report["postgres"]["opened"]
    # The new primary also rejects clients, although it admitted them as a standby a moment ago.
    nodes.done("a", "fence", reason="hand-over", to="b")
    promoted = nodes.done("b", "promote", term=2, lsn=format_lsn(position(nodes, "a")), report=8)
    assert not promoted.report["postgres"]["opened"]
    assert not nodes.accepts_clients("b")
    assert nodes.verb("b", "confirm", term=1).code == "not-primary"
    nodes.done("a", "follow", upstream="b", term=2)
    assert nodes.accepts_clients("a")
    nodes.done("b", "confirm", term=2, wait_s=30)
    assert nodes.accepts_clients("b")
    assert_pgpools_reach_only(nodes, "b")


def assert_pgpools_reach_only(nodes: Nodes, primary: str) -> None:
    """A Pgpool-II that still treats a standby as the primary would let clients read stale data."""
    for name in ("a", "b"):
        for door in ("a", "b", "w"):
            assert nodes.accepts_clients(name, door=door) == (name == primary), (name, door)


class TestOnePrimary:
    """Node `a` stays the primary of term 1."""

    def test_a_server_syncs_the_file_system_after_a_crash(self, cluster: Nodes) -> None:
        """The test machine's kernel is recent enough for `syncfs`."""
        assert cluster.sql("a", "SHOW recovery_init_sync_method;") == "syncfs"

    def test_users_are_created_and_dropped_without_logging_a_secret(self, cluster: Nodes) -> None:
        name, password = 'we"ird näme', "pä$$'\\wörd " + "x" * 100
        made = cluster.done("a", "sql_user_create", {"name": name, "password": password})
        assert made.document["did"]
        assert (
            cluster.verb("a", "sql_user_create", {"name": name, "password": "y"}).code == "exists"
        )
        login = (
            f"PGPASSFILE=/dev/null psql -XAt -h {cluster.members[0]['address']} -p 5433 -d postgres"
            " -U \"$U\" -c 'SELECT 1'"
        )
        words = ("docker", "exec", "-e", f"U={name}", "-e", f"PGPASSWORD={password}")
        assert run(*words, f"{cluster.prefix}-b", "sh", "-c", login).strip() == "1"
        quoted = '"' + name.replace('"', '""') + '"'
        cluster.sql("a", f"CREATE TABLE own (i int); ALTER TABLE own OWNER TO {quoted};")
        owns = cluster.verb("a", "sql_user_delete", {"name": name})
        assert owns.code == "owns"
        assert "own" in owns.document["error"]
        assert cluster.verb("a", "sql_user_check", {"name": name}, expect="free").code == "owns"
        assert cluster.verb("a", "sql_user_check", {"name": name}, expect="absent").code == "exists"
        cluster.sql("a", "DROP TABLE own;")
        cluster.done("a", "sql_user_check", {"name": name}, expect="free")
        changed = {"name": name, "password": "another"}
        cluster.done("a", "sql_user_password", changed)
        cluster.done("a", "sql_user_delete", {"name": name})
        assert cluster.verb("a", "sql_user_delete", {"name": name}).code == "missing"
        assert cluster.verb("a", "sql_user_delete", {"name": "postgres"}).code == "reserved"
        assert (
            cluster.verb("a", "sql_user_create", {"name": "pg_x", "password": "y"}).code
            == "reserved"
        )
        assert (
            cluster.verb("b", "sql_user_create", {"name": "x", "password": "y"}).code
            == "not-primary"
        )
        logs = subprocess.run(
            ("docker", "logs", f"{cluster.prefix}-a"), capture_output=True, text=True, check=True
        )
        journal = cluster.sh("a", "cat /etc/pgpool2/pgha/journal.jsonl")
        for text in (logs.stdout, logs.stderr, journal):
            assert "SCRAM-SHA-256$" not in text
            assert password not in text
            assert PASSWORD not in text
        assert "ready to accept connections" in logs.stderr

    def test_probe_with_a_longer_timeout_gets_the_role_of_a_busy_primary(
        self, cluster: Nodes
    ) -> None:
        """On a busy machine, starting a session may take seconds."""

        def begins_after(seconds: int) -> None:
            line = f"pre_auth_delay = {seconds}"
            cluster.sh_as_root("a", f"echo '{line}' >> /etc/pgpool2/pgha/postgresql.conf")
            cluster.sql("a", "SELECT pg_reload_conf();")

        def seen(report: str) -> dict[str, object]:
            return cluster.verb("a", "probe", report=report).report["postgres"]

        begins_after(2)
        try:
            eventually(lambda: not seen(report="")["accepting"])
            told = seen(report="15.0")
            assert (told["accepting"], told["in_recovery"]) == (True, False)
        finally:
            begins_after(0)

    def test_probe_responds_on_a_running_suspended_or_stopped_node(self, cluster: Nodes) -> None:
        full = cluster.done("a", "probe", report=8)
        assert {f["name"] for f in full.report["postgres"]["followers"]} == {"b", "w"}
        cluster.sh("a", "kill -STOP $(head -1 /var/lib/pgha/volume/pgdata/postmaster.pid)")
        began = time.monotonic()
        stalled = cluster.done("a", "probe", report=8)
        assert time.monotonic() - began < 30.0
        assert stalled.report["postgres"]["running"] is True
        assert stalled.report["postgres"]["accepting"] in (False, True)
        cluster.sh("a", "kill -CONT $(head -1 /var/lib/pgha/volume/pgdata/postmaster.pid)")
        cluster.docker("stop", "b")
        offline = ("--entrypoint", "/usr/bin/pgha-node", IMAGE, "probe", "offline=true")
        said = run("docker", "run", "--rm", *cluster.mounts("b"), *offline)
        assert '"state": "shut down in recovery"' in said
        cluster.start_again("b")
        cluster.done("b", "follow", upstream="a", term=1)

    def test_primary_restarted_without_a_majority_rejects_clients(self, cluster: Nodes) -> None:
        assert cluster.accepts_clients("a")
        disconnect(cluster, "b", "w")
        cluster.docker("kill", "a")
        cluster.start_again("a")
        cluster.done("a", "serve", term=1)
        refused = cluster.verb("a", "confirm", term=1, wait_s=1)
        assert (refused.exit, refused.code) == (1, "waiting"), refused.document
        assert not refused.report["postgres"]["opened"]
        assert not cluster.accepts_clients("a")
        reconnect(cluster, "b", "w")
        eventually(lambda: cluster.verb("a", "confirm", term=1, wait_s=1).exit == 0)
        assert cluster.accepts_clients("a")

    def test_commit_waiting_for_a_quorum_fails_when_the_primary_is_fenced(
        self, cluster: Nodes
    ) -> None:
        disconnect(cluster, "b", "w")
        words = ("psql", "-XAt", "-h", "/var/run/postgresql", "-p", "5433", "-d", "postgres")
        client = subprocess.Popen(
            (
                *("docker", "exec", "-u", "postgres", f"{cluster.prefix}-a", *words),
                *("-c", "INSERT INTO t VALUES (1)"),
            ),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        eventually(lambda: cluster.verb("a", "probe").report["postgres"]["waiting_commits"] == 1)
        fenced = cluster.done("a", "fence", reason="alone", kill_after_s=20, report=8)
        out, err = client.communicate(timeout=20)
        assert client.returncode != 0, fenced.document
        assert "INSERT" not in out, err
        assert fenced.report["postgres"]["running"] is False


class TestVotes:
    """Node `a` is lost, and `b` is promoted only in term 6."""

    def test_vote_stops_a_pg_receivewal_that_has_no_pid_file(self, cluster: Nodes) -> None:
        """The process that started pg_receivewal may be killed before it writes the PID file."""
        cluster.sh("w", "rm /run/pgha/pg_receivewal.pid")
        assert cluster.vote("w", "b", 2).exit == 0
        assert cluster.sh("w", "pgrep -c pg_receivewal", check=False).strip() == "0"

    def test_standby_that_votes_with_paused_replay_stops_receiving_wal(
        self, cluster: Nodes
    ) -> None:
        # Node w has voted, so the commit needs b's acknowledgement.
        cluster.sql("b", "SELECT pg_wal_replay_pause();")
        cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 1000);")
        assert cluster.vote("b", "b", 2).exit == 0
        end = position(cluster, "b")
        text = "SET synchronous_commit = local; INSERT INTO t SELECT generate_series(1001, 2000);"
        cluster.sql("a", text)
        cluster.docker("kill", "a")
        assert cluster.sql("b", "SELECT count(*) FROM pg_stat_wal_receiver;") == "0"
        eventually(lambda: position(cluster, "b") == end)
        assert cluster.sql("b", "SELECT count(*) FROM t;") == "1000"

    def test_a_node_votes_for_one_candidate_in_a_term(self, cluster: Nodes) -> None:
        for _ in range(2):
            assert cluster.vote("w", "b", 2).exit == 0
        refused = cluster.vote("w", "a", 2)
        assert (refused.exit, refused.code) == (3, "voted")
        assert refused.report["assignment"]["voted_for"] == "b"
        assert cluster.vote("w", "b", 1).code == "old-term"
        # The vote survives a restart.
        cluster.docker("kill", "w")
        cluster.start_again("w")
        assert cluster.vote("w", "a", 2).code == "voted"

    def test_node_that_voted_for_another_is_not_promoted_in_that_term(self, cluster: Nodes) -> None:
        assert cluster.vote("b", "a", 3).exit == 0
        assert cluster.verb("b", "promote", term=3).code == "voted"

    def test_promotion_succeeds_after_one_died_while_writing_timeline_histories(
        self, cluster: Nodes
    ) -> None:
        for name in ("b", "w"):
            assert cluster.vote(name, "b", 6).exit == 0
        unused = "for n in 2 3 4 5; do for d in {0} {1}; do printf '1\\t0/1\\tnumber not used\\n' >"
        cluster.sh("b", f"{unused.format(WAL, ARCHIVE)} $d/0000000$n.history; done; done")
        cluster.docker("kill", "b")
        cluster.start_again("b")
        promoted = cluster.done("b", "promote", term=6, report=8)
        assert promoted.report["postgres"]["timeline"] == 6

    def test_a_node_does_not_vote_in_a_term_that_has_a_primary_or_while_it_is_one(
        self, cluster: Nodes
    ) -> None:
        cluster.done("w", "follow", upstream="b", term=6)
        assert cluster.vote("w", "b", 6).code == "voted"
        assert cluster.vote("b", "b", 7).code == "primary"


def test_no_acknowledged_write_is_lost_if_the_primary_dies_while_the_standby_lags(
    cluster: Nodes,
) -> None:
    disconnect(cluster, "b")
    for start in range(0, 20000, 2000):
        cluster.sql("a", f"INSERT INTO t SELECT generate_series({start + 1}, {start + 2000});")
    cluster.docker("kill", "a")
    reconnect(cluster, "b")
    witness = cluster.vote("w", "b", 2)
    assert witness.report["wal"]["running"] is False
    standby = cluster.vote("b", "b", 2)
    theirs, mine = position(cluster, "w"), position(cluster, "b")
    assert theirs > mine
    refused = cluster.verb("b", "promote", term=2, lsn=format_lsn(theirs))
    assert (refused.exit, refused.code) == (3, "behind"), standby.document
    for _ in range(2):
        fetched = cluster.done("b", "fetch", source="w", report=8)
    assert fetched.report["postgres"]["replay_lsn"] >= theirs
    cluster.done("b", "promote", term=2, lsn=format_lsn(theirs))
    cluster.done("w", "follow", upstream="b", term=2)
    assert cluster.sql("b", "SELECT count(*) FROM t;") == "20000"
    # The old primary comes back fenced, has no diverged WAL, and follows the new one.
    cluster.start_again("a")
    assert cluster.verb("a", "probe").report["postgres"]["running"] is False
    cluster.done("a", "follow", upstream="b", term=2)
    wait_for_rows(cluster, "a", "SELECT count(*) FROM t;", "20000")


@pytest.mark.parametrize("how", ["killed", *in_soak("stopped")])
def test_standby_stopped_soon_after_a_promotion_reports_the_new_timeline(
    cluster: Nodes, how: str
) -> None:
    """The standby's pg_control may name the old timeline until its next restartpoint."""
    # `a` is promoted again in term 2, and the others follow it to the new timeline.
    cluster.done("a", "fence", reason="a promotion of its own")
    left_at = position(cluster, "a")
    cluster.sh("a", f'sed -i \'s/"role": "fenced"/"role": "standby"/\' {STATE}')
    cluster.done("a", "promote", term=2)
    for name in ("b", "w"):
        cluster.done(name, "follow", upstream="a", term=2)
    disconnect(cluster, "w")
    for i in range(3):
        cluster.sql("a", f"INSERT INTO t VALUES ({i});")
    flushed = "SELECT flush_lsn FROM pg_stat_replication WHERE application_name = 'b';"
    acknowledged = parse_lsn(cluster.sql("a", flushed))
    if how == "killed":
        cluster.sh("b", KILL_POSTGRES)
    else:
        cluster.done("b", "halt", services="all")
    eventually(lambda: not cluster.sh("b", "pgrep -x postgres", check=False))
    voted = cluster.vote("b", "b", 3)
    assert voted.exit == 0, voted.document
    assert voted.report["assignment"]["ended_on"] == 2
    assert position(cluster, "b") >= acknowledged > left_at
    # `b` also serves the new timeline's WAL to others, and keeps it when it is promoted.
    words = f"pgha-node hand_out timeline=1 from={format_lsn(left_at)} | head -1"
    assert json.loads(cluster.sh("b", words))["timeline"] == 2
    cluster.done("b", "stand_by")
    promoted = cluster.done("b", "promote", term=3, lsn=format_lsn(acknowledged), report=8)
    assert promoted.report["postgres"]["timeline"] == 3
    assert cluster.sql("b", "SELECT count(*) FROM t;") == "3"


def test_the_port_check_finds_a_stateful_firewall_that_blocks_esp(nodes: Nodes) -> None:
    targets = [ProbeTarget(n, nodes.address(n), ("7946/udp",), True, esp=True) for n in "abw"]

    def beside(name: str, *words: str, stdin: str, options: tuple[str, ...] = ()) -> str:
        network = ("--network", f"container:{nodes.prefix}-{name}")
        helper = ("docker", "run", "--rm", "-i", *options, *network, "--entrypoint", "env", IMAGE)
        return run(*helper, *words, stdin=stdin)

    def answered(target: ProbeTarget) -> set[str]:
        request = json.dumps({**probe_request(target, targets), "limit_s": 8})
        found = json.loads(beside(target.host, *program("ports.py"), stdin=request))
        assert found["taken"] == []
        return {f"{peer} {port}" for peer, port in found["answered"]}

    like_ufw = """table ip firewall { chain input {
        type filter hook input priority 0; policy drop;
        ct state established,related accept; udp dport 7946 accept;
    }; }
    """
    beside("w", "nft", "--file", "-", stdin=like_ufw, options=("--cap-add", "NET_ADMIN"))
    with ThreadPoolExecutor() as at_once:
        assert list(at_once.map(answered, targets)) == [
            {"b 7946/udp", "w 7946/udp", "b esp"},
            {"a 7946/udp", "w 7946/udp"},
            {"a 7946/udp", "b 7946/udp"},
        ]
