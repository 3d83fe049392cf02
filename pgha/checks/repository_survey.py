"""Probes the backup repository from helper containers, with the env file's settings."""

from __future__ import annotations

import contextlib
import json
import secrets
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from pgha.checks.repository import DirectoryView, KeyTrial, SharingTest
from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.hosts.host import Host, Result, Stream
from pgha.hosts.reach import Reach
from pgha.limits import HELPER_S, REPOSITORY_S
from pgha.messages.errors import PghaError
from pgha.messages.program_output import error_text
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.provision.backups import backup_config, backup_directory, sftp_login_key
from pgha.provision.container import Provision
from pgha.status.state import ClusterState, ContainerStatus
from pgha.waiting import at_once

_ROOT = "/host"
_HELPER_TIMEOUT_S = REPOSITORY_S + HELPER_S


def try_backup_key(reach: Reach, provision: Provision, state: ClusterState) -> KeyTrial:
    """Try to read the repository with BACKUP_KEY, changing nothing.

    A failure is returned in `KeyTrial.error`.
    """
    node = min(state.nodes, key=lambda n: (not n.running, n.container is ContainerStatus.UNKNOWN))
    host, settings = reach.host(node.name), provision.repository_settings
    directory, key = backup_directory(settings), sftp_login_key(settings)
    asked = {
        "do": "keys",
        "cluster": provision.topology.cluster,
        "config": backup_config(settings).reveal(),
        "login": key.private.reveal() if key else "",
    }
    # The storage's host name may resolve only on the node's own networks.
    container = provision.topology.node(node.name).container
    network = f"container:{container}" if node.running else "bridge"
    command = provision.run_helper(
        program("inspection.py"),
        mounts=(docker.Mount(directory, str(paths.BACKUPS), read_only=True),) if directory else (),
        user="postgres",
        network="none" if directory else network,
        stdin=Secret(_encode_request(asked)),
    )
    trial = KeyTrial(**_run_helper(host, command))
    if trial.error and directory:
        # The directory may not exist yet, or still belong to root until the first node gives it to
        # postgres.
        view = _view_directory(host, provision, "")
        if not view.error and not view.stanzas:
            return KeyTrial()
    return trial


def probe_sharing(reach: Reach, provision: Provision, state: ClusterState) -> SharingTest | None:
    """Test whether the hosts share the repository, by writing a temporary marker file on one.

    Unreachable hosts are skipped. Return None, without running anything, if the repository is not a
    directory or fewer than two hosts remain.
    """
    reachable = (n for n in state.nodes if n.container is not ContainerStatus.UNKNOWN)
    hosts = {n.host: reach.host(n.name) for n in reachable}
    if not backup_directory(provision.repository_settings) or len(hosts) < 2:
        return None
    writer, *others = hosts
    with _temporary_marker(hosts[writer], provision) as marked:
        marker, unwritable = marked.pop("marker", ""), marked.pop("unwritable", "")
        jobs = {name: partial(_view_directory, hosts[name], provision, marker) for name in others}
        seen = at_once(jobs, timeout_s=_HELPER_TIMEOUT_S)
    views = {
        name: DirectoryView(error=view.in_full) if isinstance(view, PghaError) else view
        for name, view in seen.items()
    }
    return SharingTest(writer, {writer: DirectoryView(**marked), **views}, unwritable)


def _view_directory(host: Host, provision: Provision, marker: str) -> DirectoryView:
    asked = _directory_request(provision, do="look", marker=marker)
    return DirectoryView(**_run_helper(host, _inspection_command(provision, asked, read_only=True)))


@contextlib.contextmanager
def _temporary_marker(host: Host, provision: Provision) -> Iterator[dict[str, Any]]:
    """Keep a marker file in the repository during the `with` block.

    Yields the reply of `inspection.mark`. After the block, the reply has an `error` key if the
    marker may have been removed early or is still there.
    """
    asked = _directory_request(provision, do="mark", name=f".pgha-shared-{secrets.token_hex(8)}")
    try:
        stream = host.open(
            _inspection_command(provision, asked, read_only=False), timeout_s=HELPER_S
        )
    except PghaError as error:
        yield {"error": error.in_full}
        return
    with contextlib.closing(stream):
        laid = _run_with_timeout(host, partial(_read_first_reply, stream, asked))
        yield laid
        if "error" not in laid:
            laid |= _run_with_timeout(host, lambda: _error_if_failed(stream.end()))


def _run_with_timeout(host: Host, job: Callable[[], dict[str, Any]]) -> dict[str, Any]:
    answer = at_once({host.name: job}, timeout_s=_HELPER_TIMEOUT_S)[host.name]
    return {"error": answer.in_full} if isinstance(answer, PghaError) else answer


def _read_first_reply(stream: Stream, request: str) -> dict[str, Any]:
    stream.write(request.encode())
    said = b""
    while not said.endswith(b"\n"):
        piece = stream.read()
        if not piece:
            return _error_if_failed(stream.end()) or {
                "error": "the helper container produced no output"
            }
        said += piece
    return dict(json.loads(said))


def _directory_request(provision: Provision, **asked: str) -> str:
    return _encode_request(
        {**asked, "root": _ROOT, "directory": backup_directory(provision.repository_settings)}
    )


def _inspection_command(provision: Provision, request: str, *, read_only: bool) -> Command:
    """Return the command that runs `inspection.py` with the host's root directory mounted.

    Mounting the repository itself would make Docker create it if it is missing.
    """
    return provision.run_helper(
        program("inspection.py"),
        mounts=(docker.Mount("/", _ROOT, read_only=read_only),),
        stdin=Secret(request),
    )


def _encode_request(request: Mapping[str, str]) -> str:
    return f"{json.dumps({**request, 'limit_s': REPOSITORY_S})}\n"


def _run_helper(host: Host, command: Command) -> dict[str, Any]:
    """Run a helper and return its JSON reply, or {"error": reason} if it fails."""
    try:
        done = host.run(command, timeout_s=_HELPER_TIMEOUT_S, check=False)
    except PghaError as error:
        return {"error": error.in_full}
    return _error_if_failed(done) or dict(json.loads(done.stdout))


def _error_if_failed(done: Result) -> dict[str, Any]:
    """Return {"error": its error} for a helper that failed, otherwise {}."""
    if not done.status:
        return {}
    return {
        "error": error_text(done.stderr) or f"the helper container exited with code {done.status}"
    }
