"""What we tell people to type goes through the parser that they will meet."""

from __future__ import annotations

import ast
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from invoke.parser import Parser

from pgha.advice import COMMAND
from pgha.tasks import namespace
from pgha.tasks.invocation import Invocation

SOURCE = Path(__file__).parents[2] / "pgha"
HOW = ("dry_run", "yes", "json", "password")


def parsed(command: str) -> tuple[str, dict[str, object]]:
    *_, context = Parser(namespace.to_contexts()).parse_argv(shlex.split(command)[1:])
    return context.name, context.as_kwargs


def texts() -> Iterator[str]:
    """Yield every text of the source but its docstrings, with `x` for what is filled in."""
    for file in sorted(SOURCE.rglob("*.py")):
        nodes = list(ast.walk(ast.parse(file.read_text())))
        inner = {id(n.value) for n in nodes if isinstance(n, ast.Expr)}
        inner |= {id(v) for n in nodes if isinstance(n, ast.JoinedStr) for v in n.values}
        for node in (n for n in nodes if id(n) not in inner):
            if isinstance(node, ast.JoinedStr):
                yield "".join(v.value if isinstance(v, ast.Constant) else "x" for v in node.values)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield re.sub(r"\{\w*\}", "x", node.value)


ADVICE = sorted({found[0] for text in texts() for found in COMMAND.finditer(text)})


@pytest.mark.parametrize("advice", ADVICE)
def test_advice_parses_and_names_the_callers_cluster(advice: str) -> None:
    typed = Invocation("status", {"env": "prod"}).typed(advice)
    name = advice.split()[1]
    # The sentence goes on with these.
    positional = namespace[name].positional
    task, flags = parsed(" ".join((typed, *positional)))
    assert task == name
    assert flags.get("env", "prod") == ("x" if " -e " in advice else "prod")


def test_every_command_in_a_text_is_found() -> None:
    named = {word for text in texts() for word in re.findall(r"\binv ([a-z][\w.-]*[a-wyz])", text)}
    assert len(ADVICE) > 30
    assert named <= set(namespace.task_names)
    assert all(COMMAND.fullmatch(f"inv {name}") for name in namespace.task_names)


@pytest.mark.parametrize("name", namespace.task_names)
def test_typing_a_command_again_keeps_every_flag(name: str) -> None:
    task = namespace[name]
    arguments = {each.name: each for each in task.get_arguments()}
    flags = {key: True if each.kind is bool else f"a {key}" for key, each in arguments.items()}
    again = Invocation(name, flags, "inv", name, task._defaults()).again()
    kept = {key: value for key, value in parsed(again)[1].items() if key not in HOW}
    assert kept == {key: value for key, value in flags.items() if key not in HOW}


@pytest.mark.parametrize("name", namespace.task_names)
def test_the_cluster_is_never_named_between_a_flag_and_its_value(name: str) -> None:
    caller = Invocation("status", {"env": "prod"})
    for each in namespace[name].get_arguments():
        if each.takes_value and not each.positional and each.name not in ("env", "password"):
            flag = f"--{each.names[0]}"
            assert f" {flag} 'a b'" in caller.typed(f"inv {name} {flag} 'a b'")
