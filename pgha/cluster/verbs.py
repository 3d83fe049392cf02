"""Calls verbs on the nodes, through a persistent session per node or else a one-off command."""

from __future__ import annotations

import contextlib
import json
import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from pgha.commands.base import Command, Secret
from pgha.hosts.host import Observer, Result, Session, null_observer
from pgha.hosts.reach import Reach
from pgha.limits import HOLD_S, KEEP_SLOW_SESSION_S, RENEW_LEASE_S
from pgha.messages.advice import AGAIN, NO_REMEDY, Remedy, inv
from pgha.messages.causes import CORRECT_AND_REPEAT, find_cause
from pgha.messages.errors import CommandFailed, Failed, Refused, Unreachable
from pgha.messages.program_output import error_lines
from pgha.protocol import old_images
from pgha.protocol.calls import Call, Operation, R
from pgha.protocol.report import Report, from_json
from pgha.protocol.verbs import GROW_WITH_DATA, Hold, Lease, Release
from pgha.waiting import Deadline, at_once, waiting_for

# The program on a node that runs any verb, reading one request per line.
SESSION_COMMAND = ("pgha-node", "session")


@dataclass(frozen=True)
class VerbResponse:
    """A verb's successful response.

    did: a sentence describing what the verb did.
    report: the node's state afterwards.
    """

    did: str
    report: Report


class NoSession(Unreachable):
    """No session with the node could be opened, so the request was not sent."""


def _as_request(call: Operation) -> Mapping[str, object]:
    return {"verb": call.verb, "args": call.args}


