"""Runs nodes as real containers with this checkout's node code, for testing verbs."""

from __future__ import annotations

import atexit
import contextlib
import functools
import json
import shutil
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pgha.images.inputs import node_files
from pgha.provision.templating import render
from tests.integration.image import IMAGE

PACKAGE = Path(__file__).parents[2] / "pgha"
PASSWORD = "sécret: 'x\\"
# The timeout that catches a hanging verb. `fetch` of 1.6 GB takes a minute on an idle machine, and
# aborts automatically if the transfer stalls.
VERB_S = 900
PROGRAM_S = 120

_SCRIPT = """#!/usr/bin/python3 -IS
import sys
sys.path.append("/usr/lib/pgha")
from pgha.node.{module} import main
sys.exit(main())
"""
_MAIN_WITHOUT_AGENT = """#!/usr/bin/python3 -IS
import sys
sys.path.append("/usr/lib/pgha")
from pgha.node.agent import main
main.Main._supervise_agent = lambda *_: None
sys.exit(main.main())
"""
_RUNNER = Path(__file__).parent / "verbs" / "runner.py"
_PROGRAMS = ("pgha-node", "pgha-main")
_CONFIG_DIR = "/etc/pgpool2/pgha"
_VOLUMES = {
    "etc": "/etc/pgpool2",
    "ssh": "/etc/ssh/pgha",
    "root": "/root/.ssh",
    "home": "/var/lib/postgresql/.ssh",
    "archive": "/var/lib/postgresql/archive",
    "data": "/var/lib/pgha/volume",
}


def run(*words: str, stdin: str = "", check: bool = True, timeout_s: float = 120.0) -> str:
    """Run a command and return its output; raise AssertionError with its output if it fails."""
    done = subprocess.run(
        words, input=stdin, capture_output=True, text=True, timeout=timeout_s, check=False
    )
    if check and done.returncode != 0:
        raise AssertionError(f"{words} ended with {done.returncode}: {done.stderr}{done.stdout}")
    return done.stdout


def eventually(condition: Callable[[], bool], timeout_s: float = 120.0) -> None:
    """Wait for a condition, and fail the test if it is not true within the timeout."""
    end = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < end, f"not within {timeout_s} s"
        time.sleep(0.05)


def assert_never(condition: Callable[[], bool], for_s: float) -> None:
    """Assert that a condition stays false for `for_s` seconds."""
    end = time.monotonic() + for_s
    while time.monotonic() < end:
        assert not condition(), f"it came true within {for_s} s"
        time.sleep(0.05)


def for_each_node(job: Callable[[str], object], *names: str) -> None:
    """Run a job for several nodes in parallel, and re-raise the first node's exception."""
    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(job, names))


@dataclass(frozen=True)
class VerbResult:
    """The exit code and JSON output of a verb."""

    exit: int
    document: dict[str, Any]

    @property
    def code(self) -> str:
        return str(self.document.get("code", ""))

    @property
    def report(self) -> dict[str, Any]:
        report = self.document["report"]
        assert isinstance(report, dict)
        return report


