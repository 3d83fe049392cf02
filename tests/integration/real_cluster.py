"""A real cluster for one test, created and controlled by real `inv` processes."""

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
from pgha.images.kept import KEPT_LABEL
from pgha.messages.errors import Failed, Unreachable
from pgha.protocol import paths
from pgha.provision.pre_upgrade import as_repository_name
from pgha.settings.load import VARIABLES, Settings, load
from pgha.settings.topology import topology
from pgha.waiting import Deadline, wait_until
from tests.client.client import Client, Engine, docker
from tests.integration import forked, networks
from tests.integration.follower import AdviceFollower, NeedsAPerson
from tests.integration.forked import Done
from tests.integration.hosts.accounts import SUDO_PASSWORD
from tests.integration.image import PREFIX, SOURCE
from tests.integration.terminal import at_a_terminal, read_until
from tests.over_ssh import operators_variables

ONE_NODE = {"STANDBY_NODE": "", "WITNESS_NODE": ""}

ROOT = Path(__file__).parents[2]
LIMIT_S = 900.0
VERDICT_WAIT_S = 300.0
SLOW_NODE_RETRY_S = 30.0
# Each status costs every node a query, and so slows the recovery that is being waited for.
STATUS_PAUSE_S = 0.5
LAST_LINES = "150"
# Longer than wal_sender_timeout (5 s), which is the slowest detector of a hanging node.
QUIET_S = 8.0
# Settings for tests of manual commands: no automatic failover or recovery can act first.
NO_AUTOMATION = {"AUTO_FAILOVER": "off", "AUTO_RECOVERY": "off"}
# With the well-known default passwords, `status` and `doctor` would warn about every cluster.
PASSWORDS = {
    name: f"{name.lower()}-of-a-test"
    for name in ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
}
# The clusters on which a command of the current test has failed, was refused or was interrupted.
CLUSTERS_WITH_FAILED_COMMANDS: set[RealCluster] = set()
INVOKE = (sys.executable, "-m", "invoke")


