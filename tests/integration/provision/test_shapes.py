"""The reset of a shape, on which most other files rely."""

from tests.integration.queries import sql
from tests.integration.real_cluster import ONE_NODE


def test_nothing_of_the_previous_test_is_left(shapes):
    with shapes.fresh(ONE_NODE) as first:
        sql(first, "node-0", "CREATE TABLE left_over ()")
        first.change(LOG_MAX_MB="7")
        first.set_postgres_settings(work_mem="7MB")
        first.client.user = "other"
    with shapes.fresh(ONE_NODE) as second:
        assert second.name == first.name
        assert second.client.psql("SELECT to_regclass('left_over')") == ""
        assert second.inv("apply", "--dry-run", "--json").json["steps"] == []
