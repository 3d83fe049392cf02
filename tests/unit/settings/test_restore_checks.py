"""The file of SQL checks."""

import pytest

from pgha.messages.errors import Usage
from pgha.settings.restore_checks import parse

FILE = """-- Checks of the shop.

\\connect shop
SET search_path = sales;
-- There are orders;
-- at least one.
SELECT count(*)
FROM orders WHERE note <> ';';
\\c "my blog";
table posts"""


@pytest.mark.parametrize("text", [FILE, "\ufeff" + FILE.replace("\n", "\r\n") + " -- the end"])
def test_each_check_has_its_database_its_comment_and_the_settings_before_it(text):
    orders, posts = parse(text, "prod.checks.sql")
    assert (orders.database, orders.name) == ("shop", "There are orders; at least one.")
    assert orders.script.startswith("SET search_path = sales;\n")
    assert (posts.database, posts.name, "SET" in posts.script) == ("my blog", "table posts", False)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("SELECT 1;", r"1: put `\connect DATABASE`"),
        ("\\c shop\n\\! id", r"2: only `\connect DATABASE`"),
        ("\\c shop\nDELETE FROM orders;", "2: a check must be a query"),
        ("\\c shop\nSELECT 'a;", "2: a quote, parenthesis or comment is not closed"),
    ],
)
def test_a_mistake_is_reported_with_its_line(text, message):
    with pytest.raises(Usage) as error:
        parse(text, "prod.checks.sql")
    assert message in error.value.details[0]