class _Channel:
    """A persistent session with a program on a node.

    It also tracks the command for which the session currently holds the node's agent.
    """

    def __init__(self, open: Callable[[], Session], lease: Callable[[], Lease | None]) -> None:
        self._open, self._lease = open, lease
        self._session: Session | None = None
        self._held_for = ""
        self.lock = threading.Lock()  # One request at a time.

    @property
    def is_open(self) -> bool:
        return self._session is not None

    def ask(self, request: Mapping[str, object], holding: Callable[[], str], limit_s: float) -> str:
        """Send one request, and return the response line.

        holding: returns the command for which the agent is to be held ("": none). It is called
            again after the response, since that command may have begun or ended meanwhile.
        Raises NoSession if the request was not sent. After any other Unreachable, the verb may have
        run.
        """
        session = self.begin(holding(), limit_s)
        try:
            answer = session.ask(json.dumps(request), timeout_s=limit_s)
        except Unreachable:
            self.close()
            raise
        with contextlib.suppress(Unreachable):
            self.begin(holding())
        return answer

    def begin(self, holding: str, limit_s: float = HOLD_S) -> Session:
        """Return the open session, with the agent held for the command `holding` ("": released).

        Raises Unreachable.
        """
        if (session := self._session) is None:
            try:
                session = self._open()
            except Unreachable as error:
                raise NoSession(error.message, details=error.details) from error
            self._session, self._held_for = session, ""
        try:
            # A session's first response also has to wait for its program to start.
            self._hold(holding, max(limit_s, HOLD_S))
        except Unreachable:
            self.close()
            raise
        return session

    def hold(self, reason: str, *, again: bool = False) -> None:
        """Hold the agent for a command, or release it if `reason` is "".

        A broken session holds nothing.

        again: renew a hold that the session already has.
        """
        with self.lock:
            if self._session is not None:
                self._held_for = "" if again else self._held_for
                self._hold(reason, HOLD_S)

    def _hold(self, reason: str, limit_s: float) -> None:
        # A command's holds share their reason, and a session that is opening can miss a release.
        lease = self._lease() if reason else None
        wanted = reason + (lease.token if lease else "")
        session = self._session  # Another thread may close the channel, without its lock.
        if session is not None and wanted != self._held_for:
            if lease:
                session.ask(json.dumps(_as_request(lease)), timeout_s=limit_s)
            call = Hold(reason) if reason else Release()
            session.ask(json.dumps(_as_request(call)), timeout_s=limit_s)
            self._held_for = wanted

    def renew_lease(self, holding: Callable[[], str], wait_s: float) -> str | None:
        """Renew the lease, and return the response line; None if the channel is busy or broken."""
        if not self.lock.acquire(timeout=wait_s):
            return None
        try:
            reason, lease = holding(), self._lease()
            if not reason or lease is None:
                return ""
            line = self.ask(_as_request(lease), lambda: reason, KEEP_SLOW_SESSION_S)
            self.begin(holding())  # The command may have ended meanwhile.
            return line
        except Unreachable:
            return None
        finally:
            self.lock.release()

    def close(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            session.close()


class _NodeChannels:
    """The two channels to a node.

    agent: to the running agent, which only reports the node's state.
    verbs: to a session that runs any verb, for which a Python process has to start on the node.
    """

    def __init__(self, reach: Reach, node: str, lease: Callable[[], Lease | None]) -> None:
        self.agent = _Channel(lambda: reach.container(node).agent(), lease)
        self.verbs = _Channel(lambda: reach.container(node).session(SESSION_COMMAND), lease)


@contextlib.contextmanager
def _lock_channel(channel: _Channel, node: str, timeout_s: float | None) -> Iterator[None]:
    """Lock a channel for one request.

    Raises Unreachable after `timeout_s` (None: never).
    """
    if not channel.lock.acquire(timeout=-1 if timeout_s is None else max(timeout_s, 0.0)):
        raise Unreachable(f"{node} has not responded to an earlier request.")
    try:
        yield
    finally:
        channel.lock.release()


class VerbClient:
    """Calls verbs on the nodes of a cluster.

    Thread-safe; each node runs one verb at a time.
    observer: is notified of each verb as the equivalent command line, with secrets masked.
    repository: an attribute, the backup repository that is `backups` in the reports.
    """

    def __init__(self, reach: Reach, observer: Observer = null_observer) -> None:
        self._reach = reach
        self._observer = observer
        self._channels: dict[str, _NodeChannels] = {}
        self._guard = threading.Lock()
        self.repository = 1
        self._holding = ""
        self._expiry: tuple[str, Mapping[str, object]] | None = None
        self._lease: Lease | None = None
        self._closed = False

    @contextlib.contextmanager
    def held(self, reason: str, leased: Collection[str] = ()) -> Iterator[None]:
        """Hold the nodes' agents for a `with` block, so that only this command changes anything.

        An agent that is reached only later is held from then on; one that is never reached is not
        held.

        leased: the nodes whose hold ends within seconds if this process falls silent.
        """
        over = threading.Event()

        def keep_renewing(node: str) -> None:
            while not over.wait(RENEW_LEASE_S):
                # If one channel hangs, as that of a starting agent can, the next renewal finds it
                # busy and uses the other.
                threading.Thread(target=self._renew_lease, args=(node,), daemon=True).start()

        self._lease = Lease(os.urandom(8).hex()) if leased else None
        try:
            for node in leased:
                threading.Thread(target=keep_renewing, args=(node,), daemon=True).start()
            self._hold_all(reason)
            yield
        finally:
            over.set()
            self._lease = self._expiry = None
            self._hold_all("")

    def renew_hold(self) -> None:
        """Keep the agents held, if they are, although this command runs no verb for a while."""
        if self._holding:
            self._hold_all(self._holding, again=True)

    def require_lease(self) -> None:
        """Raise VerbError if a node has let this command's lease expire."""
        if self._expiry is not None:
            raise VerbError(*self._expiry, None)

    def hold_firmly(self, firm: bool, nodes: Collection[str]) -> dict[str, str] | None:
        """Choose whether the hold outlasts the primary.

        If it becomes firm, wait for `nodes` to confirm that, and return the reason for each one
        that did not. Otherwise return None.
        """
        if self._lease is None or self._lease.firm == firm:
            return None
        self._lease = Lease(self._lease.token, firm)
        if not firm:
            return None
        jobs = {node: partial(self._confirm_lease, node) for node in nodes}
        answers = at_once(jobs, timeout_s=KEEP_SLOW_SESSION_S)
        return {node: error.message for node, error in answers.items() if error}

    def _confirm_lease(self, node: str) -> None:
        """Send the lease on both channels, and so after any earlier one that is still in flight.

        A node keeps the lease that arrives last, and a session that is starting delivers its first
        one seconds late. Raises Unreachable or VerbError.
        """
        post, lines = self._channels_for(node), list[str]()

        def send(channel: _Channel, limit_s: float) -> None:
            with channel.lock:
                if (lease := self._lease) and channel.is_open:
                    lines.append(channel.ask(_as_request(lease), self._hold_reason, limit_s))

        with contextlib.suppress(Unreachable):  # The agent may have restarted; one answer suffices.
            send(post.agent, HOLD_S)
        send(post.verbs, KEEP_SLOW_SESSION_S)
        if not lines:
            raise Unreachable("No session with it is open.")
        for answer in map(json.loads, lines):
            if answer.get("code") == LEASE_EXPIRED:
                self._expiry = node, answer
            if not answer.get("ok") and not old_images.predates_leases(answer):
                raise VerbError(node, answer, None)

    def _renew_lease(self, node: str) -> None:
        """Renew a node's lease through whichever channel is free. An older image ignores it."""
        post, lease = self._channels.get(node), self._lease
        if post is None or not (post.agent.is_open or post.verbs.is_open):
            return
        for channel in sorted((post.agent, post.verbs), key=lambda each: not each.is_open):
            line = channel.renew_lease(self._hold_reason, RENEW_LEASE_S / 2)
            if self._channels.get(node) is not post:
                channel.close()
            if line is not None:
                if LEASE_EXPIRED in line and lease is self._lease:
                    self._expiry = node, json.loads(line)
                return

    def _hold_all(self, reason: str, *, again: bool = False) -> None:
        """Hold or release the agents on all open channels, each in its own thread.

        A signal may have interrupted the calling thread inside Paramiko and left one of Paramiko's
        locks taken, so another call from this thread could hang.
        """
        self._holding = reason
        lines = {
            (node, which): line
            for node, post in tuple(self._channels.items())
            for which, line in (("agent", post.agent), ("verbs", post.verbs))
            if line.is_open
        }
        jobs = {key: partial(line.hold, reason, again=again) for key, line in lines.items()}
        at_once(jobs, timeout_s=HOLD_S + 1.0)

    def call(self, node: str, call: Operation, timeout_s: float) -> VerbResponse:
        """Run a typed operation on a node.

        Raises the same errors as `ask`.
        """
        args = {key: str(value) for key, value in call.args.items()}
        return self.ask(
            node,
            call.verb,
            args,
            timeout_s=timeout_s,
            secrets=call.secrets,
            patient=isinstance(call, GROW_WITH_DATA),
        )

    def query(self, node: str, call: Call[R], timeout_s: float) -> R:
        """Run a verb that returns a result instead of a node report, and return that result.

        Raises Unreachable, VerbError or CommandFailed.
        """
        done = self._reach.container(node).run(call.command(), timeout_s=timeout_s, check=False)
        return parse_verb_result(call, node, done)

    def ask(
        self,
        node: str,
        verb: str,
        args: Mapping[str, str],
        *,
        timeout_s: float,
        secrets: Mapping[str, Secret] | None = None,
        patient: bool = False,
    ) -> VerbResponse:
        """Send an operation to a node in its wire format, and return the response.

        Raises Unreachable if the node did not respond in time (the verb may still have run), and
        VerbError if the verb refused or failed.

        patient: `timeout_s` counts only the time in which the node reports no progress.
        """
        words = (f"{key}={value}" for key, value in args.items())
        self._observer(node, Command(("pgha-node", verb, *words), _secrets_as_stdin(secrets)), None)
        hidden = {key: value.reveal() for key, value in (secrets or {}).items()}
        request = {"verb": verb, "args": {**args, **hidden}, "patient": patient}
        limit = Deadline(timeout_s)
        while True:
            post, status = self._channels_for(node), None
            line = (
                self._probe_through_agent(node, post, request, limit) if verb == "probe" else None
            )
            if line is None:
                with (
                    waiting_for(f"{node} to run `{verb}`"),
                    _lock_channel(post.verbs, node, limit.left_s if verb == "probe" else None),
                ):
                    line = self._send_through_session(post.verbs, request, timeout_s)
                    if line is None:
                        status, line = self._send_as_command(node, verb, args, secrets, timeout_s)
            try:
                found = _parse_response(node, verb, line, status)
                return VerbResponse(found.did, found.report.for_repository(self.repository))
            except VerbError as error:
                # Retry if the node was busy: its agent had started something, such as a rewind,
                # before it was held. The verb only waited for that, and changed nothing.
                if error.code != "busy" or limit.passed:
                    raise

    def close(self) -> None:
        # Abandoned threads may still be opening sessions; they check this flag.
        self._closed = True
        posts, self._channels = self._channels, {}
        for post in posts.values():
            post.agent.close()
            post.verbs.close()

    def forget(self, node: str) -> None:
        """Close the sessions of a node whose container was restarted; the next verb opens new ones.

        A verb must not be sent to a dead session, since it would be impossible to tell whether it
        ran.
        """
        with self._guard:
            post = self._channels.pop(node, None)
        if post is not None:
            post.agent.close()
            post.verbs.close()

    def _channels_for(self, node: str) -> _NodeChannels:
        with self._guard:
            if node not in self._channels:
                self._channels[node] = _NodeChannels(self._reach, node, lambda: self._lease)
            return self._channels[node]

    def _probe_through_agent(
        self, node: str, channels: _NodeChannels, request: Mapping[str, object], limit: Deadline
    ) -> str | None:
        """Probe a node through its agent, and return the response line.

        Returns None if the agent is not running, hangs, or is of a version that accepts no
        requests.
        """
        with _lock_channel(channels.agent, node, limit.left_s):
            known = channels.agent.is_open
            # Retry once on a reused session: a restarted agent has a new socket.
            for _ in range(2 if known else 1):
                with contextlib.suppress(Unreachable):
                    line = channels.agent.ask(
                        request, self._hold_reason, max(limit.left_s, KEEP_SLOW_SESSION_S)
                    )
                    self._close_if_shut_down(channels.agent)
                    if self._holding and not channels.verbs.is_open:
                        # Open the verb session in advance: the next steps need it, and it keeps the
                        # hold if the agent dies.
                        threading.Thread(
                            target=self._open_verb_session, args=(channels,), daemon=True
                        ).start()
                    return line
        return None

    def _open_verb_session(self, channels: _NodeChannels) -> None:
        with channels.verbs.lock, contextlib.suppress(Unreachable):
            channels.verbs.begin(self._holding, KEEP_SLOW_SESSION_S)
            channels.verbs.begin(self._holding)  # The hold may have ended meanwhile.
            self._close_if_shut_down(channels.verbs)

    def _hold_reason(self) -> str:
        return self._holding

    def _close_if_shut_down(self, channel: _Channel) -> None:
        """Close a channel that an abandoned thread opened after `close` was called."""
        if self._closed:
            channel.close()

    def _send_through_session(
        self, channel: _Channel, request: Mapping[str, object], timeout_s: float
    ) -> str | None:
        """Send a request through the verb session, and return the response line.

        Returns None if no session can be opened; the request was not sent then.
        An observer moves on without a node that times out (see `at_once`), but the session keeps
        opening, and is ready for the next observation. On a machine that starts programs slowly, a
        session that was restarted each time would never respond.
        """
        limit, is_probe = Deadline(timeout_s), request["verb"] == "probe"
        if channel.is_open:
            try:
                return channel.ask(request, self._hold_reason, limit.left_s)
            except Unreachable:
                # The container may have been restarted. A probe is retried on a new session; any
                # other verb may already have run.
                if not is_probe or limit.passed:
                    raise
        late_s = KEEP_SLOW_SESSION_S if is_probe else 0.0
        try:
            answer = channel.ask(request, self._hold_reason, max(limit.left_s, late_s))
        except NoSession:
            return None
        self._close_if_shut_down(channel)
        return answer

    def _send_as_command(
        self,
        node: str,
        verb: str,
        args: Mapping[str, str],
        secrets: Mapping[str, Secret] | None,
        timeout_s: float,
    ) -> tuple[int, str]:
        words = ("pgha-node", verb, *(f"{key}={value}" for key, value in args.items()))
        container = self._reach.container(node)
        command = Command(words, _secrets_as_stdin(secrets), "postgres")
        result = container.run(command, timeout_s=timeout_s, check=False)
        if not result.stdout.strip():
            raise _no_output_error(node, verb, result)
        return result.status, result.stdout


def parse_verb_result(call: Call[R], node: str, done: Result) -> R:
    """Parse a verb's output into its result.

    Raises VerbError if the verb refused or failed, and CommandFailed if it printed no valid
    response.
    """
    try:
        document = json.loads(done.stdout)
    except ValueError as error:
        raise _no_output_error(node, call.verb, done) from error
    if done.status != 0:
        raise VerbError(node, document, None, refused=done.status == Refused.exit_code)
    return call.result(document)


def _no_output_error(node: str, verb: str, done: Result) -> CommandFailed:
    message = f"{node}: the helper `pgha-node {verb}` exited with code {done.status} and no output."
    return CommandFailed(
        message, status=done.status, stderr=done.stderr, details=error_lines(done.stderr)
    )


def _secrets_as_stdin(secrets: Mapping[str, Secret] | None) -> Secret | None:
    """Encode the secrets as a command's stdin, which is never displayed."""
    if not secrets:
        return None
    return Secret(json.dumps({key: value.reveal() for key, value in secrets.items()}))


def _parse_response(node: str, verb: str, line: str, status: int | None) -> VerbResponse:
    """Parse a verb's response line.

    Raises VerbError if the verb refused or failed.
    status: the exit status of a one-off command; None for a session, whose line includes it.
    """
    try:
        document = json.loads(line)
        report = from_json(document["report"]) if document.get("report") is not None else None
    except (ValueError, KeyError, TypeError) as error:
        raise Failed(f"Internal error: invalid `pgha-node {verb}` output on {node}.") from error
    if document.get("ok") and report is not None:
        return VerbResponse(str(document.get("did", "")), report)
    refused = (document.get("exit") if status is None else status) == Refused.exit_code
    # Following, rewinding and copying first check that the primary is reachable, so this error
    # means that nothing was changed.
    unreached = document.get("code") == UPSTREAM_UNREACHABLE
    raise VerbError(node, document, report, refused=refused or unreached)


# The error code of a verb that found no primary at the address that it was given.
UPSTREAM_UNREACHABLE = "upstream"
LEASE_EXPIRED = "lease-expired"


def _remedy_for_code(code: str, node: str) -> Remedy:
    """Return the remedy to advise when a verb refuses with this error code."""
    match code:
        case "diverged" | "passed-over":
            return inv("recovery", node=node)
        case "cannot-rewind" | "wal-gone" | "files-missing" | "no-room" | "rewind":
            return inv("recovery", node=node, force=True)
        case "behind" | "wal-hole" | "old-term" | "voted" | "waiting" | "busy":
            return inv("status")
        case "not-streaming":
            return inv("status", watch=True)
        case "missing":
            return inv("user.list")
        case "owns":
            return Remedy(
                "in each of those databases, run REASSIGN OWNED for the role, and only then DROP "
                "OWNED, which deletes what it still owns; for a database of its own that nobody "
                "needs, ",
                inv("db.delete"),
                "; then ",
                AGAIN,
            )
        case "move":
            return Remedy(CORRECT_AND_REPEAT, "; or give up with ", inv("move.cancel"))
    return NO_REMEDY


# After these errors the same verb may succeed once an election or another verb is over.
TRANSIENT_CODES = (
    LEASE_EXPIRED,
    "behind",
    "busy",
    "old-term",
    "voted",
    "waiting",
    "wal-hole",
)
BAD_SETTING_HINT = (
    "If that is caused by one of your settings, correct it and run inv apply, which also reverts "
    "edits by hand on the node."
)
OLD_IMAGE_HINT = "If {node} uses an older image, update it with inv build, then inv apply."


class VerbError(Failed):
    """A verb refused or failed on a node.

    code: the verb's error code.
    unsupported: the node's image does not know the verb, or one of its arguments.
    report: the node's current state, if the verb returned it.
    refused: the verb changed nothing. In the middle of a plan that still counts as a failure (exit
        1), since earlier steps did change something.
    """

    def __init__(
        self,
        node: str,
        document: Mapping[str, object],
        report: Report | None,
        *,
        refused: bool = False,
    ) -> None:
        self.code = str(document.get("code") or "failed")
        self.sentence = sentence = str(document.get("error") or "failed without an error message")
        self.unsupported = old_images.is_unsupported(document)
        remedy = inv("build") if self.unsupported else _remedy_for_code(self.code, node)
        super().__init__(
            f"{node}: {sentence}",
            next=remedy,
            details=(OLD_IMAGE_HINT.format(node=node),)
            if self.unsupported
            else (BAD_SETTING_HINT,) * (self.code == "start" and not find_cause(sentence)),
        )
        self.node = node
        self.report = report
        self.refused = refused
