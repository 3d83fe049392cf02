"""Starts and stops this node's Pgpool-II, and routes it to the primary.

Runs in the node's container as postgres. Decision 2 in docs/decisions/ explains why a failover
means a restart of Pgpool-II. A restart takes 0.1 s and trusts its status file. Attaching and
detaching instead stalls running sessions for a second, queries nodes that may be dead, and leaves
sessions that used a dead standby hanging forever. A switchover has none of these problems, and
keeps the port open (`suspension`).
"""

from __future__ import annotations

import contextlib
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from pgha.commands import pgpool as commands
from pgha.commands.base import Command, Secret
from pgha.commands.pgpool import Backend
from pgha.node import process, state
from pgha.node.errors import Failed, Refused
from pgha.node.passfile import last_password, password_of
from pgha.node.pgpool import key_change, passwords, suspension
from pgha.node.pgpool import process as pgpool_process
from pgha.protocol.report import Assignment, Door, Role
from pgha.time_scale import scaled

# In seconds. A pcp command normally takes 0.006. One that hangs (the PCP process is replaced a
# second after each change) is killed and retried with twice the timeout, in case it was only slow.
PCP_TIMEOUT_S = scaled(0.4)
PCP_RETRY_FOR_S = scaled(1.0)
# If Pgpool-II's route was already correct, it may be unresponsive this long before it is restarted.
UNRESPONSIVE_S = scaled(4.0)
# Pgpool-II normally starts in 0.1 s. With a load of 10 per core, or a stalled disk, 5 s were not
# enough. If it exits, the wait ends early.
START_S = scaled(25.0)
STEER_S = scaled(10.0)
# After attaching a node, keep waking stalled sessions for this long, while Pgpool-II asks all
# attached nodes which one is the primary.
SETTLE_S = 0.15
PORT_RELEASE_S = 1.0

_CONFIG = Path(commands.CONFIG_FILE)
_STATUS = Path(commands.STATUS_FILE)
# The last route of the running Pgpool-II: the primary's name, then all attached nodes.
_LAST_ROUTE = Path(commands.RUN_DIR) / "steered"


def backends(limit_s: float) -> Door:
    """Return Pgpool-II's view of the nodes.

    This takes about 10 ms, and at most `limit_s`.
    """
    version = _version()
    if pgpool_process.main_pid() is None:
        return Door(running=False, version=version)
    full = pgpool_process.is_full()
    try:
        return Door(True, _query_backends(limit_s), version=version, full=full)
    except Failed as error:
        return Door(True, error=error.message, version=version, full=full)


def _version() -> str:
    try:
        return commands.parse_version(Path(commands.VERSION_FILE).read_text())
    except FileNotFoundError:
        return ""


def _no_op() -> None:
    pass


@dataclass(frozen=True)
class AgentHooks:
    """What the agent adds to a start or stop of Pgpool-II. Other callers use the defaults.

    still_wanted: tells whether a node is still the primary. It may fail while Pgpool-II is being
        directed to it, and clients must not read from a standby then.
    open_lobby: starts queueing clients at Pgpool-II's port.
    leave_lobby: frees that port for Pgpool-II.
    """

    still_wanted: Callable[[str], bool] = lambda _: True
    open_lobby: Callable[[], None] = _no_op
    leave_lobby: Callable[[], None] = _no_op


WITHOUT_AGENT = AgentHooks()


def stop() -> None:
    """Stop Pgpool-II and all its sessions, and remove what it leaves behind."""
    _stop(_no_op)


def close(hooks: AgentHooks = WITHOUT_AGENT) -> None:
    """Stop Pgpool-II, and queue new clients in the agent's lobby."""
    _stop(hooks.open_lobby)


def _stop(when_free: Callable[[], None]) -> None:
    settings: dict[str, str] = {}
    with contextlib.suppress(Failed):  # an unconfigured node has no Pgpool-II to stop
        settings = _read_pgpool_conf()
    pgpool_process.stop((settings.get("port", ""), settings.get("pcp_port", "")), when_free)
    _LAST_ROUTE.unlink(missing_ok=True)
    suspension.clear()


