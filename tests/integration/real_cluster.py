"""A cluster of a test's own, made and steered by real `inv` processes."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Self

from pgha.cluster.cluster import Cluster
from pgha.errors import Failed, Unreachable
from pgha.protocol import paths
from pgha.settings.load import VARIABLES, Settings, load
from pgha.settings.topology import topology
from pgha.waiting import Deadline, wait_until
from tests.client.client import Client, Engine, docker
from tests.integration import forked, networks
from tests.integration.follower import Follower, NeedsAPerson
from tests.integration.forked import Done
from tests.integration.image import PREFIX, SOURCE

ROOT = Path(__file__).parents[2]
LIMIT_S = 900.0
BECOMES_S = 300.0
LATE_S = 30.0
LAST_LINES = "150"
# Longer than wal_sender_timeout (5 s), the last to notice that a node hangs.
QUIET_S = 8.0
# For tests of what an operator's command does: nobody takes over and nobody comes back before it.
BY_HAND = {"AUTO_FAILOVER": "off", "AUTO_RECOVERY": "off"}
# With those that everybody knows `status` and `doctor` have something to say of every cluster.
PASSWORDS = {
    name: f"{name.lower()}-of-a-test"
    for name in ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
}
# The clusters on which a command of the present test has failed, was refused or was cut off.
TROUBLED: set[RealCluster] = set()
INVOKE = (sys.executable, "-m", "invoke")


def environment(more: Mapping[str, str] | None = None) -> dict[str, str]:
    """This process's environment without any variable of ours, and with some more."""
    ours = {variable.name for variable in VARIABLES} | {"PGHA_ENV"}
    return {**{k: v for k, v in os.environ.items() if k not in ours}, **(more or {})}


def _without(document: Any, *names: str) -> None:
    """Take these members out of a JSON document, wherever they are."""
    if isinstance(document, dict):
        for name in names:
            document.pop(name, None)
        for value in document.values():
            _without(value, *names)
    elif isinstance(document, list):
        for value in document:
            _without(value, *names)


