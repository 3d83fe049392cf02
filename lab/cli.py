"""The command line of `bin/lab`.

Errors are printed in the same format as pgha's.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections.abc import Callable, Sequence

from lab.lab import HostStatus, Lab
from lab.layout import MAX_HOSTS, MIN_HOSTS
from pgha.messages.errors import PghaError
from pgha.messages.shown import format_seconds
from pgha.tasks.interrupts import Interrupted, handle_signals, unwrap_interrupts
from pgha.tasks.terminal import rich_console

_NAME_HELP = "which lab, where there are several"
# The arguments and the help text of each fault.
_FAULTS = {
    "kill": ("NODE", "dead at once, as without power"),
    "pause": ("NODE", "stalled: its network answers, none of its processes does"),
    "isolate": ("NODE", "no link: its address is gone"),
    "silence": ("NODE", "the link is there, and every packet vanishes, both ways"),
    "cut": ("A B", "packets between two hosts vanish (--one-way: from A to B only)"),
    "delay": ("MS", "packets between any two hosts take so many milliseconds there and back"),
    "restart": ("NODE", "rebooted, in order"),
    "heal": ("[NODE]", "every fault of a host, or of all, is undone"),
}


def main(words: Sequence[str]) -> int:
    """Run one command, and return its exit code as in docs/reference/json.md."""
    parsed = _parser().parse_args(words)
    try:
        with handle_signals(), unwrap_interrupts():
            run: Callable[[argparse.Namespace], int] = parsed.run
            return run(parsed)
    except PghaError as error:
        _print_error(error)
        return error.exit_code
    except Interrupted:
        _print_error(PghaError("Interrupted: the same command again finishes the work."))
        return 1


def _print_error(error: PghaError) -> None:
    for line in (error.message, *(f"  {detail}" for detail in error.details)):
        print(line, file=sys.stderr)
    if error.next:
        print(f"→ {error.next}", file=sys.stderr)


def _print_message(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def _lab(parsed: argparse.Namespace) -> Lab:
    return Lab(parsed.name, report=_print_message)


def _run_up(parsed: argparse.Namespace) -> int:
    began = time.monotonic()
    lab = _lab(parsed)
    changed = lab.up(parsed.hosts, bare=parsed.bare, rented=parsed.rented)
    took = f" ({format_seconds(time.monotonic() - began)})" if changed else ""
    _print_message(
        f"The lab «{lab.name}» is up{took}: {parsed.hosts} hosts, a registry, "
        f"{_env_file_name(lab)}."
    )
    include = f'Include "{lab.files.ssh_config}"'
    _print_message(f"For the tutorial, make this the first line of ~/.ssh/config: {include}")
    both = f"inv build -e {lab.name} && inv init -e {lab.name}"
    _print_message(f"→ inv setup -e {lab.name}" if parsed.bare or parsed.rented else f"→ {both}")
    return 0


def _env_file_name(lab: Lab) -> str:
    return f"env/{lab.files.env.name}"


def _run_down(parsed: argparse.Namespace) -> int:
    lab = _lab(parsed)
    was = lab.down()
    _print_message(f"The lab «{lab.name}» is gone." if was else f"There is no lab «{lab.name}».")
    return 0


def _run_status(parsed: argparse.Namespace) -> int:
    _print_hosts(_lab(parsed).status())
    return 0


def _print_hosts(rows: Sequence[HostStatus]) -> None:
    from rich.table import Table

    table = Table("host", "state", "address", "faults", box=None, pad_edge=False)
    for row in rows:
        table.add_row(row.host, row.state, row.address, row.faults)
    rich_console(sys.stdout).print(table)


def _run_ssh(parsed: argparse.Namespace) -> int:
    command = _lab(parsed).ssh(parsed.node, *parsed.words)
    os.execvp(command.words[0], command.words)


def _run_fault(parsed: argparse.Namespace) -> int:
    lab, kind = _lab(parsed), parsed.kind
    if kind == "cut":
        lab.cut(parsed.a, parsed.b, one_way=parsed.one_way)
        how = f"hears nothing of {parsed.a}" if parsed.one_way else f"and {parsed.a} are cut apart"
        _print_message(f"{parsed.b} {how}.")
        return 0
    if kind == "delay":
        lab.delay(parsed.ms)
        _print_message(f"The hosts are {parsed.ms} ms away from one another.")
        return 0
    verb: Callable[[str | None], None] = getattr(lab, kind)
    verb(parsed.node)
    done = {"heal": "healed", "kill": "dead", "pause": "paused", "isolate": "isolated"}
    done |= {"silence": "silent", "restart": "up again"}
    _print_message(f"{parsed.node or 'Every host'} is {done[kind]}.")
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="bin/lab",
        description="Docker hosts on this machine, to learn the tool on, and to break."
        " docs/guides/lab.md has more.",
    )
    parser.add_argument("--name", default="lab", help=_NAME_HELP)
    commands = parser.add_subparsers(metavar="COMMAND", required=True)
    up = _add_command(commands, "up", _run_up, "make the hosts, a registry and env/NAME.env")
    up.add_argument("--hosts", type=int, default=3, help=f"{MIN_HOSTS} to {MAX_HOSTS}; default: 3")
    up.add_argument("--bare", action="store_true", help="new hosts have no Docker yet")
    up.add_argument("--rented", action="store_true", help="bare, with a public and a private side")
    _add_command(commands, "down", _run_down, "remove the lab and all that is in it")
    _add_command(commands, "status", _run_status, "show each host and its faults")
    ssh = _add_command(commands, "ssh", _run_ssh, "sign on to a host, or run a command there")
    ssh.add_argument("node", metavar="NODE")
    ssh.add_argument("words", metavar="WORD", nargs=argparse.REMAINDER)
    fault = commands.add_parser("fault", help="break a host or a link, and heal it")
    _add_name_option(fault)
    kinds = fault.add_subparsers(metavar="FAULT", required=True)
    for kind, (shown, text) in _FAULTS.items():
        each = _add_command(kinds, kind, _run_fault, text)
        each.set_defaults(kind=kind)
        if kind == "cut":
            each.add_argument("a", metavar="A")
            each.add_argument("b", metavar="B")
            each.add_argument("--one-way", action="store_true", help="only from A to B")
        elif kind == "delay":
            each.add_argument("ms", metavar="MS", type=int)
        else:
            optional = "?" if shown.startswith("[") else None
            each.add_argument("node", metavar="NODE", nargs=optional)
    return parser


def _add_command(
    commands: argparse._SubParsersAction[argparse.ArgumentParser],
    name: str,
    run: Callable[[argparse.Namespace], int],
    text: str,
) -> argparse.ArgumentParser:
    command = commands.add_parser(name, help=text, description=text[0].upper() + text[1:] + ".")
    _add_name_option(command)
    command.set_defaults(run=run)
    return command


def _add_name_option(parser: argparse.ArgumentParser) -> None:
    # Accept --name at any position. Only the outermost parser sets a default.
    parser.add_argument("--name", default=argparse.SUPPRESS, help=_NAME_HELP)
