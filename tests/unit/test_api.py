"""The Python API matches docs/reference/python.md."""

from __future__ import annotations

import ast
import importlib
import inspect
import pkgutil
import re
import subprocess
import sys
import typing
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
from fabric import Connection

import pgha
from pgha import Cluster, Refused, Secret, Usage
from pgha.cluster import cluster as facade
from pgha.cluster.connections import ClusterAccess
from pgha.operations.restore.recovery_target import parse_target, target_as_text
from pgha.settings import parse
from pgha.status.document import status_of
from pgha.tasks import namespace
from tests.unit.builders import cluster, primary, standby, witness

ROOT = Path(__file__).parents[2]
METHODS = [name for name in vars(Cluster) if name[0] != "_" and callable(getattr(Cluster, name))]


def cluster_with(text: str = "", **more) -> Cluster:
    return Cluster(parse(text, source="t", environ={}), **more)


@pytest.mark.parametrize("command", sorted({*namespace.task_names} - {"help"}))
def test_every_command_has_its_method(command):
    assert re.sub("[.-]", "_", command) in METHODS


def test_each_facade_method_is_only_a_docstring_imports_and_one_call():
    (found,) = (n for n in ast.parse(inspect.getsource(facade)).body if isinstance(n, ast.ClassDef))
    shapes = {
        each.name: [
            type(statement) for statement in each.body if type(statement) is not ast.ImportFrom
        ]
        for each in found.body
        if getattr(each, "name", "") in {*METHODS} - {"load", "close"}
    }
    assert [n for n, s in shapes.items() if s != [ast.Expr, ast.Return]] == []


def pgha_types_in(hint) -> set[type]:
    inner = hint if isinstance(hint, list) else typing.get_args(hint)
    own = {hint} if isinstance(hint, type) and hint.__module__.startswith("pgha") else set()
    return own.union(*map(pgha_types_in, inner))


@pytest.mark.parametrize("method", ["__init__", *METHODS])
def test_every_pgha_type_in_a_method_signature_is_exported(method):
    exported = {name: getattr(pgha, name) for name in pgha.__all__}
    hints = typing.get_type_hints(
        getattr(Cluster, method), localns=exported | {"Connection": Connection}
    )
    assert pgha_types_in([*hints.values()]) <= {*exported.values()}


def test_importing_pgha_does_not_load_fabric_rich_or_jinja2():
    program = (
        "import sys; from pgha import *; print(*{'fabric', 'rich', 'jinja2'} & {*sys.modules})"
    )
    assert subprocess.check_output((sys.executable, "-c", program), text=True) == "\n"


def test_status_exposes_verdict_primary_and_roles_as_strings():
    seen = status_of(cluster(primary("node-0"), standby("node-1"), witness("node-2")))
    assert (seen.verdict, seen.primary) == (seen.as_dict()["verdict"], "node-0")
    assert [node.role for node in seen.nodes] == ["primary", "standby", "witness"]


def test_datetime_recovery_target_keeps_its_microseconds():
    moment = datetime(2026, 3, 4, 5, 6, 7, 890123, timezone(timedelta(hours=5, minutes=30)))
    assert parse_target(target_as_text(moment)).at == moment


@pytest.mark.parametrize(
    ("call", "said"),
    [
        (lambda c: c.restore(datetime(2026, 3, 4), "copy"), "no time zone"),
        (lambda c: c.restore_in_place(datetime(2026, 3, 4)), "no time zone"),
        (lambda c: c.backup("differential"), "'full', 'incremental' or 'due'"),
        (lambda c: c.dsn("odbc"), "one of: uri, service"),
        (lambda c: c.user_passwords({"app": ""}), "password"),
    ],
)
def test_invalid_argument_raises_usage_before_any_host_is_contacted(monkeypatch, call, said):
    monkeypatch.delattr(ClusterAccess, "_open")
    with pytest.raises(Usage, match=said):
        call(cluster_with())


def test_password_callback_may_return_a_plain_str():
    access = cluster_with("MODE=ha\n", ask=lambda question: "sesame")._context.access
    access.credentials.refused.add("node-0")
    assert access._ask_for_sudo_if_refused()
    assert access.credentials.sudo == Secret("sesame")


def test_dsn_method_returns_what_the_command_prints_even_if_no_host_answers(monkeypatch):
    def refuse(*_):
        raise Refused("No host answers.")

    monkeypatch.setattr(ClusterAccess, "ensure_docker_access", refuse)
    assert (
        cluster_with().dsn(user="app", database="shop").startswith("postgresql://app@db:5432/shop?")
    )
    assert cluster_with().dsn("jdbc") == cluster_with().dsn_forms()["jdbc"]


def test_the_manuals_examples_pass_mypy_and_a_misspelt_import_does_not(tmp_path):
    """`bin/test` has checked examples/ before, and has filled mypy's cache."""
    page = (ROOT / "docs/reference/python.md").read_text()
    blocks = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    assert blocks
    for number, text in enumerate(("from pgha import Clustr\n", *blocks)):
        (tmp_path / f"block_{number}.py").write_text(text)
    words = (sys.executable, "-m", "mypy", "--strict", *sorted(tmp_path.glob("*.py")))
    said = subprocess.run(words, cwd=ROOT, capture_output=True, text=True).stdout.splitlines()
    (error,) = (line for line in said if ": error: " in line)
    assert re.search(r'block_0.py:1: .* has no attribute "Clustr"', error)


def test_every_task_can_be_imported_by_its_name_whatever_else_is_imported():
    from pgha import tasks

    for module in pkgutil.iter_modules(tasks.__path__):
        importlib.import_module(f"pgha.tasks.{module.name}")
    for path in tasks.namespace.task_names.keys() - {"changes", "passwords"}:
        assert getattr(tasks, re.sub("[.-]", "_", path)) is tasks.namespace[path], path


def test_every_result_of_a_method_prints_as_a_line_of_its_own():
    methods = inspect.getmembers(pgha.Cluster, inspect.isfunction)
    names = {inspect.signature(method).return_annotation for _, method in methods}
    results = names.intersection(pgha.__all__) - {"Cluster", "Session", "Topology"}
    assert [name for name in results if "__str__" not in vars(getattr(pgha, name))] == []
