"""A field that the query omits would look like an older image's report, and warn of nothing."""

from dataclasses import fields

from pgha.node.postgres.server.activity import QUERY
from pgha.protocol.report import Activity


def test_the_query_reads_every_field_that_comes_from_postgresql():
    unread = {each.name for each in fields(Activity) if f"'{each.name}'," not in QUERY}
    assert unread == {"read_only_in_file"}
