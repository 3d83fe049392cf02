"""Undoing accidental bulk changes that real ORMs make in a loop, between other writes.

The expected result is a twin database in which the accident never happened.
"""

from pathlib import Path

import pytest

from tests.applications.framework_image import run, write_env_file
from tests.applications.writers import build
from tests.extent import SOAK, repetitions
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import ONE_NODE, RealCluster

# For each framework: the program, and the table and column that it changes by accident.
APPLICATIONS = {
    "django": (("python3", "/frameworks/django_accidents.py"), "auth_user", "email"),
    "rails": (("ruby", "/frameworks/rails_accidents.rb"), "posts", "title"),
}
ROWS = r"""SELECT format('SELECT %L, count(*), md5(array_agg(t::text ORDER BY t::text)::text)
  FROM %1$I t', relname) FROM pg_stat_user_tables
WHERE relname NOT IN ('django_migrations', 'ar_internal_metadata') ORDER BY relname \gexec"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    place = tmp_path_factory.mktemp("accidents")
    made = RealCluster("accidents", place, BACKUP_REPO=str(place / "repository"), **ONE_NODE)
    try:
        build(made.settings)
        made.inv("init")
        made.inv("backup")
        yield made
    finally:
        made.tear_down()


@pytest.mark.parametrize("name", repetitions(("rails", "django"), first=1))
def test_undo_reverts_an_orms_accidental_update_and_delete_loops(cluster, name, tmp_path):
    (program, table, column), twin = APPLICATIONS[name], f"{name}_twin"
    network = cluster.client.topology.frontend_network
    files = {each: write_env_file(cluster, each, "--inside") for each in (name, twin)}

    def does(*words):
        run(cluster, files[name], *program, *words, network=network)
        run(cluster, files[twin], *program, *words, "skipped", network=network)

    def is_like_its_twin():
        ours, theirs = (query_cluster(cluster, ROWS, each) for each in files)
        return ours == theirs

    def undo(line):
        made = cluster.typed(f"{line.replace(' undo-', f' {tmp_path}/undo-')} --json").json
        assert made.get("count") == 137, made
        cluster.inv("psql", name, stdin=Path(made["file"]).read_text())

    does("seed")
    does("update")
    assert not is_like_its_twin()
    flags = f"--since 1h --table {table} --column {column} --write undo-1.sql -e {cluster.env}"
    undo(f"inv undo {name} {flags}")
    assert is_like_its_twin()

    if not SOAK:
        return  # tests/integration/undo/test_undo.py also undoes a loop of deletes.
    does("delete")
    assert not is_like_its_twin()
    bursts = cluster.inv("changes", name, "--action", "deleted", "--json").json["bursts"]
    # No foreign key ties Rails' join table to the posts, so it is listed as a separate burst.
    (burst,) = (each for each in bursts if "--table posts_tags" not in each["next"])
    undo(burst["next"])
    assert is_like_its_twin()
