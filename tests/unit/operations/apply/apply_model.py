"""A cluster model with what `apply` changes: files, the loaded copies of them, and containers.

It executes the planned commands, so it detects a changed file that no program reloads.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import dataclass, field, replace

from pgha.commands import pgpool, scram
from pgha.commands.base import Command
from pgha.commands.standby_limits import STANDBY_MINIMUM_SETTINGS
from pgha.messages.errors import CommandFailed, PghaError
from pgha.operations.apply.differences import (
    LOGIN_RULES,
    PGPOOL,
    POOL_RULES,
    node_values,
    server_values,
    values_of,
)
from pgha.operations.apply.repair import plan_interrupted_restart
from pgha.operations.apply.rounds import MAX_ROUNDS, next_round, node_diffs
from pgha.operations.execute import Listener, execute
from pgha.operations.plan import Run
from pgha.protocol import paths
from pgha.provision.actual import (
    ActualNode,
    ActualPooler,
    desired_container_options,
    desired_pooler_options,
)
from pgha.provision.certificate_updates import CERTIFICATE
from pgha.provision.container import Provision
from pgha.provision.files import PGHA_DIR, File
from pgha.provision.pooler import CA
from pgha.provision.pooler import CONFIG as POOLER
from pgha.provision.pooler import RULES as POOLER_RULES
from pgha.provision.shared import AUTHORITY
from pgha.status.state import ContainerStatus
from tests.unit.model import InvariantViolated, Model, ModelNode, SimulatedCrash

RULES = f"{PGHA_DIR}/pg_hba.conf"
AT_START = ("shared_buffers", "port", "archive_mode", *STANDBY_MINIMUM_SETTINGS)


@dataclass
class Machine:
    """A node's disk and containers.

    read: for each program, the files as it last loaded them.
    """

    was: ActualNode
    files: dict[str, str]
    made: dict[str, str]
    image: str
    pooler: ActualPooler | None
    before: bool = False
    read: dict[str, dict[str, str]] = field(default_factory=dict)

    def record_reload(self, *programs: str) -> None:
        self.read |= {program: dict(self.files) for program in programs}


class ApplyModel(Model):
    """A model of a cluster on which `apply` runs.

    settings, certificates, image: what the operator's files specify.
    fails: a substring of the command that is to fail once.
    left: how many more commands and verbs run before the command is interrupted.
    """

    fails = ""
    left: int | None = None

    def load_nodes(self, now: dict[str, ActualNode]) -> ApplyModel:
        # A fence that has to kill PostgreSQL is covered by test_simulation.py.
        self.clean_fences = 1.0
        self.verifiers = dict(now[self.topology.home].verifiers)
        self.machines = {
            name: Machine(a, dict(a.files), dict(a.made), a.image, a.pooler)
            for name, a in now.items()
        }
        for machine in self.machines.values():
            machine.record_reload("start", "postgres", "pgpool", "agent", "pooler")
        return self

    def edit(self, settings: Provision, certificates: tuple[File, ...], image: str) -> None:
        self.settings, self.certificates, self.image = settings, certificates, image

    def actual(self) -> dict[str, ActualNode]:
        return {name: self._actual(self.nodes[name], m) for name, m in self.machines.items()}

    def _actual(self, node: ModelNode, machine: Machine) -> ActualNode:
        started, read = (server_values(machine.read[p]) for p in ("start", "postgres"))
        waiting = (name for name in AT_START if started.get(name) != read.get(name))
        return replace(
            machine.was,
            runs=node.up,
            made=dict(machine.made),
            image=machine.image if machine.made else "",
            newest=self.image,
            before=machine.before,
            files=dict(machine.files),
            contexts=dict.fromkeys(AT_START, "postmaster") if node.runs else {},
            waiting=frozenset(waiting if node.runs else ()),
            verifiers=dict(self.verifiers) if node.runs else {},
            pooler=machine.pooler,
        )

    # The loop of `apply`, as the real command runs it

    def plan(self):
        now = self.actual()
        lacking = {
            name: self.certificates
            for name, node in now.items()
            if any(node.files.get(f.path) != f.content.reveal() for f in self.certificates)
        }
        pairs = node_diffs(self.settings, now, lacking)
        return next_round(self.whole(), self.settings, pairs, lacking)

    def apply(self) -> None:
        """Run `apply` to its end.

        Raises Cut if interrupted, and the command's own errors.
        """
        if resumed := plan_interrupted_restart(self.whole()):
            (turn,) = resumed.turns
            self._carry_out(turn.operation, turn.hold)
        for _ in range(MAX_ROUNDS):
            due = self.plan()
            for turn in due.work.turns:
                try:
                    self._carry_out(turn.operation, turn.hold)
                except PghaError:
                    if turn.undo is not None:
                        self._carry_out(turn.undo, turn.hold)
                    raise
            if due.last:
                return
        raise InvariantViolated("the rounds do not end")

    def _carry_out(self, operation, hold: bool) -> None:
        with self.held() if hold else nullcontext():
            state = self.whole()
            execute(operation(state), state, self, Listener())

    def act(self, step, state):
        if not isinstance(step.action, Run):
            self._check_and_inject_faults(step.action.name)
            self._secrets = step.action.secrets
            return super().act(step, state)
        self.tick()
        for command in step.action.commands:
            self._check_and_inject_faults(" ".join(command.words))
            self._command(self.nodes[step.node], self.machines[step.node], command)
        return None

    def _check_and_inject_faults(self, what: str) -> None:
        self.check()
        self.check_tls()
        if self.fails and self.fails in what:
            self.fails = ""
            raise CommandFailed("It failed.", status=1)
        if self.left is not None:
            self.left -= 1
            if self.left < 0:
                self.left = None
                raise SimulatedCrash

    def _command(self, node: ModelNode, machine: Machine, command: Command) -> None:
        words = command.words
        if {"prepare", "reload", "reload-pooler"} & {*words}:
            files = json.loads(command.stdin.reveal())["files"]
            machine.files |= {file["path"]: file["content"] for file in files}
            if "reload" in words:
                machine.record_reload("postgres", *["agent"] * (str(paths.AGENT) in words))
            if str(pgpool.PID_FILE) in words:
                machine.read["pgpool"][POOL_RULES] = machine.files[POOL_RULES]
            if "reload-pooler" in words:
                machine.record_reload("pooler")
        elif "pgha-write_lines" in words:
            lines = command.stdin.reveal().splitlines(keepends=True)
            machine.files |= zip(words[words.index("pgha-write_lines") + 1 :], lines, strict=True)
        elif "exec" in words[:3]:
            if words[-3:-1] == ("rm", "-f"):
                machine.files.pop(words[-1], None)
        elif any(word.endswith("-pooler") for word in words):
            self._run_pooler_command(node, machine, words)
        else:
            self._run_container_command(node, machine, words)

    def _run_pooler_command(
        self, node: ModelNode, machine: Machine, words: tuple[str, ...]
    ) -> None:
        if "rm" in words:
            machine.pooler = None
        elif "wait" in words:
            machine.pooler = replace(machine.pooler, runs=False)
        elif "run" in words:
            made = desired_pooler_options(self.settings, self.settings.topology.node(node.name))
            machine.pooler = ActualPooler(True, self.image, made)
            machine.record_reload("pooler")

    def _run_container_command(
        self, node: ModelNode, machine: Machine, words: tuple[str, ...]
    ) -> None:
        match words[2]:
            case "stop":
                self.stop_container(node.name)
            case "rename":
                assert not machine.before, "its name is taken"
                machine.before, machine.made = True, {}
                node.container = ContainerStatus.MISSING
            case "create":
                assert not machine.made, "its name is taken"
                machine.made = desired_container_options(
                    self.settings, self.settings.topology.node(node.name)
                )
                machine.image, node.container = self.image, ContainerStatus.STOPPED
            case "rm":
                machine.before = False
            case "start":
                self.start_container(node.name)

    def start_container(self, name: str) -> None:
        if self.nodes[name].container is ContainerStatus.STOPPED:
            self.machines[name].record_reload("start", "postgres", "pgpool", "agent")
        super().start_container(name)

    def _start_missing_processes(self, node: ModelNode) -> None:
        """Start missing processes and, as an agent does, route Pgpool-II to the primary."""
        closed = node.door is None
        super()._start_missing_processes(node)
        if hasattr(self, "machines") and node.door is not None and not node.held:
            if closed:
                self.machines[node.name].record_reload("pgpool")
            for primary in (n.name for n in self.nodes.values() if n.is_primary):
                node.door = (primary, (primary,))

    def _launch(self, node: ModelNode) -> None:
        if hasattr(self, "machines") and not node.runs:
            self.machines[node.name].record_reload("start", "postgres")
        super()._launch(node)

    def _verb_steer(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        if node.door is None:
            self.machines[node.name].record_reload("pgpool")
        yield from super()._verb_steer(node, args)

    def _verb_sql_user_password(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        self.verifiers[args["name"]] = scram.verifier(self._secrets["password"].reveal(), b"s", 1)
        yield

    def _verb_door_user_set(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        yield

    _verb_pause_clients = _verb_door_user_set

    def _report(self, node: ModelNode):
        pooler = self.machines[node.name].pooler if hasattr(self, "machines") else None
        return replace(super()._report(node), pooler=pooler and pooler.runs)

    # Invariants

    def check_tls(self) -> None:
        """Check that every running Pgpool-II and pooler can connect to the primary."""
        for primary in (n for n in self.nodes.values() if n.is_primary):
            server = self.machines[primary.name].read["postgres"]
            insists = "hostssl" in server[RULES]
            for name, machine in self.machines.items():
                if self.nodes[name].door is not None:
                    _check_pgpool(name, machine.read["pgpool"], server, insists)
                if machine.pooler and machine.pooler.runs:
                    uses = values_of(machine.read["pooler"][POOLER]).get("server_tls_sslmode")
                    offers = server_values(server).get("ssl") == "on"
                    trusts = offers and machine.read["pooler"].get(CA) == server.get(AUTHORITY)
                    if not trusts if uses == "verify-ca" else insists:
                        raise InvariantViolated(f"{name}'s pooler does not reach {primary.name}")

    def unread(self) -> list[str]:
        """Return the programs that run with settings which differ from their files."""
        views = {
            "start": lambda files: [server_values(files).get(name) for name in AT_START],
            "postgres": lambda files: (
                server_values(files),
                [files.get(path) for path in (*LOGIN_RULES, CERTIFICATE)],
            ),
            "pgpool": lambda files: (files[PGPOOL], files[POOL_RULES]),
            "agent": lambda files: {**node_values(files), "settings": "", "inside": ""},
            "pooler": lambda files: (files.get(POOLER), files.get(POOLER_RULES)),
        }
        return [
            f"{program} on {name}"
            for name, machine in self.machines.items()
            for program, view in views.items()
            if (program != "pooler" or machine.pooler)
            and (program not in ("start", "postgres") or self.nodes[name].runs)
            and view(machine.read[program]) != view(machine.files)
        ]


def _check_pgpool(name: str, read: dict[str, str], server: dict[str, str], insists: bool) -> None:
    values = values_of(read[PGPOOL])
    if insists and values.get("ssl") != "on":
        raise InvariantViolated(f"Pgpool-II on {name} uses no TLS, and the primary insists on it")
    if "ssl_ca_cert" in values and read.get(AUTHORITY) != server.get(AUTHORITY):
        raise InvariantViolated(f"Pgpool-II on {name} does not trust the primary")
