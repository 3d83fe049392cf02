"""A test cluster with every optional process, an alert receiver, and helpers to hang processes."""

import contextlib
import ctypes
import os
import re
from collections import defaultdict
from pathlib import Path

import pg8000.native

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster
from tests.integration.receiver import URL, Receiver

PORT = 9630
NODES = ("node-0", "node-1", "node-2")
_SEIZE, _INTERRUPT, _DETACH = 0x4206, 0x4207, 17
_WRITE = """for at; do (timeout 5 psql -Xq -h "${at%:*}" -p "${at#*:}" -U postgres \
 -c 'INSERT INTO probed DEFAULT VALUES' >/dev/null 2>&1 || echo "$at") & done; wait"""


def until(what, condition, timeout_s=VERDICT_WAIT_S):
    return wait_until(condition, timeout_s=timeout_s, what=what, pause_s=0.5)


class MonitoredCluster(RealCluster):
    def failing_endpoints(self):
        """Write a row through each Pgpool-II and each pooler; return those that failed."""
        poolers = [f"{self.container(node)}-pooler:6432" for node in NODES[:2]]
        password = f"PGPASSWORD={self.settings.postgres_password.reveal()}"
        words = ("sh", "-c", _WRITE, "sh", *(f"{node}:5432" for node in NODES), *poolers)
        return docker("exec", "-e", password, self.receiver.name, *words).split()

    def sql(self, text, *more):
        return self.inv("psql", *more, stdin=f"\\set QUIET\n\\t\n\\a\n{text}").stdout.strip()

    def problem(self, code, naming=""):
        """Wait until `status` reports a matching problem, and return it with its printed remedy."""

        def among(status):
            return [p for p in status["problems"] if p["code"] == code and naming in p["message"]]

        def found():
            return among(self.look()) and among(self.inv("status", "--json", check=None).json)

        return until(f"status reports {code} {naming}", found)[0]

    def alerts(self, words):
        """Wait for an alert of a problem that contains these words, and return all such alerts."""

        def found():
            return [each for each in self.receiver.calls(kind="problem") if words in each["text"]]

        return until(f"an alert says «{words}»", found)

    def connect(self, node, port):
        template = f'{{{{(index .NetworkSettings.Networks "{self.name}-frontend").IPAddress}}}}'
        host = docker("inspect", "-f", template, self.container(node)).strip()
        password = self.settings.postgres_password.reveal()
        return pg8000.native.Connection("postgres", host, port=port, password=password)

    def codes(self):
        return [each["code"] for each in self.status()["problems"]]

    def answers(self, node, path, status):
        def found():
            return self.receiver.get(f"{node}:{PORT}", path)[0] == status

        until(f"{path} answers {status} on {node}", found)

    def processes(self, node):
        """Return the host PIDs of the node's and its pooler's processes, by kind of process."""
        names = docker("ps", "--format", "{{.Names}}", "-f", f"name={self.container(node)}").split()
        kinds = defaultdict(list)
        for name in names:
            for line in docker("top", name, "-o", "pid,comm,args").splitlines()[1:]:
                pid, program, title = line.split(None, 2)
                task = re.match(rf"(?:postgres: {self.name}|pgpool): (\w+)", title)
                kinds[f"{program} {task[1]}" if task else program].append(int(pid))
        return dict(kinds)


@contextlib.contextmanager
def watched_cluster(name, directory, **settings):
    urls = {"NOTIFY_URL": f"{URL}/alerts", "HEARTBEAT_URL": f"{URL}/beat"}
    ports = {"POOLER_PORT": "6432", "MONITOR_PORT": str(PORT)}
    made = MonitoredCluster(
        name, directory, BACKUP_REPO=str(directory / "repo"), **urls, **ports, **settings
    )
    with contextlib.ExitStack() as stack:
        stack.callback(made.tear_down)
        made.inv("init")
        made.receiver = Receiver(made)
        stack.callback(made.receiver.remove)
        made.sql("CREATE TABLE probed (at timestamptz DEFAULT now())")
        made.inv("backup")
        yield made


def process_state(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return "X"


@contextlib.contextmanager
def frozen(pids):
    """Freeze processes with ptrace(2), which SIGCONT cannot undo.

    Yields a function that tells whether all of them have been killed.
    """
    ptrace = ctypes.CDLL(None, use_errno=True).ptrace
    for pid in pids:
        assert ptrace(_SEIZE, pid, None, None) == ptrace(_INTERRUPT, pid, None, None) == 0

    def were_killed():
        # A parent is notified of a child's death only after the tracer has reaped it.
        for pid in pids:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
        return all(process_state(pid) == "X" for pid in pids)

    try:
        yield were_killed
    finally:
        were_killed()
        for pid in pids:
            ptrace(_DETACH, pid, None, None)