def environment(more: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return this process's environment without pgha's variables, plus those in `more`.

    It has the sudo password if the current test goes over SSH.
    """
    ours = {variable.name for variable in VARIABLES} | {"PGHA_ENV"}
    inherited = {k: v for k, v in os.environ.items() if k not in ours}
    return {**inherited, **operators_variables(), **(more or {})}


def _remove_keys(document: Any, *names: str) -> None:
    """Remove these keys from a JSON document, at any depth."""
    if isinstance(document, dict):
        for name in names:
            document.pop(name, None)
        for value in document.values():
            _remove_keys(value, *names)
    elif isinstance(document, list):
        for value in document:
            _remove_keys(value, *names)


class RealCluster:
    """One test cluster, with its own name, subnet and directory."""

    _opened: Cluster | None = None
    # What a user types to name the first host; nothing for this machine.
    ssh_destination = ""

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
            **({} if settings.get("MODE") == "ha" else {"SUDO_PASSWORD": SUDO_PASSWORD}),
            **settings,
        }
        self.env.touch(mode=0o600)
        self._values = values
        self.client = Client(self.change(), f"{self.name}-client")

    def change(self, **settings: str) -> Settings:
        """Change settings in the env file, and close the open `Cluster`, which has the old ones."""
        self.close()
        self._values |= settings
        self.env.write_text("".join(f"{k}='{v}'\n" for k, v in self._values.items()))
        self.settings: Settings = load(str(self.env), environ={}, cwd=self.directory)
        if hasattr(self, "client"):
            self.client.settings = self.settings
            self.client.topology = topology(self.settings)
        return self.settings

    def set_postgres_settings(self, **settings: str) -> None:
        """Append PostgreSQL settings to the user's postgresql.conf next to the env file."""
        with self.env.with_suffix(".postgresql.conf").open("a") as file:
            file.writelines(f"{key} = '{value}'\n" for key, value in settings.items())

    def engine(self, node: str) -> Engine:
        """Return the Docker engine that runs the node's container."""
        return docker

    def text_of(self, node: str, path: str) -> str | None:
        """Return the text of a file on the node's host; None if it does not exist."""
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
        """Run `inv WORDS -e <this cluster>` in the checkout.

        check: the expected exit code; None accepts any.
        """
        # No pgha variable from the environment may override the env file.
        words = (*words, "-e", str(self.env))
        result = forked.inv(words, cwd=ROOT, stdin=stdin, limit_s=LIMIT_S, env=environment(environ))
        if result.code in (1, 3):
            CLUSTERS_WITH_FAILED_COMMANDS.add(self)
        if check is not None:
            assert result.code == check, f"inv {words}: {result}\n{self.said()}"
        return result

    def said(self) -> str:
        """Return the end of each container's log, for diagnosing a failed command."""
        wanted = f"label=io.pgha.cluster={self.name}"
        logs = list[str]()
        for engine in self.engines():
            for name in engine("ps", "-a", "--format", "{{.Names}}", "--filter", wanted).split():
                words = engine.words("logs", "--timestamps", "--tail", LAST_LINES, name)
                done = subprocess.run(words, capture_output=True, text=True, timeout=60.0)
                logs.append(f"== {name}\n{done.stdout}{done.stderr}")
        return "\n".join(logs)

    def interrupt_with_signal(self, *words: str, at: str, by: signal.Signals) -> Done:
        """Run `inv WORDS`, and send it a signal once it runs a command that contains `at`."""
        return self.interrupted(*words, at=at, by=lambda process: process.send_signal(by))

    def interrupted(
        self, *words: str, at: str, by: Callable[[subprocess.Popen[str]], object]
    ) -> Done:
        """Run `inv WORDS`, and call `by` on the process once it runs a command containing `at`."""
        process = subprocess.Popen(
            (*INVOKE, *words, "-e", str(self.env)),
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            # Use one stream, so that no unread pipe can fill up.
            stderr=subprocess.STDOUT,
            text=True,
            env=environment({"DEBUG": "1", "PYTHONUNBUFFERED": "1"}),
        )
        assert process.stdout is not None
        CLUSTERS_WITH_FAILED_COMMANDS.add(self)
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
        """Return the status document, retrying while a node seems merely slow.

        On a busy machine a node may time out, and an operator would then ask again too.
        """
        patience = Deadline(SLOW_NODE_RETRY_S)
        while True:
            document = self.look()
            if patience.passed or not any(map(_may_be_caused_by_load, document["problems"])):
                return document
            time.sleep(STATUS_PAUSE_S)

    def look(self) -> dict[str, Any]:
        """Return the document of `status --json` once, whatever the verdict.

        It runs in this process, because a new process for each check would load the machine.
        """
        if self._opened is None:
            # An env file from `recover-env` has no sudo password.
            environ = operators_variables()
            self._opened = Cluster.load(str(self.env), environ=environ, cwd=self.env.parent)
        document = dict(self._opened.status(patient=True).as_dict())
        return document | {"problems": relevant_problems(document)}

    def close(self) -> None:
        """Close the connections that `status` keeps open."""
        if self._opened is not None:
            self._opened.close()
            self._opened = None

    def fingerprint(self) -> dict[str, Any]:
        """Return a snapshot of everything that a refused command must leave unchanged."""
        status = self.status()
        _remove_keys(status, "lsn", "flush_lsn", "lag_bytes", "replay_lag_s", "sync_state")
        # WAL uploads continue in the background.
        _remove_keys(status["backups"], "to", "waiting_segments")
        return {
            "containers": self._containers(),
            "networks": self._networks(),
            "roles": self._roles(status["primary"]),
            "status": status,
            # Each file has its own key, so that pytest names the first one that differs.
            **dict(self._files()),
        }

    def settled(self) -> dict[str, Any]:
        """Return the cluster's fingerprint once the agents have finished reacting to a fault."""
        seen = self.fingerprint()
        since = time.monotonic()

        def the_same() -> bool:
            nonlocal seen, since
            now = self.fingerprint()
            if now != seen:
                seen, since = now, time.monotonic()
            return time.monotonic() - since > QUIET_S

        wait_until(the_same, timeout_s=VERDICT_WAIT_S, what=f"{self.name} stays as it is")
        return seen

    def engines(self) -> tuple[Engine, ...]:
        """Return every Docker engine that runs a node of this cluster."""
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
        """Yield the path of each file in the volumes, with the content of the role-defining ones.

        PostgreSQL's own files are skipped. So are the agent's disk check file and the temporary
        file of an atomic write, which may appear after `init` has ended.
        """
        for folder, below, files in os.walk(self.directory / "volumes"):
            below[:] = [b for b in below if b not in ("pgdata", "archive")]
            for name in (*below, *files):
                if name in (paths.DISK_CHECK.name, paths.HISTORY_COPY.name) or name.endswith(
                    ".new"
                ):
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

    def wait_for_verdict(self, *verdicts: str, within_s: float = VERDICT_WAIT_S) -> dict[str, Any]:
        """Wait until the verdict is one of `verdicts`, and return the status document."""

        def judged() -> dict[str, Any]:
            seen = self.status()
            if seen["verdict"] not in verdicts:
                raise Unreachable(f"{seen['verdict']}: {seen['problems']}")
            return seen

        what = f"{self.name} is {' or '.join(verdicts)}"
        try:
            return wait_until(judged, timeout_s=within_s, what=what, pause_s=STATUS_PAUSE_S)
        except Failed as error:
            raise AssertionError(f"{error.message} {error.details}") from None

    def reset_to_healthy(self) -> Self:
        """Make the cluster healthy with node-0 as the primary, whatever the last test left."""
        status = self.status()
        if (status["verdict"], status["primary"]) != ("healthy", "node-0"):
            self.follow_advice()
            self.inv("failback")
            self.wait_for_verdict("healthy")
            assert self.status()["primary"] == "node-0"
        return self

    def follow_advice(self, said: Done | None = None) -> list[str]:
        """Run the remedies from `said` and from `status` until the cluster is healthy.

        Returns the command lines that were run.
        """
        return AdviceFollower(self.typed, self.status, f"inv status -e {self.env}").follow(said)

    def assert_remedies_lead_to_health(self) -> None:
        """Assert that following the remedies ends in `healthy`, or in a manual step.

        A cluster without containers is skipped.
        """
        if self._containers():
            with contextlib.suppress(NeedsAPerson):
                self.follow_advice()

    def typed(self, line: str) -> Done:
        """Run a command line exactly as pgha printed it."""
        program, *words = shlex.split(line)
        if program == "inv":
            return forked.inv(words, cwd=ROOT, stdin="", limit_s=LIMIT_S, env=environment())
        if program == "ssh" and words[0] == "-t":
            return _run_with_sudo_prompt((program, *words))
        done = subprocess.run((program, *words), capture_output=True, text=True, timeout=LIMIT_S)
        return Done(done.returncode, done.stdout, done.stderr)

    def container(self, node: str) -> str:
        return topology(self.settings).node(node).container

    def kill(self, node: str) -> None:
        """Kill the node's container immediately."""
        self.engine(node)("kill", self.container(node))

    def tear_down(self) -> None:
        """Remove the cluster's containers, networks and directories."""
        CLUSTERS_WITH_FAILED_COMMANDS.discard(self)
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
        holders = (f"label=io.pgha.helper={self.name}", "--filter", "label=io.pgha.rollback.major")
        names += engine("ps", "-aq", "--filter", *holders).split()
        names += engine("ps", "-aq", "--filter", f"label={KEPT_LABEL}={self.name}").split()
        if names:
            engine("rm", "-f", *names)
        kept = f"localhost/pgha-kept/{as_repository_name(self.name)}"
        if tags := engine("image", "ls", "--format={{.Repository}}:{{.Tag}}", kept).split():
            engine("image", "rm", "--no-prune", *tags, check=False)
        if self.settings.local_proxy:
            engine("volume", "rm", "-f", f"{self.name}-proxy", f"{self.name}-gateway")
            engine("network", "rm", f"{self.name}-apps", check=False)


def _run_with_sudo_prompt(words: tuple[str, ...]) -> Done:
    """Run a command at a terminal, and type the password if sudo asks for it."""
    with at_a_terminal(words, ROOT, environment()) as (terminal, process):
        said = read_until(terminal, b"[sudo] password for", may_end=True)
        if b"[sudo] password for" in said:
            os.write(terminal, f"{SUDO_PASSWORD}\n".encode())
            said += read_until(terminal, b"")
        return Done(process.wait(LIMIT_S), "", said.decode())


def relevant_problems(status: Mapping[str, Any]) -> list[Any]:
    """Return the status document's problems, except notices that every test cluster has.

    These are that this machine's own disk is nearly full, that its package mirror lacks a security
    fix, and that there are no backups.
    """
    always = ("disk-filling", "image-vulnerable", "no-repository")
    left_out = (*always, "disk-low") if status["verdict"] == "healthy" else always
    return [p for p in status["problems"] if p["code"] not in left_out]


def _may_be_caused_by_load(problem: Mapping[str, str]) -> bool:
    """Tell whether a problem may be caused merely by a busy machine.

    A host that is down does not count, because no command even started on it.
    """
    slow_engine = (
        problem["code"] == "host-unreachable" and "` timed out after" in problem["message"]
    )
    return slow_engine or problem["code"] in ("node-silent", "primary-unseen")
