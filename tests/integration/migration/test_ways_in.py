"""Each way to create a cluster from another server, once. The lab runs these tests too."""

import pytest

from tests.completion import completes
from tests.extent import first_line
from tests.integration.cli.tour import Project
from tests.integration.migration.moves import LEFT_ON_SOURCE
from tests.integration.plain_server import PASSWORD, plain_server
from tests.integration.real_cluster import ONE_NODE, RealCluster

SHOP = """CREATE DATABASE shop;
\\connect shop
CREATE TABLE orders (id serial PRIMARY KEY); INSERT INTO orders DEFAULT VALUES;"""
ALLOW_REPLICATION = """COPY (SELECT 'host replication all all md5') TO PROGRAM 'cat >> pg_hba.conf';
SELECT pg_reload_conf()"""
ORDERS = "SELECT count(*) FROM orders"


@pytest.fixture
def empty(tmp_path):
    """A project whose cluster does not exist yet."""
    cluster = RealCluster("ways-in", tmp_path, **ONE_NODE)
    try:
        yield Project(cluster, [])
    finally:
        cluster.tear_down()


def run(project, source, words):
    """Run pgha with the source's URL as $URL, and pipe the source's password to it."""
    script = f'echo "$PASSWORD" | pgha {words} --password-file -'
    return project.sh(script, URL=source.uri(), PASSWORD=PASSWORD)


def add_order(source):
    source.sql("INSERT INTO orders DEFAULT VALUES", "shop")


@first_line
@completes("init --from --trial --force --follow --take-over <pipe")
def test_a_trial_copy_is_replaced_by_standbys_that_take_over(empty):
    with plain_server() as source:
        source.sql(SHOP)
        source.sql(ALLOW_REPLICATION)
        empty.cluster.change(POSTGRES_USER="boss")
        run(empty, source, 'init --from "$URL" --trial')
        assert empty.value(ORDERS) == "1"
        empty.sh("pgha stop --yes")
        run(empty, source, 'init --from "$URL" --follow --force --yes')
        add_order(source)
        run(empty, source, 'init --from "$URL" --take-over --yes')
        assert empty.value(ORDERS) == "2"


@completes("setup --from move.start move.cancel move.finish")
def test_a_trial_copy_is_replaced_by_a_move(empty):
    with plain_server() as source:
        source.sql(SHOP)
        run(empty, source, 'setup --from "$URL" --trial --yes')
        assert empty.value(ORDERS) == "1"
        run(empty, source, 'move.start "$URL"shop --yes')
        run(empty, source, "move.cancel --yes")
        assert source.sql(LEFT_ON_SOURCE, "shop") == ""
        run(empty, source, 'move.start "$URL"shop --yes')
        add_order(source)
        run(empty, source, "move.finish --yes")
        assert empty.value(ORDERS) == "2"