def steer(
    primary: str, up: Sequence[str], hooks: AgentHooks = WITHOUT_AGENT
) -> tuple[Backend, ...]:
    """Make Pgpool-II run, send writes to `primary`, and attach exactly `primary` and `up`.

    If that is already the case, nothing happens. If nodes only need to be attached, sessions
    continue. If the primary changes, or a node has to be detached, Pgpool-II is restarted and its
    sessions end: a session that has ever used a node hangs when that node dies. A suspended
    Pgpool-II is resumed instead, so that the connections that wait for it are served.

    Raises Refused for a node that Pgpool-II does not know, and Failed if it does not switch to the
    primary. Pgpool-II is stopped then: without a primary it would let clients read from a standby.
    """
    wanted = frozenset(up) | {primary}
    index = {name: number for number, name in commands.backend_names(_read_pgpool_conf()).items()}
    for name in sorted(wanted):
        if name not in index:
            raise Refused("unknown-node", f"Pgpool-II's configuration has no node {name}.")
    end, fresh, assignment = time.monotonic() + STEER_S, True, state.read_assignment()
    password_checked = False
    if suspension.is_suspended() and not _resume(index, primary):
        stop()
    current = _backends_or_empty(
        UNRESPONSIVE_S if _needs_no_restart(primary, wanted) else PCP_RETRY_FOR_S
    )
    while True:
        if _routes_to(current, primary) and _attached_names(current) == wanted:
            with contextlib.suppress(OSError):  # on a full disk, the route is still correct
                _LAST_ROUTE.write_text(" ".join((primary, *sorted(wanted))))
            return current
        if _is_superseded(assignment, primary) or not hooks.still_wanted(primary):
            stop()
            raise Failed("overtaken", f"{primary} is no longer the primary.")
        if time.monotonic() >= end:
            stop()
            raise Failed(
                "not-steered",
                f"Pgpool-II did not switch to the primary, {primary}. Its view of the nodes: "
                f"{_format_backends(current)}.",
            )
        if fresh and _routes_to(current, primary) and _attached_names(current) < wanted:
            _attach(index, sorted(wanted - _attached_names(current)))
            fresh = False  # if attaching fails, its main process hangs: restart next
            current = _backends_or_empty()
        else:
            current = _restart(index[primary], len(index), hooks)
            fresh = True
            if not password_checked and not _routes_to(current, primary):
                # On a busy machine this may time out; the next round retries.
                with contextlib.suppress(Failed):
                    _correct_replication_password()
                    password_checked = True


def _needs_no_restart(primary: str, wanted: frozenset[str]) -> bool:
    """Tell whether the last route has this primary and no node that must be detached.

    If a restart is needed, clients are waiting and no time may be lost.
    """
    last = _last_route()
    return last[:1] == [primary] and set(last) <= wanted


def _last_route() -> list[str]:
    try:
        return _LAST_ROUTE.read_text().split()
    except FileNotFoundError:
        return []


def _resume(index: dict[str, int], primary: str) -> bool:
    """Route a suspended Pgpool-II to a new primary without closing its port.

    Return False if it has to be restarted instead. Pgpool-II starts all of its children again only
    if the node that is detached was its only one.
    """
    old, *attached = _last_route() or [primary]
    if old == primary or attached != [old] or old not in index or not suspension.can_resume():
        return False
    user, port = _pcp_user(), _pcp_port()
    try:
        _run_pcp(commands.detach_node(index[old], user, port), PCP_RETRY_FOR_S)
        _run_pcp(commands.attach_node(index[primary], user, port), PCP_RETRY_FOR_S)
    except Failed:
        return False
    children = int(_read_pgpool_conf()["num_init_children"])
    if not suspension.resume(
        children, lambda: _routes_to(_backends_or_empty(), primary), UNRESPONSIVE_S
    ):
        return False
    suspension.clear()
    return True


def _correct_replication_password() -> None:
    """Correct the replication role's password in pool_passwd.

    Pgpool-II uses that role to ask the nodes which one is the primary, and an interrupted password
    change may not have reached this file.
    """
    user = state.read_node().replication_user
    if password := password_of(user):
        passwords.correct(user, password)


def _correct_pcp_conf() -> None:
    """Make pcp.conf accept the password in pcppass.

    A change of PCP_PASSWORD writes one file after the other, and may be interrupted in between.
    """
    user, file = _pcp_user(), Path(commands.PCP_FILE)
    with contextlib.suppress(OSError):  # The next pcp command then fails, and is reported.
        password = last_password(Path(commands.PCPPASS_FILE).read_text())
        right = commands.pcp_conf(user, Secret(password)).reveal()
        if password and not (text := file.read_text()).startswith(right):
            state.write_durably(file, (right + text.partition("\n")[2]).encode(), suffix=".right")


# --- Starting ------------------------------------------------------------------------------------


def _spawn(hooks: AgentHooks) -> subprocess.Popen[bytes]:
    """Start Pgpool-II once its port is free.

    The agent's lobby may still be releasing the port.
    """
    hooks.leave_lobby()
    port = state.read_node().pgpool_port
    process.holds_within(lambda: _is_free(port), PORT_RELEASE_S)
    return process.spawn(commands.start().words)


def _is_free(port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("", port))
        except OSError:
            return False
        return True


def _restart(primary: int, count: int, hooks: AgentHooks) -> tuple[Backend, ...]:
    stop()
    key_change.finish()
    _correct_pcp_conf()
    # Pgpool-II reads this file at startup, and looks for the primary only among nodes marked up.
    state.write_atomically(_STATUS, commands.status_file(primary, count).encode())
    return _wait_until_responsive(_spawn(hooks))