class Nodes:
    """Three node containers on a private network: data nodes `a` and `b`, and the witness `w`.

    agents: whether the agents run, with AUTO_FAILOVER off. If not, the main process neither starts
        nor expects an agent, so that a verb's effect can be observed in isolation.
    """

    def __init__(self, prefix: str, place: Path, subnet: str, *, agents: bool = False) -> None:
        self.prefix, self.place, self.subnet, self.agents = prefix, place, subnet, agents
        base = subnet.rsplit(".", 1)[0]
        self.members = [
            {"name": n, "kind": k, "address": f"{base}.{11 + i}", "slot": f"pgha_{n}"}
            for i, (n, k) in enumerate((("a", "data"), ("b", "data"), ("w", "witness")))
        ]
        self._client = f"{prefix}-client"
        self._has_client = False
        self._idle_runners = defaultdict[str, list[subprocess.Popen[str]]](list)

    def create(self) -> None:
        """Create the network, code, keys, configuration files and containers."""
        run("docker", "network", "create", "--subnet", self.subnet, f"{self.prefix}-net")
        self._install_code()
        for name in ("a", "b", "w"):
            keys = self.place / "keys"
            keys.mkdir(exist_ok=True)
            for kind in ("host", "node"):
                file = str(keys / f"{kind}-{name}")
                run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", name, "-f", file)
        for_each_node(self._prepare_and_start, "a", "b", "w")

    def _prepare_and_start(self, name: str) -> None:
        member = next(m for m in self.members if m["name"] == name)
        words = (*self.mounts(name), "--entrypoint", "/usr/bin/pgha-node")
        document = json.dumps(self._prepare_input(member))
        run("docker", "run", "--rm", "-i", *words, IMAGE, "prepare", stdin=document)
        self.start(name)

    def start(self, name: str) -> None:
        """Create and start a node's container on its existing volumes."""
        network = ("--network", f"{self.prefix}-net", "--ip", self.address(name))
        words = ["--name", f"{self.prefix}-{name}", "--stop-timeout", "60", "--shm-size", "128m"]
        words += ["--cap-add", "SYS_NICE", "--hostname", name]
        mounts = self.mounts(name)
        entry = ("--entrypoint", "/usr/bin/tini", IMAGE, "--", "/usr/bin/pgha-main")
        run("docker", "run", "-d", *words, *network, *mounts, *entry)
        self._wait_for_main(name)

    def start_again(self, name: str) -> None:
        """Start a node's stopped container."""
        self.docker("start", name)
        self._wait_for_main(name)

    def _wait_for_main(self, name: str) -> None:
        eventually(lambda: self.verb(name, "probe").report["main_running"])

    def _request(self, name: str, *request: object) -> tuple[int | None, Any, str]:
        """Send a request to a runner on the node; return the exit code, the output and errors."""
        idle = self._idle_runners[name]
        try:
            runner = idle.pop()
        except IndexError:
            inside = ("docker", "exec", "-i", "-u", "postgres", f"{self.prefix}-{name}")
            words = (*inside, "/usr/bin/python3", "-IS", "-c", _RUNNER.read_text())
            pipe = subprocess.PIPE
            runner = subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True)
        assert runner.stdin is not None
        assert runner.stdout is not None
        with contextlib.suppress(BrokenPipeError):
            print(json.dumps(request), file=runner.stdin, flush=True)
        if line := runner.stdout.readline().strip():
            idle.append(runner)
            return tuple(json.loads(line))
        runner.communicate()
        return None, "", "it timed out, or the container is not running"

    def end_runners(self, name: str) -> None:
        """End the node's runners, so that the next verb loads the node's code again."""
        for runner in self._idle_runners.pop(name, ()):
            runner.communicate()

    def _run_program(self, name: str, *words: str, stdin: str = "", check: bool) -> str:
        code, output, errors = self._request(name, PROGRAM_S, "program", words, stdin)
        assert code == 0 or not check, f"{words} ended with {code}: {errors}{output}"
        return output.strip()

    def verb(
        self, name: str, verb: str, stdin: Mapping[str, Any] | None = None, **args: object
    ) -> VerbResult:
        """Call a verb on a node.

        report: how long its report waits for PostgreSQL; None for no report. The default of 8 s is
            enough on a busy machine.
        """
        args = {"report": 8, **args}
        values = {key: str(value) for key, value in args.items()} | dict(stdin or {})
        reports = args["report"] is not None
        code, document, errors = self._request(name, VERB_S, "verb", verb, values, reports)
        assert code is not None, f"{verb} on {name}: {errors}"
        return VerbResult(code, document)

    def done(
        self, name: str, verb: str, stdin: Mapping[str, Any] | None = None, **a: object
    ) -> VerbResult:
        """Call a verb and assert that it succeeds; it has a report only if `report` is given."""
        answer = self.verb(name, verb, stdin, **{"report": None, **a})
        assert answer.exit == 0, (name, verb, answer.document)
        return answer

    def vote(self, name: str, candidate: str, term: int) -> VerbResult:
        """Make the node `name` vote for `candidate`."""
        args: dict[str, Any] = {"term": term, "for": candidate}
        return self.verb(name, "vote", **args)

    def address(self, name: str) -> str:
        return next(m["address"] for m in self.members if m["name"] == name)

    def accepts_clients(self, name: str, door: str = "") -> bool:
        """Tell whether a node accepts a password login over TCP.

        The client runs in a separate container on the network, or inside the container of the node
        `door`, from where that node's Pgpool-II would connect.
        """
        words = (
            "-XAtq",
            "-h",
            self.address(name),
            "-p",
            "5433",
            "-d",
            "postgres",
            "-U",
            "postgres",
        )
        password = ("-e", f"PGPASSWORD={PASSWORD}", "-e", "PGPASSFILE=/dev/null")
        if not door and not self._has_client:
            beside = ("--network", f"{self.prefix}-net", "--entrypoint", "sleep", IMAGE, "infinity")
            run("docker", "run", "-d", "--name", self._client, *beside)
            self._has_client = True
        container = f"{self.prefix}-{door}" if door else self._client
        place = ("exec", *password, "-u", "postgres", container, "psql")
        done = subprocess.run(
            ("docker", *place, *words, "-c", "SELECT 1"),
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )
        # Exit code 2 means that the connection failed (PostgreSQL 17, "psql", "Exit Status").
        assert done.returncode in (0, 2), done.stderr
        return done.returncode == 0

    def sql(self, name: str, text: str, *, check: bool = True) -> str:
        """Run SQL as the superuser over the Unix socket."""
        words = ("psql", "-XAtq", "-h", "/var/run/postgresql", "-p", "5433", "-d", "postgres")
        return self._run_program(name, *words, stdin=text, check=check)

    def sh(self, name: str, text: str, *, check: bool = True) -> str:
        """Run a shell command in a node's container, as postgres."""
        return self._run_program(name, "sh", "-c", text, check=check)

    def sh_as_root(self, name: str, text: str) -> None:
        run("docker", "exec", "-u", "root", f"{self.prefix}-{name}", "sh", "-c", text)

    def docker(self, verb: str, name: str, *words: str) -> None:
        """Run `docker kill`, `stop`, `start` or `rm` on a node's container."""
        run("docker", verb, *words, f"{self.prefix}-{name}")
        self.end_runners(name)

    def shut_down(self) -> None:
        """Stop all three nodes cleanly and remove their containers, keeping their volumes."""
        self.done("a", "halt", services="all")
        for_each_node(lambda name: self.done(name, "halt", services="all"), "b", "w")
        self._remove_containers()

    def start_copy(self, place: Path) -> Nodes:
        """Start the same nodes on copies of their stopped volumes.

        Node `a` is then the primary of term 1 and accepts clients.
        """
        run("cp", "-a", str(self.place), str(place))
        made = Nodes(self.prefix, place, self.subnet, agents=self.agents)
        try:
            for_each_node(made.start, "a", "b", "w")
            made.done("a", "serve", term=1)
            for_each_node(lambda name: made.done(name, "follow", upstream="a", term=1), "b", "w")
            made.done("a", "confirm", term=1, wait_s=30)
        except BaseException:
            made.clear()
            raise
        return made

    def remove(self) -> None:
        """Remove the containers, volumes and network."""
        self.clear()
        run("docker", "network", "rm", f"{self.prefix}-net", check=False)

    def clear(self) -> None:
        """Remove the containers and their volumes."""
        self._remove_containers()
        if self.place.exists():
            shutil.rmtree(self.place)

    def _remove_containers(self) -> None:
        names = [f"{self.prefix}-{name}" for name in ("a", "b", "w")]
        run("docker", "rm", "-f", *names, *[self._client] * self._has_client)
        self._has_client = False
        for name in ("a", "b", "w"):
            self.end_runners(name)

    def cluster(self) -> None:
        """Initialise and start the cluster.

        Node `a` is then the primary of term 1 and accepts clients.
        """
        secrets = {"superuser": PASSWORD, "replication": PASSWORD}
        self.done("a", "initdb", secrets)
        self.done("a", "serve", term=1)
        self.done("b", "copy", upstream="a")
        for_each_node(lambda name: self.done(name, "follow", upstream="a", term=1), "b", "w")
        self.done("a", "confirm", term=1, wait_s=30)
        # After `complete`, the agents take part in elections.
        for_each_node(lambda name: self.done(name, "complete"), "b", "w")
        self.done("a", "complete")

    def _install_code(self) -> None:
        shutil.copytree(_compiled_node_code(), self.place / "code", dirs_exist_ok=True)
        main = _SCRIPT.format(module="agent.main") if self.agents else _MAIN_WITHOUT_AGENT
        for script, text in zip(_PROGRAMS, (_SCRIPT.format(module="verbs.cli"), main), strict=True):
            (self.place / script).write_text(text)
            (self.place / script).chmod(0o755)
        for parent in (self.place, self.place / "code"):
            parent.chmod(0o755)

    def mounts(self, name: str) -> list[str]:
        words = ["-v", f"{self.place}/code:/usr/lib/pgha:ro"]
        for script in _PROGRAMS:
            words += ["-v", f"{self.place}/{script}:/usr/bin/{script}:ro"]
        for volume, target in _VOLUMES.items():
            words += ["-v", f"{self.place}/{name}/{volume}:{target}"]
        return words

    def _node_json(self, member: Mapping[str, str]) -> dict[str, object]:
        """Return a node's `node.json`, which describes the node and its peers."""
        return {
            "cluster": self.prefix,
            "node": member["name"],
            "kind": member["kind"],
            "nodes": self.members,
            "pgport": 5433,
            "pgpool_port": 5432,
            "postgres_user": "postgres",
            "replication_user": "replication",
            "pcp_user": "postgres",
            "quorum_commit": True,
            "archive_max_bytes": 1 << 30,
            "wal_keep_max_bytes": 1 << 30,
            "locale_provider": "builtin",
            "locale": "C.UTF-8",
            "pgdata": "/var/lib/postgresql/data",
            "archive": "/var/lib/postgresql/archive",
            "election_timeout_s": 1.5 if self.agents else 3600.0,
            "auto_failover": False,
        }

    def _postgres_files(self, member: Mapping[str, str]) -> dict[str, str]:
        """Return the contents of the node's files that belong to the postgres user, by path."""
        ours, keys = _CONFIG_DIR, self.place / "keys"
        return {
            f"{ours}/node.json": json.dumps(self._node_json(member)),
            f"{ours}/postgresql.conf": postgresql_conf(self.prefix),
            f"{ours}/pg_hba.conf": pg_hba_conf(self.subnet),
            f"{ours}/clients_hba.conf": clients_hba_conf(self.subnet),
            f"{ours}/gate_hba.conf": "",
            f"{ours}/agent.key": "0123456789abcdef" * 4,
            f"{ours}/pg_ident.conf": render("pg_ident.conf.j2", postgres_user="postgres"),
            f"{ours}/pgpass": _pgpass(),
            # Just enough for stopping Pgpool-II; its routing has separate tests.
            "/etc/pgpool2/pgpool.conf": "port = 5432\npcp_port = 9898\n",
            "/var/lib/postgresql/.ssh/id_ed25519": (keys / f"node-{member['name']}").read_text(),
            "/var/lib/postgresql/.ssh/authorized_keys": "".join(
                (keys / f"node-{m['name']}.pub").read_text() for m in self.members
            ),
            "/var/lib/postgresql/.ssh/known_hosts": "".join(
                m["address"] + " " + (keys / f"host-{m['name']}.pub").read_text()
                for m in self.members
            ),
        }

    def _prepare_input(self, member: Mapping[str, str]) -> dict[str, Any]:
        """Return the input of the verb `prepare`."""
        host_key = self.place / "keys" / f"host-{member['name']}"
        of_root = {
            "/etc/ssh/pgha/ssh_host_ed25519_key": host_key.read_text(),
            "/etc/ssh/pgha/sshd_config": render("sshd_config.j2"),
        }
        directories = [
            {
                "path": path,
                "mode": "0755" if path == "/etc/ssh/pgha" else "0700",
                "owner": "root" if path.startswith(("/etc/ssh", "/root")) else "postgres",
            }
            for path in (*_VOLUMES.values(), _CONFIG_DIR)
        ]
        return {
            "stamp": None,
            "directories": directories,
            "files": [
                {"path": p, "mode": "0600", "owner": owner, "content": c}
                for owner, group in (("postgres", self._postgres_files(member)), ("root", of_root))
                for p, c in group.items()
            ],
        }


