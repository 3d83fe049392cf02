"""A real repository is thinned, and the automatic test restore runs on a single node."""

import hashlib
import json
import re
import time
from pathlib import Path

import pytest

from pgha.node.backup.catalog import ARCHITECTURE
from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import first_line, in_soak
from tests.integration.backup.dated_backups import DAY_S, listed, newest_row_in, write_and_back_up
from tests.integration.backup.repositories import WithRepository, running
from tests.integration.problems import run_in_shell, wait_for_problems, wait_until_cleared
from tests.integration.queries import psql, query_cluster
from tests.integration.real_cluster import ONE_NODE


@pytest.fixture
def cluster(shapes):
    with shapes.fresh(ONE_NODE, WithRepository) as made:
        made.sql("CREATE TABLE t (n int)")
        yield made


@pytest.fixture
def kept_for_a_year(tmp_path):
    with running("a-year", tmp_path, BACKUP_KEEP="365", **ONE_NODE) as made:
        made.sql("CREATE TABLE t (n int)")
        yield made


def backdate(cluster, days_by_label):
    """Make backups older in pgBackRest's catalog, which has a checksum of its values."""
    for file in Path(cluster.settings.backup_repo).glob("backup/*/backup.info*"):
        sections = {}
        for line in filter(None, file.read_text().splitlines()):
            key, _, value = line.partition("=")
            if not value:
                section = sections.setdefault(key.strip("[]"), {})
            elif key != "backrest-checksum":
                at = int(time.time() - days_by_label.get(key, 0) * DAY_S)
                stamps = r'("backup-timestamp-(?:start|stop)":)\d+'
                section[key] = (
                    re.sub(stamps, rf"\g<1>{at}", value) if key in days_by_label else value
                )
        bodies = {s: ",".join(f'"{k}":{v}' for k, v in kv.items()) for s, kv in sections.items()}
        whole = "{" + ",".join(f'"{name}":{{{body}}}' for name, body in bodies.items()) + "}"
        lines = [x for s, kv in sections.items() for x in (f"[{s}]", *map("=".join, kv.items()))]
        checksum = f'backrest-checksum="{hashlib.sha1(whole.encode()).hexdigest()}"'
        file.write_text("\n".join((*lines, "[backrest]", checksum, "")))


def test_a_thinned_repository_restores_every_backup_that_it_has_kept(cluster):
    cluster.change(BACKUP_KEEP_MONTHLY="3", BACKUP_KEEP_YEARLY="4")
    cluster.inv("apply")
    today = time.gmtime().tm_mday
    # A yearly one, a pinned one, two of one month, the base of the range, and a recent one.
    ages = (800, 799.99, today + 70, today + 69.99, 20, 1)
    labels = []
    for number in range(len(ages)):
        labels.append(write_and_back_up(cluster, number, "--keep" if number == 1 else "--full"))
        if number == 2:
            incremental = write_and_back_up(cluster, number, "--incremental")
    backdate(cluster, {**dict(zip(labels, ages, strict=True)), incremental: ages[2]})
    archive = Path(cluster.settings.backup_repo, "archive")
    segments = set(archive.rglob("0*.zst"))
    labels.append(write_and_back_up(cluster, len(ages), "--full"))

    found = cluster.inv("backups", "--verify", "--json").json
    assert [each["label"] for each in found["points"]] == labels[:3]
    assert [each["label"] for each in found["backups"]] == labels[4:]
    assert len(segments - set(archive.rglob("0*.zst"))) > 4
    assert [p for p in cluster.status()["problems"] if "backup" in p["code"]] == []
    # The yearly one is read by its time below, and the pinned one is restored in the end.
    for number in (2, 4, *in_soak(0, 1, 5, 6)):
        assert newest_row_in(cluster, f"backup:{labels[number]}") == number
    assert newest_row_in(cluster, found["points"][0]["ended"]) == 0
    between = cluster.inv("restore", "--to", "400 days ago", "--in-place", check=3).stderr
    assert "A single backup is kept from" in between

    cluster.change(BACKUP_KEEP_MONTHLY="1", BACKUP_KEEP_YEARLY="0")
    said = cluster.inv("apply", check=3).stderr
    assert [label in said for label in labels[:3]] == [True, False, True]
    cluster.inv("apply", "--yes")
    cluster.inv("backup")
    assert listed(cluster, "points") == labels[:3]
    cluster.inv("backup", "--expire", "--yes")
    assert listed(cluster, "points") == [labels[1]]

    cluster.inv("restore", "--to", f"backup:{labels[1]}", "--in-place", "--yes")
    assert query_cluster(cluster, "SELECT max(n) FROM t") == "1"
    cluster.inv("backup", "--release", labels[1])
    assert [each["kept"] for each in cluster.inv("backups", "--json").json["points"]] == [False]


