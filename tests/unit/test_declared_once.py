"""Each fact about a variable, an image, a command or a remedy has one place in the source."""

import ast
import re
from dataclasses import MISSING, fields
from functools import cache
from pathlib import Path

import pytest

from pgha.node.state import Node
from pgha.operations import policies
from pgha.protocol.releases import V0_6
from pgha.provision.node_keys import value_if_absent
from pgha.settings.fields import Counted, Written
from pgha.settings.variables import BY_NAME, VARIABLES
from tests.unit.pinned.test_pinned import ROWS

PACKAGE = Path(__file__).parents[2] / "pgha"
SOURCES = {file.relative_to(PACKAGE).as_posix(): file.read_text() for file in PACKAGE.rglob("*.py")}
COMMAND = re.compile(r"\binv [a-z]")
TEXT_METHODS = {"split", "partition", "rpartition", "replace", "startswith", "endswith", "strip"}
TEXT_METHODS |= {"removeprefix", "removesuffix", "rstrip", "format", "find"}


@cache
def nodes_of(module):
    return tuple(ast.walk(ast.parse(SOURCES[module])))


def strings_in(node):
    constants = (each.value for each in ast.walk(node) if isinstance(each, ast.Constant))
    return [each for each in constants if isinstance(each, str)]


@pytest.mark.parametrize(
    "module",
    [
        "operations/apply/differences.py",
        "operations/apply/image_release.py",
        "operations/apply/tradeoffs.py",
        "provision/fingerprint.py",
        "settings/as_text.py",
    ],
)
def test_no_table_classifies_variables(module):
    """The two tables that remain map a node's files to the passwords and subnets in them."""
    tables = (n for n in nodes_of(module) if isinstance(n, ast.Dict | ast.Tuple | ast.Set))
    for table in tables:
        words = {word.upper() for text in strings_in(table) for word in text.split()}
        names = {n for n in words & BY_NAME.keys() if not n.endswith(("_PASSWORD", "_SUBNET"))}
        assert len(names) < 3, (table.lineno, names)


@pytest.mark.parametrize("variable", [v for v in VARIABLES if v.key], ids=lambda v: v.name)
def test_a_variables_key_is_a_field_of_the_node_with_the_same_default(variable):
    field = {each.name: each for each in fields(Node)}[variable.key.name]
    if variable.key.written is Written.IF_SET:
        assert field.default is not MISSING
        absent = value_if_absent(variable)
        assert field.default == (tuple(absent) if isinstance(absent, list) else absent)


def test_a_key_that_no_release_wrote_needs_a_later_image():
    released = {key for row in ROWS for node in row["nodes"] for key in node}
    for variable in (v for v in VARIABLES if v.key and v.key.name not in released):
        assert variable.since > V0_6, variable.name
        assert variable.counted is not Counted.ALWAYS, variable.name


def test_a_variable_needs_only_variables_that_exist():
    assert {each.needs for each in VARIABLES if each.needs} <= BY_NAME.keys()


def test_one_module_says_that_an_image_is_too_old():
    assert [name for name, text in SOURCES.items() if "too old" in text] == [
        "protocol/old_images.py"
    ]
    assert sum(text.count("class OldImage") for text in SOURCES.values()) == 1


def test_the_runner_names_no_command():
    names = {each.name for each in vars(policies).values() if isinstance(each, policies.Policy)}
    compared = (n for n in nodes_of("cluster/changing.py") if isinstance(n, ast.Compare))
    for comparison in compared:
        assert not names & {*strings_in(comparison)}, comparison.lineno
        assert "policy.name" not in ast.unparse(comparison), comparison.lineno


def test_every_procedure_passes_a_declared_policy():
    by_name = re.compile(r'changing\.(change|in_turn)(\(\s*|, )"')
    assert [name for name, text in SOURCES.items() if by_name.search(text)] == []


def is_remedy(node):
    """Tell whether an expression is an error's `next`, or has a name that remedies have."""
    name = getattr(node, "attr", None) or getattr(node, "id", None)
    return name in ("remedy", "advice") or (name == "next" and isinstance(node, ast.Attribute))


def text_operations(module):
    for node in nodes_of(module):
        if isinstance(node, ast.Attribute) and node.attr in TEXT_METHODS and is_remedy(node.value):
            yield node
        elif isinstance(node, ast.Compare) and not isinstance(node.ops[0], ast.Is | ast.IsNot):
            sides = (node.left, *node.comparators)
            if any(map(is_remedy, sides)) or any(map(COMMAND.match, strings_in(node))):
                yield node


def test_nothing_splits_searches_or_compares_the_text_of_a_remedy():
    found = [f"{name}:{node.lineno}" for name in SOURCES for node in text_operations(name)]
    assert found == []
    assert "def for_repository(text" not in SOURCES["messages/advice.py"]


def remedies_given(module):
    for node in nodes_of(module):
        if (isinstance(node, ast.keyword) and node.arg in ("next", "remedy")) or (
            isinstance(node, ast.Assign) and any(map(is_remedy, node.targets))
        ):
            yield node.value
        elif isinstance(node, ast.Call) and ast.unparse(node.func) in (
            "Problem",
            "warning",
            "wrong",
        ):
            yield from node.args[3:4]


def test_no_remedy_spells_a_command_as_text():
    """The programs that are sent to other images cannot import `Remedy`."""
    found = [
        f"{name}:{value.lineno}"
        for name in SOURCES
        if not name.startswith("programs/")
        for value in remedies_given(name)
        if any(map(COMMAND.search, strings_in(value)))
    ]
    assert found == []
