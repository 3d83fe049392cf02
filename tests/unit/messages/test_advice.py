"""Every command that pgha's messages suggest is accepted by pgha's own parser."""

from __future__ import annotations

import ast
import copy
import json
import pickle
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from invoke.parser import Parser

from pgha.messages.advice import AGAIN, Advice, Remedy, inv, rewrite_advice, with_env_flag
from pgha.tasks import namespace
from pgha.tasks.grammar import grammar
from pgha.tasks.invocation import Invocation

SOURCE = Path(__file__).parents[3] / "pgha"
NOT_REPEATED = ("dry_run", "show_commands", "yes", "json", "password")


def parsed(command: str) -> tuple[str, dict[str, object]]:
    *_, context = Parser(namespace.to_contexts()).parse_argv(shlex.split(command)[1:])
    return context.name, context.as_kwargs


def source_strings() -> Iterator[str]:
    """Yield every string literal in the source except docstrings, with `x` for placeholders."""
    for file in sorted(SOURCE.rglob("*.py")):
        nodes = list(ast.walk(ast.parse(file.read_text())))
        inner = {id(n.value) for n in nodes if isinstance(n, ast.Expr)}
        inner |= {id(v) for n in nodes if isinstance(n, ast.JoinedStr) for v in n.values}
        for node in (n for n in nodes if id(n) not in inner):
            if isinstance(node, ast.JoinedStr):
                yield "".join(v.value if isinstance(v, ast.Constant) else "x" for v in node.values)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield re.sub(r"\{\w*\}", "x", node.value)
            elif isinstance(node, ast.Call) and ast.unparse(node.func) == "inv":
                yield from command_of_call(node)


def command_of_call(call: ast.Call) -> Iterator[str]:
    """Yield the command that a call of `inv` spells, with all its flags and without arguments."""
    if isinstance(call.args[0], ast.Constant):
        name, flags = call.args[0].value, {}
        for each in call.keywords:
            spelled = inv(name, **{each.arg: True}).split()[-1] if each.arg != "env" else "-e"
            takes_value = grammar()[name][spelled]
            flags[each.arg] = "x" if takes_value else True
        yield inv(name, **flags)


def commands_in(text: str) -> list[Advice]:
    found = []
    rewrite_advice(text, grammar(), lambda advice: found.append(advice) or "")
    return found


ADVICE = sorted({advice.shown() for text in source_strings() for advice in commands_in(text)})


@pytest.mark.parametrize("advice", ADVICE)
def test_suggested_command_parses_and_has_the_callers_env_flag(advice: str) -> None:
    typed = Invocation("status", {"env": "prod"}).typed(advice)
    name = advice.split()[1]
    # In a message, the positional arguments follow as part of the sentence.
    positional = namespace[name].positional
    task, flags = parsed(" ".join((typed, *positional)))
    assert task == name
    assert flags.get("env", "prod") == ("x" if " -e " in advice else "prod")


def test_every_command_named_in_a_message_exists() -> None:
    named = {
        word
        for text in source_strings()
        for word in re.findall(r"\binv ([a-z][\w.-]*[a-wyz])", text)
    }
    assert len(ADVICE) > 30
    assert named <= set(namespace.task_names)


def test_no_suggested_command_has_an_unknown_flag() -> None:
    for text in source_strings():
        assert not re.search(r"\0 --?[a-z]", rewrite_advice(text, grammar(), lambda _: "\0")), text


def test_a_remedy_is_a_string_that_is_rendered_for_each_program() -> None:
    remedy = Remedy("mount the disk").then(inv("drain", "db1", end=True)).then(inv("start"))
    assert json.dumps(remedy) == '"mount the disk, then inv drain db1 --end, then inv start"'
    assert Invocation("status", {"env": "prod"}, "fab", "db.status").typed(remedy) == (
        "mount the disk, then fab db.drain -e prod db1 --end, then fab db.start -e prod"
    )
    alert = with_env_flag(remedy, "prod", program="pgha")
    assert alert.endswith("then pgha start -e prod")
    assert Remedy(alert).commands == remedy.commands
    assert [step.command for step in remedy.steps] == [None, *remedy.commands]


@pytest.mark.parametrize("clone", [copy.deepcopy, lambda each: pickle.loads(pickle.dumps(each))])
def test_a_copy_of_a_remedy_keeps_its_parts(clone) -> None:
    remedy = inv("build").then(AGAIN)
    assert (clone(remedy), clone(remedy).parts) == (remedy, remedy.parts)


def test_suggested_command_keeps_its_own_env_flag() -> None:
    text = "Then inv recovery -e 'my copy' --node x: it helps. See inv status."
    assert commands_in(text) == [Advice("recovery", ("--node", "x"), "my copy"), Advice("status")]
    assert Invocation("status", {"env": "prod"}, "fab", "db.status").typed(text) == (
        "Then fab db.recovery --node x -e 'my copy': it helps. See fab db.status -e prod."
    )


@pytest.mark.parametrize(
    ("typed", "advised"),
    [
        ("-e prod status", "pgha status -e prod"),
        ("-e init status --json", "pgha status -e init --json"),
        ("--to node-1 failover -e prod", "pgha failover --to node-1 -e prod"),
        ("-e prod user.create bob secret", "pgha --help user.create"),
        ("-e prod", "pgha --list"),
    ],
)
def test_flags_before_the_command_get_a_corrected_command_line_as_advice(
    typed: str, advised: str
) -> None:
    words = (sys.executable, "-m", "pgha.tasks.program", *typed.split())
    done = subprocess.run(words, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (2, f"→ {advised}")


@pytest.mark.parametrize("name", namespace.task_names)
def test_repeated_command_line_keeps_every_task_specific_flag(name: str) -> None:
    task = namespace[name]
    arguments = {each.name: each for each in task.get_arguments()}
    flags = {key: True if each.kind is bool else f"a {key}" for key, each in arguments.items()}
    flags |= {key: ["one", "two"] for key, each in arguments.items() if each.kind is list}
    again = Invocation(name, flags, "inv", name, task._defaults()).again()
    kept = {key: value for key, value in parsed(again)[1].items() if key not in NOT_REPEATED}
    assert kept == {key: value for key, value in flags.items() if key not in NOT_REPEATED}


@pytest.mark.parametrize("name", namespace.task_names)
def test_env_flag_is_never_inserted_between_a_flag_and_its_value(name: str) -> None:
    caller = Invocation("status", {"env": "prod"})
    for each in namespace[name].get_arguments():
        if each.takes_value and not each.positional and each.name not in ("env", "password"):
            flag = f"--{each.names[0]}"
            assert f" {flag} 'a b'" in caller.typed(f"inv {name} {flag} 'a b'")