class RealCluster:
    """One cluster under a name, a subnet and a directory of its own."""

    _opened: Cluster | None = None

    def __init__(self, name: str, directory: Path, **settings: str) -> None:
        self.name = f"{PREFIX}-{name}"
        self._network = number = networks.take()
        self.directory = directory
        self.env = directory / f"{name}.env"
        values = {
            "COMPOSE_PROJECT_NAME": self.name,
            **SOURCE,
            "WITNESS_NODE": "node-2",
            "VOLUME_ROOT": str(directory / "volumes"),
            "POSTGRES_BACKEND_SUBNET": f"10.{number}.0.0/24",
            "POSTGRES_FRONTEND_SUBNET": f"10.{number}.1.0/24",
            "MASTER_IP": f"10.{number}.0.11",
            "STANDBY_IP": f"10.{number}.0.12",
            "WITNESS_IP": f"10.{number}.0.13",
            **{f"STANDBY_{i}_IP": f"10.{number}.0.{12 + i}" for i in range(2, 6)},
            "MEMORY_MB": "2048",
            **PASSWORDS,
            **settings,
        }
        self.env.touch(mode=0o600)
        self._values = values
        self.client = Client(self.change(), f"{self.name}-client")

    def change(self, **settings: str) -> Settings:
        """Write other settings into the file; what is open knows the old ones."""
        self.close()
        self._values |= settings
        self.env.write_text("".join(f"{k}='{v}'\n" for k, v in self._values.items()))
        self.settings: Settings = load(str(self.env), environ={}, cwd=self.directory)
        if hasattr(self, "client"):
            self.client.settings = self.settings
            self.client.topology = topology(self.settings)
        return self.settings

    def set_server(self, **settings: str) -> None:
        """Add these to PostgreSQL's own settings of its users, beside the env file."""
        with self.env.with_suffix(".postgresql.conf").open("a") as file:
            file.writelines(f"{key} = '{value}'\n" for key, value in settings.items())

    def engine(self, node: str) -> Engine:
        """Where the node's container is."""
        return docker

    def text_of(self, node: str, path: str) -> str | None:
        """A file of the node's host; None where there is none."""
        try:
            return Path(path).read_text()
        except FileNotFoundError:
            return None

    def inv(
        self,
        *words: str,
        check: int | None = 0,
        stdin: str = "",
        environ: Mapping[str, str] | None = None,
    ) -> Done:
        """`inv WORDS -e <this cluster>` in the checkout; check: the exit code that it must have."""
        # No variable of ours may win over the file.
        words = (*words, "-e", str(self.env))
        result = forked.inv(words, cwd=ROOT, stdin=stdin, limit_s=LIMIT_S, env=environment(environ))
        if result.code in (1, 3):
            TROUBLED.add(self)
        if check is not None:
            assert result.code == check, f"inv {words}: {result}\n{self.said()}"
        return result

    def said(self) -> str:
        """The end of each container's log, for whoever looks why a command failed."""
        wanted = f"label=io.pgha.cluster={self.name}"
        logs = list[str]()
        for engine in self.engines():
            for name in engine("ps", "-a", "--format", "{{.Names}}", "--filter", wanted).split():
                words = engine.words("logs", "--timestamps", "--tail", LAST_LINES, name)
                done = subprocess.run(words, capture_output=True, text=True, timeout=60.0)
                logs.append(f"== {name}\n{done.stdout}{done.stderr}")
        return "\n".join(logs)

    def cut_off(self, *words: str, at: str, by: signal.Signals) -> Done:
        """`inv WORDS`, sent a signal as soon as it runs a command that contains `at`."""
        return self.interrupted(*words, at=at, by=lambda process: process.send_signal(by))

    def interrupted(
        self, *words: str, at: str, by: Callable[[subprocess.Popen[str]], object]
    ) -> Done:
        """`inv WORDS`, and what happens as soon as it runs a command that contains `at`."""
        process = subprocess.Popen(
            (*INVOKE, *words, "-e", str(self.env)),
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            # One stream, so that no pipe fills up unread.
            stderr=subprocess.STDOUT,
            text=True,
            env=environment({"DEBUG": "1", "PYTHONUNBUFFERED": "1"}),
        )
        assert process.stdout is not None
        TROUBLED.add(self)
        shown: list[str] = []
        for line in process.stdout:
            shown.append(line)
            if "$ " in line and at in line:
                by(process)
                break
        rest, _ = process.communicate(timeout=LIMIT_S)
        said = "".join(shown)
        assert shown, f"inv {words} said nothing"
        assert at in shown[-1], (
            f"inv {words} ended with {process.returncode}, never at {at}: {said}"
        )
        return Done(process.returncode, "", said + rest)

    def status(self) -> dict[str, Any]:
        """What `look` sees. On a busy machine a node may be late: then it is asked again, as an
        operator would who reads that it does not answer."""
        patience = Deadline(LATE_S)
        while True:
            document = self.look()
            if patience.passed or not any(map(_is_late, document["problems"])):
                return document

    def look(self) -> dict[str, Any]:
        """The document of `status --json`, whatever the verdict, without a process for each look:
        the machine has better to do."""
        if self._opened is None:
            self._opened = Cluster.load(str(self.env), environ={}, cwd=self.env.parent)
        document = dict(self._opened.status(patient=True).as_dict())
        return document | {"problems": problems_of(document)}

    def close(self) -> None:
        """End what `status` keeps open."""
        if self._opened is not None:
            self._opened.close()
            self._opened = None

    def fingerprint(self) -> dict[str, Any]:
        """What a refused command must not change."""
        status = self.status()
        _without(status, "lsn", "flush_lsn", "lag_bytes", "replay_lag_s", "sync_state")
        _without(status["backups"], "to", "waiting_segments")  # shipping goes on by itself
        return {
            "containers": self._containers(),
            "networks": self._networks(),
            "roles": self._roles(status["primary"]),
            "status": status,
            # Each under its own key: pytest then names the one that differs first.
            **dict(self._files()),
        }

    def settled(self) -> dict[str, Any]:
        """Its fingerprint once the agents have done what a fault asks of them."""
        seen = self.fingerprint()
        since = time.monotonic()

        def the_same() -> bool:
            nonlocal seen, since
            now = self.fingerprint()
            if now != seen:
                seen, since = now, time.monotonic()
            return time.monotonic() - since > QUIET_S

        wait_until(the_same, timeout_s=BECOMES_S, what=f"{self.name} stays as it is")
        return seen

    def engines(self) -> tuple[Engine, ...]:
        """Every engine that has a node of it."""
        return (docker,)

    def _networks(self) -> list[str]:
        words = ("network", "ls", "--format", "{{.ID}} {{.Name}}", "--filter", f"name={self.name}")
        return sorted(line for engine in self.engines() for line in engine(*words).splitlines())

    def _containers(self) -> list[str]:
        wanted = "{{.Name}} {{.Id}} {{.State.Status}} {{.State.StartedAt}}"
        found = list[str]()
        for engine in self.engines():
            names = engine("ps", "-aq", "--filter", f"label=io.pgha.cluster={self.name}").split()
            if names:
                found += engine("inspect", "--format", wanted, *names).splitlines()
        return sorted(found)

    def _files(self) -> Iterator[tuple[str, str]]:
        """Every file but PostgreSQL's own, and but the one by which an agent tries its disk: that
        may appear after `init` has ended. With their content those that say who is what."""
        for folder, below, files in os.walk(self.directory / "volumes"):
            below[:] = [b for b in below if b not in ("pgdata", "archive")]
            for name in (*below, *files):
                if name in (paths.DISK_CHECK.name, paths.HISTORY_COPY.name):
                    continue
                path = Path(folder, name)
                kept = name in ("state.json", "pool_passwd", "node.json")
                yield str(path), path.read_text() if kept else ""

    def _roles(self, primary: str | None) -> str:
        if primary is None:
            return ""
        sql = "SELECT rolname, rolpassword FROM pg_authid ORDER BY 1"
        words = ("exec", "-u", "postgres", self.container(primary), "psql", "-XAt")
        return self.engine(primary)(
            *words,
            "-p",
            str(self.settings.pgport),
            "-h",
            "/var/run/postgresql",
            "-U",
            self.settings.postgres_user,
            "-c",
            sql,
            "postgres",
        )

    def role(self, node: str) -> str:
        return str(next(n["role"] for n in self.status()["nodes"] if n["name"] == node))

    def becomes(self, *verdicts: str, within_s: float = BECOMES_S) -> dict[str, Any]:
        """Wait until the verdict is one of these; what `status` says then."""

        def judged() -> dict[str, Any]:
            seen = self.status()
            if seen["verdict"] not in verdicts:
                raise Unreachable(f"{seen['verdict']}: {seen['problems']}")
            return seen

        what = f"{self.name} is {' or '.join(verdicts)}"
        try:
            return wait_until(judged, timeout_s=within_s, what=what)
        except Failed as error:
            raise AssertionError(f"{error.message} {error.details}") from None

    def at_home(self) -> Self:
        """Healthy, its primary at home, whatever the last test left."""
        status = self.status()
        if (status["verdict"], status["primary"]) != ("healthy", "node-0"):
            self.follow_advice()
            self.inv("failback")
            self.becomes("healthy")
            assert self.status()["primary"] == "node-0"
        return self

    def follow_advice(self, said: Done | None = None) -> list[str]:
        """Type what `said` and `status` advise until it is healthy; return what was typed."""
        return Follower(self.typed, self.status, f"inv status -e {self.env}").follow(said)

    def is_led_out(self) -> None:
        """If it was ever made, the advice ends in `healthy`, or in what only a person can do."""
        if self._containers():
            with contextlib.suppress(NeedsAPerson):
                self.follow_advice()

    def typed(self, line: str) -> Done:
        """Run a line that we have printed, as it stands."""
        program, *words = shlex.split(line)
        if program == "inv":
            return forked.inv(words, cwd=ROOT, stdin="", limit_s=LIMIT_S, env=environment())
        done = subprocess.run((program, *words), capture_output=True, text=True, timeout=LIMIT_S)
        return Done(done.returncode, done.stdout, done.stderr)

    def container(self, node: str) -> str:
        return topology(self.settings).node(node).container

    def kill(self, node: str) -> None:
        """The node's container dies at once."""
        self.engine(node)("kill", self.container(node))

    def tear_down(self) -> None:
        """Nothing of it is left: containers, networks, directories."""
        TROUBLED.discard(self)
        self.close()
        self.client.remove()
        self.remove_containers(docker)
        self.remove_networks()
        shutil.rmtree(self.directory / "volumes", ignore_errors=True)
        networks.give_back(self._network)

    def remove_networks(self) -> None:
        for network in ("backend", "frontend"):
            docker("network", "rm", f"{self.name}-{network}", check=False)

    def remove_containers(self, engine: Engine) -> None:
        names = engine("ps", "-aq", "--filter", f"label=io.pgha.cluster={self.name}").split()
        if names:
            engine("rm", "-f", *names)


def problems_of(status: Mapping[str, Any]) -> list[Any]:
    """Return the problems, but for news that are no test's: that this machine's own disk is nearly
    full, and that a test's hosts have no backups."""
    always = ("disk-filling", "no-repository")
    left_out = (*always, "disk-low") if status["verdict"] == "healthy" else always
    return [p for p in status["problems"] if p["code"] not in left_out]


def _is_late(problem: Mapping[str, str]) -> bool:
    """Whether a problem may be no more than a busy machine. A host that is gone is not late: there
    nobody began what was asked."""
    slow_engine = (
        problem["code"] == "host-unreachable" and "` timed out after" in problem["message"]
    )
    return slow_engine or problem["code"] in ("node-silent", "primary-unseen")