def _wait_until_responsive(started: subprocess.Popen[bytes]) -> tuple[Backend, ...]:
    """Wait until the new Pgpool-II responds, and return its view of the nodes.

    The result is empty if it exits, for example because its port was not free yet.
    """
    control = Path(commands.RUN_DIR) / f".s.PGSQL.{_pcp_port()}"

    def poll_backends() -> tuple[tuple[Backend, ...] | None, str]:
        if started.poll() is not None:
            time.sleep(SETTLE_S)  # the caller starts it again
            return (), ""
        # Checking for the socket is cheaper than a pcp command, and the CPUs are busy right now.
        if not control.exists():
            return None, "it has no control socket"
        try:
            return _query_backends(PCP_TIMEOUT_S), ""
        except Failed as error:
            return None, error.message

    return process.wait_until(
        poll_backends,
        timeout_s=START_S,
        code="pgpool-silent",
        what="Pgpool-II responds",
        pause_s=0.005,
    )


# --- pcp commands --------------------------------------------------------------------------------


def _run(command: Command, timeout_s: float) -> process.ProcessResult:
    env = {"PCPPASSFILE": str(commands.PCPPASS_FILE)}
    stdin = command.stdin_bytes.decode()
    return process.run(command.words, timeout_s=timeout_s, stdin=stdin, env=env)


def _run_pcp(command: Command, within_s: float) -> str:
    """Run a pcp_* command, retrying if it fails or hangs.

    Raises Failed with the last error.
    """
    end, try_s = time.monotonic() + within_s, PCP_TIMEOUT_S
    while True:
        done = _run(command, max(0.05, min(try_s, end - time.monotonic())))
        if done.status == 0:
            return done.stdout
        if done.status == process.TIMED_OUT:
            try_s *= 2
        if time.monotonic() >= end:
            raise Failed("pgpool-silent", f"{command.words[0]}: {done.reason}")
        time.sleep(0.01)


def _query_backends(within_s: float) -> tuple[Backend, ...]:
    settings = _read_pgpool_conf()
    command = commands.node_info(_pcp_user(), _pcp_port())
    try:
        return commands.parse_node_info(
            _run_pcp(command, within_s), commands.backend_names(settings)
        )
    except ValueError as error:
        raise Failed("pgpool-silent", str(error)) from error


def _backends_or_empty(within_s: float = PCP_RETRY_FOR_S) -> tuple[Backend, ...]:
    """Return Pgpool-II's view of the nodes; empty if it is not running or does not respond."""
    if pgpool_process.main_pid() is None:
        return ()
    with contextlib.suppress(Failed):
        return _query_backends(within_s)
    return ()


def _attach(index: dict[str, int], names: Sequence[str]) -> None:
    """Attach nodes without disturbing sessions.

    During an attachment, each active session sleeps in steps of whole seconds until it is done (4.6
    and 4.7: wait_for_failover_to_finish), although 0.03 s would be enough. SIGUSR2 only wakes a
    child process so that it checks again; the main process sends the same signal after an online
    recovery.
    """
    port = _pcp_port()
    for name in names:
        _run_pcp(commands.attach_node(index[name], _pcp_user(), port), PCP_RETRY_FOR_S)
    wanted = frozenset(names)
    # The main process looks for further requests one second after it has handled some.
    end, settled = time.monotonic() + 3.0 * len(names), 0.0
    while time.monotonic() < end:
        for pid in pgpool_process.children():
            process.send(pid, signal.SIGUSR2)
        if settled and time.monotonic() >= settled:
            return
        if not settled and wanted <= _attached_names(_backends_or_empty()):
            settled = time.monotonic() + SETTLE_S
        time.sleep(0.01)


# --- Configuration files -------------------------------------------------------------------------


def _read_pgpool_conf() -> dict[str, str]:
    try:
        return commands.parse_config(_CONFIG.read_text())
    except OSError as error:
        raise Failed("no-configuration", f"Could not read {_CONFIG}: {error.strerror}.") from error


def _pcp_port() -> int:
    return int(_read_pgpool_conf().get("pcp_port", commands.PCP_PORT))


def _pcp_user() -> str:
    """Return the only user in pcp.conf, which may run pcp commands."""
    try:
        return Path(commands.PCP_FILE).read_text().partition(":")[0]
    except OSError as error:
        raise Failed("no-configuration", f"{commands.PCP_FILE}: {error.strerror}.") from error


# --- Pgpool-II's view of the nodes ---------------------------------------------------------------


def _attached_names(nodes: Sequence[Backend]) -> frozenset[str]:
    return frozenset(backend.name for backend in nodes if backend.status == "up")


def _is_superseded(before: Assignment, primary: str) -> bool:
    """Tell whether this node's assignment has changed, and no longer names `primary`.

    That happens if it follows another primary, or has voted for a candidate.
    """
    now = state.read_assignment()
    if (now.role, now.term, now.upstream) == (before.role, before.term, before.upstream):
        return False
    return primary != (state.read_node().node if now.role is Role.PRIMARY else now.upstream)


def _routes_to(nodes: Sequence[Backend], primary: str) -> bool:
    return any(b.name == primary and b.status == "up" and b.role == "primary" for b in nodes)


def _format_backends(seen: Sequence[Backend]) -> str:
    return ", ".join(f"{b.name} ({b.role}, {b.status})" for b in seen) or "no response"