@functools.cache
def _compiled_node_code() -> Path:
    """Copy this checkout's node code and compile it with the image's Python.

    The nodes mount it read-only, so each verb would otherwise compile all of it again.
    """
    place = Path(tempfile.mkdtemp(prefix="pgha-node-part-"))
    atexit.register(shutil.rmtree, place, ignore_errors=True)
    code = place / "pgha"
    code.mkdir()
    (code / "__init__.py").touch()
    for name, content in node_files().items():
        (code / name).parent.mkdir(parents=True, exist_ok=True)
        (code / name).write_bytes(content)
    compiles = ("-m", "compileall", "-q", "/usr/lib/pgha")
    words = ("-v", f"{place}:/usr/lib/pgha", "--entrypoint", "/usr/bin/python3", IMAGE, *compiles)
    run("docker", "run", "--rm", *words)
    return place


def postgresql_conf(cluster: str) -> str:
    return render(
        "postgresql.conf.j2",
        cluster=cluster,
        pgport=5433,
        archive="/var/lib/postgresql/archive",
        version=17,
        max_connections=50,
        max_wal_senders=20,
        shared_buffers_mb=64,
        effective_cache_size_mb=256,
        maintenance_work_mem_mb=32,
        work_mem_mb=4,
        temp_files_conf="",
        wal_keep_mb=128,
        max_slot_wal_keep_mb=1024,
        archive_waiting=64,
        max_wal_size_mb=512,
        superuser_reserved=3,
        read_balance=False,
        certificate="",
    )


def pg_hba_conf(subnet: str) -> str:
    return render(
        "pg_hba.conf.j2",
        postgres_user="postgres",
        replication_user="replication",
        backend_subnet=subnet,
        host="host",
        nodes=(),
    )


def clients_hba_conf(subnet: str) -> str:
    return render(
        "clients_hba.conf.j2",
        backend_subnet=subnet,
        frontend_subnet=subnet,
        allow=(),
        host="host",
        nodes=(),
    )


def _pgpass() -> str:
    from pgha.commands.postgres import pgpass_line

    return pgpass_line("*", "*", "*", "replication", PASSWORD)
