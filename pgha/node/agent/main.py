"""The container's main process, which runs as root under tini.

It starts sshd and the node's agent, and restarts them when they exit. The agent starts everything
else. If the agent stops responding, the main process silences a primary; so that no hung disk can
prevent that, it reads no volume. On SIGTERM it stops everything in a safe order.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from pgha.node import log, process, resource_limits
from pgha.node.agent import agent, duties, keeper
from pgha.node.agent.duties import Duties
from pgha.node.agent.file_repair import repair_at_start
from pgha.node.agent.suspension import boot_time_s
from pgha.node.agent.watchdog import MARGIN_S, AgentWatchdog, Keepalive
from pgha.node.backup import identity, selected, worker
from pgha.node.election.types import RESUME_GRACE
from pgha.node.errors import VerbError
from pgha.node.health import main as health
from pgha.node.lock import lock_directories
from pgha.node.postgres.roles import rebuild
from pgha.node.postgres.server import freeze
from pgha.node.postgres.server import server as postgres
from pgha.node.state import read_node
from pgha.node.supervision import procfs
from pgha.node.supervision.child import SupervisedChild, WatchedChild
from pgha.node.supervision.events import Events
from pgha.node.supervision.fork import ForkedChild
from pgha.node.supervision.records import Incidents, log_line, record_probes
from pgha.protocol import paths
from pgha.protocol.container_limits import insufficient_limits
from pgha.protocol.report import to_json
from pgha.time_scale import scale_variables

SSHD = ("/usr/sbin/sshd", "-D", "-e", "-f", "/etc/ssh/pgha/sshd_config")
VERB = "/usr/bin/pgha-node"

# This priority weighs as much as 87 ordinary processes. At -10 (9 processes), busy sessions starve
# the agent.
NICE = -20
MONITOR_NICE = 10
# `docker stop` waits longer than this before it kills; that is set when the container is created.
VERB_S = 115.0
PIPE_BYTES = 1024 * 1024


_AS_POSTGRES: dict[str, Any] = {"user": "postgres", "group": "postgres", "extra_groups": []}


class Main:
    """The main loop and its state."""

    def __init__(self) -> None:
        self.ending = False
        self.log = _create_log_pipe()
        incidents = Incidents(paths.INCIDENTS["main"])
        self.kept = [
            # A separate process forwards the log: the main process may be slow, and PostgreSQL must
            # not block on its log.
            SupervisedChild(
                "pgha-log", partial(ForkedChild, "pgha-log", log.forward_log), incidents
            ),
            SupervisedChild(
                "sshd",
                lambda: _start_at_normal_priority(sshd_command(), stdin=subprocess.DEVNULL),
                incidents,
            ),
        ]
        self._keepalive, (self._duties_pipe, pipe) = Keepalive(), os.pipe()
        os.set_blocking(self._duties_pipe, False)
        self.agent = SupervisedChild("the agent", self._start_agent, incidents)
        self.files = WatchedChild(
            "pgha-files", partial(duties.main, pipe), incidents, user="root", keeps=pipe
        )
        self.keeper = WatchedChild("pgha-keeper", keeper.main, incidents)
        self.backups = {
            number: WatchedChild(name, partial(worker.main, number), incidents)
            for number, name in ((1, "pgha-backup"), (2, "pgha-backup-2"))
        }
        self.health = WatchedChild("pgha-health", health.main, incidents)
        # Load balancers wait for the monitor, and its fastest loop runs no other program.
        self.monitor = WatchedChild(
            "pgha-monitor", _run_monitor, incidents, waits_for_children=False
        )
        self._watched = (self.files, self.keeper, *self.backups.values(), self.health, self.monitor)
        self._children = (*self.kept, self.agent, *self._watched)
        self.events = Events(readable=(self._duties_pipe,))
        self._watchdog, self._is_frozen = AgentWatchdog(boot_time_s()), False
        self._duties: Duties | None = None

    def run_once(self) -> None:
        """Check the agent and the other children, then sleep until an exit or a deadline."""
        # If the state cannot be read, use the last known one: the agent must always be watched.
        self._duties = wanted = duties.latest(self._duties_pipe) or self._duties
        if wanted is not None:
            self._supervise_agent(wanted)
        for child in (*self.kept, self.files):
            child.tend()
        pause_s = MARGIN_S
        if wanted is not None:
            self._supervise_others(wanted)
            pause_s = self._watchdog.pause_s(boot_time_s(), wanted.election_timeout_s)
        if any(each.is_pending for each in self._children):
            pause_s = min(pause_s, MARGIN_S)
        self.events.watch_exits(*(each.child.pid for each in self._children if each.child))
        self.events.wait(pause_s)

    def _supervise_agent(self, wanted: Duties) -> None:
        """Keep the agent running, and kill it if it has not responded for too long.

        In that case also terminate a primary on this node: nothing else would stop it during a
        network partition.
        """
        now, limit_s, agent = boot_time_s(), wanted.election_timeout_s, self.agent.child
        silent_s = self._watchdog.unresponsive_s(
            now, limit_s, sign_at=self._keepalive.at, ended=self.agent.ended
        )
        if silent_s is None:
            self._is_frozen = False
            self.agent.tend()
            return
        postmaster = wanted.postmaster if process.is_named(wanted.postmaster, "postgres") else 0
        may_wait = silent_s < (1 + RESUME_GRACE) * limit_s and not self._watchdog.is_starting(now)
        may_wait = may_wait and not self.agent.ended
        if agent and may_wait and (self._is_frozen or procfs.is_runnable(agent.pid)):
            # The agent only lacks CPU time. It resumes the primary once a majority confirms it.
            if postmaster and not self._is_frozen:
                freeze.suspend(postmaster)
                process.send(agent.pid, signal.SIGUSR1)
            self._is_frozen = True
            return
        if postmaster:
            # Do this first: until then, clients may read stale data. On a busy machine, starting an
            # agent or a verb takes time.
            postgres.send_sigquit(postmaster)
        self._watchdog.note_handled(now)
        self.agent.tend()
        # Log only now: writing to a log that no process reads would block.
        log_line(f"the agent did not respond for {silent_s:.1f} s")
        if not self._watchdog.is_starting(now):
            self.agent.kill_hung()
        if wanted.leads:
            self._run_verb("fence", "reason=its agent is hung", "checkpoint_s=0", "kill_after_s=1")

    def _supervise_others(self, wanted: Duties) -> None:
        optional = {
            self.health: True,
            self.keeper: wanted.archives,
            self.monitor: wanted.monitors,
            **{child: number in wanted.repositories for number, child in self.backups.items()},
        }
        for child, is_wanted in optional.items():
            if is_wanted:
                child.tend()
            else:
                child.disable()

    def _start_agent(self) -> ForkedChild:
        """Fork the agent instead of executing a new program.

        On a busy machine, starting a program took longer than the election timeout, and the other
        nodes replaced this node's primary.
        """
        started = ForkedChild("pgha-agent", partial(agent.main, self._keepalive))
        self._watchdog.note_started(boot_time_s())
        return started

    def _run_verb(self, *words: str, timeout_s: float | None = VERB_S) -> None:
        """Run a verb and wait for it, because nothing else is more urgent at this point."""
        try:
            subprocess.run(
                [VERB, *words, "by=main"],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                env=process.environment(),
                timeout=timeout_s,
                check=False,
                **_AS_POSTGRES,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            log_line(f"{words[0]} did not finish: {error}")

    def end(self) -> None:
        """Stop Pgpool-II, PostgreSQL, the WAL receiver and then sshd.

        PostgreSQL shuts down `fast`, so that its standbys get all WAL.
        """
        log_line("ending")
        # After SIGTERM the agent only keeps reporting this node's state to the other nodes.
        self.agent.end()
        self._run_verb("shutdown", timeout_s=None)  # Docker enforces STOP_TIMEOUT.
        if self.agent.child is not None:
            self.agent.child.kill()
        for child in reversed((*self.kept, *self._watched)):
            child.end()


def sshd_command() -> tuple[str, ...]:
    """Return sshd's command line, which passes PGHA_TIMEOUT_SCALE on to the sessions' verbs.

    sshd uses only the first SetEnv, so this one repeats that of its configuration file.
    """
    variables = scale_variables().items()
    return (*SSHD, *(f"-oSetEnv=LANG=C.UTF-8 {name}={value}" for name, value in variables))


def _start_at_normal_priority(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    return subprocess.Popen((*process.normal_priority_prefix(), *command), **options)


def _run_monitor() -> int:
    # Drop the main process's high priority. Import the monitor only in this child, to keep the main
    # process and the agent small.
    os.setpriority(os.PRIO_PROCESS, 0, MONITOR_NICE)
    from pgha.node.monitor.main import main

    return main()


def _create_log_pipe() -> int:
    """Create the FIFO for the servers' logs.

    It is opened for reading and writing, so that it always has both a reader and a writer.
    """
    paths.LOG.unlink(missing_ok=True)
    os.mkfifo(paths.LOG, 0o600)
    owner = pwd.getpwnam("postgres")
    os.chown(paths.LOG, owner.pw_uid, owner.pw_gid)
    handle = os.open(paths.LOG, os.O_RDWR | os.O_CLOEXEC)
    with contextlib.suppress(OSError):  # If the kernel's limit is lower, the default size will do.
        fcntl.fcntl(handle, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    return handle


def create_directories() -> None:
    """Create the directories that are not in a volume, and the PGDATA symlink."""
    owner = pwd.getpwnam("postgres")
    # Files that postgres left here before a restart may be symlinks that root would follow.
    shutil.rmtree(paths.RUN, ignore_errors=True)
    for directory in (paths.RUN, paths.SOCKETS, Path("/run/sshd"), Path("/var/log/pgha")):
        directory.mkdir(parents=True, exist_ok=True)
        os.chmod(directory, 0o755)
        if directory.name != "sshd":
            os.chown(directory, owner.pw_uid, owner.pw_gid)
    for lock in (paths.LOCK, paths.PGPOOL_LOCK, paths.STATE_LOCK, paths.HOLD):
        lock.touch()
        os.chown(lock, owner.pw_uid, owner.pw_gid)
        os.chmod(lock, 0o600)
    # Give the probes a timestamp, so that they age even if the health checker never starts.
    record_probes(())
    with contextlib.suppress(FileNotFoundError):
        os.chown(paths.PROBES, owner.pw_uid, owner.pw_gid, follow_symlinks=False)
    paths.MAIN_PID.write_text(f"{os.getpid()}\n")
    _prepare_repositories(owner)
    try:
        link = Path(read_node().pgdata)
    except VerbError as error:
        log_line(error.message)
        return
    if not link.exists() and not link.is_symlink():
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(paths.DATA)


def _prepare_repositories(owner: pwd.struct_passwd) -> None:
    """Give a new repository's directory, which Docker has just created, to postgres.

    A known location is left alone: if it belongs to root, it is a mount point without its storage.
    """
    with contextlib.suppress(OSError):
        shutil.copyfile(paths.VARIABLES, paths.VARIABLES_AT_START, follow_symlinks=False)
        os.chown(paths.VARIABLES_AT_START, owner.pw_uid, owner.pw_gid, follow_symlinks=False)
    for number, files in paths.REPOSITORIES.items():
        try:
            with selected.using(number):
                is_new = files.conf.exists() and identity.known() is None
            if is_new and files.mount.is_dir() and files.mount.stat().st_uid == 0:
                os.chown(files.mount, owner.pw_uid, owner.pw_gid)
                os.chmod(files.mount, 0o700)
        except OSError as error:
            log_line(f"could not change the owner of {files.mount} to postgres: {error.strerror}")


def _check_limits() -> None:
    resource_limits.raise_soft_limits()
    found = resource_limits.observe()
    for message, remedy in insufficient_limits(found):
        log_line(f"{message} Remedy: {remedy}")
    with contextlib.suppress(OSError):  # The disk is full, which `probe` reports itself.
        paths.LIMITS.write_text(json.dumps(to_json(found)))


def main() -> int:
    """Run until SIGTERM or SIGINT."""
    # Give this process and the agent the highest priority: even on a busy machine, a primary whose
    # agent hangs must be terminated in time. Without the capability, keep the normal priority.
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
    if taken := lock_directories(paths.CONFIG.parent, paths.VOLUME):
        log_line(f"another container uses {taken}: each cluster needs a VOLUME_ROOT of its own")
        return 1
    repair_at_start()
    create_directories()
    _check_limits()
    this = Main()
    rebuild.delete_partial_copy()

    def stop(number: int, frame: object) -> None:
        this.ending = True
        this.events.notify()

    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)
    while not this.ending:
        this.run_once()
    this.end()
    return 0


if __name__ == "__main__":
    sys.exit(main())
