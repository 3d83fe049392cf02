"""Runs each database command once, on the cluster that all tests share."""

from __future__ import annotations

from urllib.parse import urlsplit

from tests.completion import completes
from tests.extent import first_line
from tests.integration.logins import client_endpoints, endpoints_admitting


@first_line
@completes("db.create db.dump db.load db.list db.delete dsn user.create user.list user.delete")
def test_a_database_can_be_created_dumped_loaded_read_and_deleted(cluster, tmp_path):
    def run(url, sql):
        return cluster.client.docker("exec", cluster.client.name, "psql", "-XAtq", url, "-c", sql)

    key, _, url = cluster.inv("db.create", "once").stdout.strip().partition("=")
    assert key == "DATABASE_URL"
    assert endpoints_admitting(cluster, "once", urlsplit(url).password) == client_endpoints(cluster)
    run(url, "CREATE TABLE t AS SELECT 7 AS n")
    cluster.inv("user.create", "glance", "secret", "--reads", "once")
    cluster.inv("db.dump", "once", str(tmp_path / "dump"))
    run(url, "DROP TABLE t")
    cluster.inv("db.load", "once", str(tmp_path / "dump"))
    reader = cluster.inv("dsn", "once", "--user", "glance", "--read").stdout.strip()
    assert run(f"{reader}&password=secret", "SELECT n, pg_is_in_recovery() FROM t") == "7|t\n"
    users = {each["name"]: each for each in cluster.inv("user.list", "--json").json["users"]}
    assert (users["once"]["owns"], users["glance"]["reads"]) == (["once"], ["once"])
    cluster.inv("db.delete", "once", "--yes")
    assert "once" not in cluster.inv("db.list").stdout
    for role in ("once", "glance"):
        cluster.inv("user.delete", role)


@first_line
def test_a_load_names_the_dumps_collation_and_its_advice_keeps_the_order(cluster, tmp_path):
    def first(database):
        return cluster.inv("psql", database, "-c", "COPY (SELECT min(w) FROM t) TO STDOUT").stdout

    dump = str(tmp_path / "dump")
    cluster.inv("db.create", "words", "--locale", "en_US")
    cluster.inv("db.create", "bytes", "--owner", "words")
    cluster.inv("psql", "words", "-c", "CREATE TABLE t (w) AS VALUES ('Zebra'), ('apple')")
    cluster.inv("db.dump", "words", dump)
    assert "--locale en_US" in cluster.inv("db.load", "bytes", dump).stderr
    assert (first("words"), first("bytes")) == ("apple\n", "Zebra\n")
    cluster.inv("psql", "bytes", "-c", "DROP TABLE t")
    assert "collation" not in cluster.inv("db.load", "bytes", dump, "--locale", "en_US").stderr
    assert first("bytes") == "apple\n"
    assert "another locale" in cluster.inv("db.create", "words", "--locale", "C", check=3).stderr
    assert "LOCALES" in cluster.inv("db.create", "more", "--locale", "de_DE", check=3).stderr
    for name in ("words", "bytes"):
        cluster.inv("db.delete", name, "--yes")
    cluster.inv("user.delete", "words")