@first_line
def test_a_lower_retention_deletes_nothing_until_it_is_confirmed(kept_for_a_year):
    cluster = kept_for_a_year
    old, base = (write_and_back_up(cluster, number, "--full") for number in (1, 2))
    backdate(cluster, {old: 300, base: 20})
    cluster.change(BACKUP_KEEP="14")
    days, deleted = cluster.inv("apply", "--dry-run", "--json").json["effects"]
    assert "To go back, set BACKUP_KEEP=365" in days["message"]
    assert deleted["loses_data"]
    assert "Point-in-time recovery then begins at" in deleted["message"]
    assert old in cluster.inv("apply", "--yes").stderr
    (record,) = Path(cluster.settings.backup_repo).glob("archive/*/*/retention.json")
    record.write_text("{")
    cluster.inv("backup")
    by_hand = ("pgbackrest", f"--config={paths.FIRST.conf}", f"--stanza={record.parts[-3]}")
    docker("exec", "-u", "postgres", cluster.container("node-0"), *by_hand, "expire")
    (problem,) = wait_for_problems(cluster, "retention-lowered")
    assert "BACKUP_KEEP=365" in problem["message"]
    assert old in cluster.inv("backup", "--expire", check=3).stderr
    assert old in listed(cluster, "backups")

    run_in_shell(problem["remedy"].partition("confirm it with ")[2] + " --yes")
    assert listed(cluster, "backups")[0] == base
    wait_until_cleared(cluster, "retention-lowered")


def test_the_retention_deletes_a_life_that_has_ended_only_if_asked(cluster):
    old = write_and_back_up(cluster, 1)
    (note,) = Path(cluster.settings.backup_repo).glob("archive/*/*/shipped.json")
    cluster.inv("restore", "--to", "latest", "--in-place", "--yes")
    new = write_and_back_up(cluster, 2, "--full")
    backdate(cluster, {old: 100, new: 20})
    note.write_text(json.dumps({**json.loads(note.read_text()), "at": time.time() - 99 * DAY_S}))
    cluster.inv("backup", "--full")
    assert len(cluster.inv("backups", "--json").json["lives"]) == 2
    cluster.change(BACKUP_EXPIRE_LIVES="on")
    assert old in cluster.inv("apply", check=3).stderr
    cluster.inv("apply", "--yes")
    cluster.inv("backup", "--expire", "--yes")
    assert len(cluster.inv("backups", "--verify", "--json").json["lives"]) == 1
    assert list(Path(cluster.settings.backup_repo).glob(f"*/{note.parts[-3]}")) == []
    assert newest_row_in(cluster, "latest") == 2


def test_a_single_node_tests_its_backup_without_touching_its_tablespaces(cluster):
    def in_node(script):
        return docker("exec", "-u", "postgres", cluster.container("node-0"), "sh", "-c", script)

    def rehearsed():
        return cluster.status()["backups"]["rehearsed"]

    cluster.inv("backup")
    in_node("mkdir /var/lib/pgha/volume/fast")
    query_cluster(cluster, "CREATE TABLESPACE fast LOCATION '/var/lib/pgha/volume/fast'")
    query_cluster(cluster, "CREATE TABLE f TABLESPACE fast AS SELECT 1 n; SELECT pg_switch_wal()")
    cluster.change(BACKUP_REHEARSE="7")
    cluster.inv("apply")
    time.sleep(12.0)  # The worker has looked twice by then.
    assert rehearsed() is None
    cluster.inv("backup")
    files = in_node("ls -Ri /var/lib/pgha/volume/fast")
    wait_until(rehearsed, timeout_s=180, what="the backup is tested", pause_s=1.0)
    assert cluster.status()["backups"]["rehearsal_error"] is None
    assert in_node("ls -Ri /var/lib/pgha/volume/fast") == files
    assert query_cluster(cluster, "TABLE f") == "1"
    assert cluster.status()["verdict"] == "healthy"
    cluster.change(BACKUP_REPO=str(cluster.directory / "another"))
    cluster.inv("apply")
    assert rehearsed() is None


def test_setup_to_refuses_an_empty_cluster_and_its_advice_restores_a_difficult_backup(cluster):
    """The backup has a bad page, an old collation version, and another CPU architecture."""
    cluster.sql("CREATE EXTENSION pg_trgm; CREATE TABLE words (w text)")
    cluster.sql("CREATE INDEX ON words USING gist (w gist_trgm_ops)")
    options = "TEMPLATE template0 LOCALE_PROVIDER libc LOCALE 'en_US.UTF-8'"
    cluster.sql(f"CREATE DATABASE shop {options} COLLATION_VERSION '2.27'")
    cluster.sql("CREATE TABLE bad AS SELECT 1 n; CHECKPOINT")
    file = cluster.sql("SELECT pg_relation_filepath('bad')")
    with Path(cluster.settings.master_volume_postgres_data, "pgdata", file).open("r+b") as page:
        page.seek(4000)
        page.write(b"damage")
    label = write_and_back_up(cluster, 7)
    (stanza,) = cluster.repository.glob("backup/*")
    annotation = f"--stanza={stanza.name} --set={label} --annotation={ARCHITECTURE}=s390x"
    cluster.shell("node-0", f"pgbackrest --config={paths.FIRST.conf} {annotation} annotate")
    cluster.inv("destroy", "--data", "--yes")
    assert "this creates an empty cluster" in cluster.inv("init").stderr
    refusal = cluster.inv("setup", "--to", "latest", check=3).stderr
    restored = cluster.typed(refusal.partition("→ ")[2].splitlines()[0] + " --yes")
    assert restored.code == 0, restored
    assert cluster.sql("TABLE t") == "7"

    said = " ".join(restored.stderr.split())
    assert "words_w_idx is from s390x, and was rebuilt" in said
    sql = re.search(r"Database .shop.: .* from 2.27 .* run: (REINDEX .*? VERSION;)", said)[1]
    psql(cluster.container("node-0"), sql, "shop")
    assert cluster.sql("SELECT 1 FROM pg_database WHERE datcollversion = '2.27'") == ""
    assert "pgha_commit" in cluster.sql("SHOW shared_preload_libraries")
