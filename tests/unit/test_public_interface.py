"""Every name that a program could reach in a release still exists, and the API is documented."""

import dataclasses
import inspect
import json
import re
import subprocess
import sys

import pytest

import pgha
from tests.integration.compatibility.releases import check_out
from tests.integration.real_cluster import ROOT
from tools.api_graph import is_from_pgha

RELEASES = (
    "721147317fbf",
    "d96b176f1f16",
    "6c21e23b49cc",
    "6a4403becb51",
    "25e1cd2087b7",
    "1931ff4513e5",
    "b1b3b1cb90e4",
)
TYPES = [name for name in pgha.__all__ if inspect.isclass(getattr(pgha, name))]


def interface_of(checkout):
    words = (sys.executable, "-I", "-B", str(ROOT / "tools/api_graph.py"))
    return json.loads(subprocess.check_output(words, cwd=checkout))


def missing(old, new):
    """Follow both graphs from their roots, so that a type may have another name now."""
    waiting, done = [(root, root, (root,)) for root in ("pgha", "commands")], set()
    while waiting:
        path, kind, successors = waiting.pop(0)
        if (kind, successors) in done:
            continue
        done.add((kind, successors))
        for name, member in old[kind].items():
            found = [new[each][name] for each in successors if name in new[each]]
            if not found:
                yield f"{path}.{name}"
                continue
            parameters = {each for match in found for each in match["parameters"]}
            yield from (f"{path}.{name}({p})" for p in member["parameters"] if p not in parameters)
            kinds = tuple(each for match in found for each in match["types"])
            waiting += ((f"{path}.{name}", each, kinds) for each in member["types"])


@pytest.fixture(scope="module")
def current():
    return interface_of(ROOT)


@pytest.mark.parametrize("release", RELEASES)
def test_no_command_flag_or_attribute_of_a_release_is_missing(release, current, tmp_path):
    assert [*missing(interface_of(check_out(release, tmp_path)), current)] == []


def test_a_renamed_attribute_of_a_returned_type_is_reported(current):
    changed = json.loads(json.dumps(current))
    del changed["pgha.protocol.report.Assignment"]["doors"]
    assert [each.rpartition(".")[2] for each in missing(current, changed)] == ["doors"]


def undocumented(text, names):
    return [name for name in names if not re.search(rf"\b{name}\b", text or "")]


@pytest.mark.parametrize("name", TYPES)
def test_an_exported_type_documents_its_fields_and_parameters(name):
    kind, found = getattr(pgha, name), {}
    # The fields of `Settings` are the variables, which have their own reference.
    if dataclasses.is_dataclass(kind) and name != "Settings":
        fields = (each.name for each in dataclasses.fields(kind) if each.name[0] != "_")
        texts = " ".join(each.__doc__ or "" for each in kind.__mro__)
        found["fields"] = undocumented("" if kind.__doc__.startswith(f"{name}(") else texts, fields)
    for method, function in inspect.getmembers(kind, inspect.isroutine):
        # A `cached_property` counts as a routine too.
        if method[0] != "_" and callable(function) and is_from_pgha(function):
            parameters = (each for each in inspect.signature(function).parameters if each != "self")
            found[method] = undocumented(inspect.getdoc(function), parameters)
    assert {member: names for member, names in found.items() if names} == {}
