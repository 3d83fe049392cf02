"""Runs a verb that reads the backups in a helper container, on a follower if possible."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from pgha.cluster.context import Context
from pgha.cluster.procedures.backup.restore import find_own_backup
from pgha.cluster.procedures.databases.transfer import (
    ProgressMeter,
    cleanup_on_error,
    open_step_stream,
)
from pgha.cluster.verbs import VerbError
from pgha.commands import docker
from pgha.commands.base import Secret
from pgha.hosts.host import Stream
from pgha.images.earlier import ensure_earlier_image
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Failed, Refused
from pgha.messages.program_output import error_lines
from pgha.operations.backup import temporary_server_nodes
from pgha.operations.execute import StepDone
from pgha.operations.plan import Plan, Run, stages, unchecked_step
from pgha.operations.restore.staging import Origin
from pgha.protocol import old_images, paths
from pgha.protocol.calls import Call
from pgha.protocol.old_images import OldImage
from pgha.protocol.recovery import RecoveryTarget
from pgha.protocol.report import to_json
from pgha.protocol.undo import Backups
from pgha.provision.backups import backup_config, backup_directory, sftp_login_key
from pgha.provision.container import HELPER_LABEL
from pgha.provision.pre_upgrade import pre_upgrade_image

Write = Callable[[bytes], object]
# How long an interrupted helper container may take to remove its files. The node removes any that
# remain.
_CLEANUP_S = 20
_REMEDY_BY_CODE = {
    "nothing": "",
    "no-backup": inv("backup"),
    "no-room": "free up disk space on at least one node, then run the command again",
    **dict.fromkeys(("gap", "loss", "lost"), inv("backups", verify=True)),
}


def locate_target(
    context: Context, target: RecoveryTarget, *, tolerates_gaps: bool = False
) -> Origin:
    """Upload the latest WAL, and find the recovery target in the repository.

    Raises Refused, Failed.
    """
    require_repository(context)
    return find_own_backup(
        context.access, target, context.listener.said, dry_run=False, tolerates_gaps=tolerates_gaps
    )


def require_repository(context: Context) -> None:
    if not context.settings.backup_repo:
        raise Refused(
            "This command reads the backups, but BACKUP_REPO is empty.",
            details=("Enable backups now to be able to find and undo future changes.",),
            next=Remedy("set BACKUP_REPO (docs/guides/backups.md)")
            .then(inv("apply"))
            .then(inv("backup")),
        )


def build_backups_argument(context: Context, origin: Origin) -> Secret:
    """Build the `backups` argument of a verb: the repository's configuration and keys.

    With this argument, the helper container needs no access to the node's keys or sockets.
    """
    settings = context.access.provision.repository_settings
    key = sftp_login_key(settings)
    backups = Backups(
        *(origin.stanza, origin.timeline, origin.end),
        superuser=settings.postgres_user,
        archive=settings.cluster_archive,
        config=backup_config(settings).reveal(),
        login=key.private.reveal() if key else "",
        settings=context.access.provision.server.text,
    )
    return Secret(json.dumps(to_json(backups)))


def run[R](context: Context, title: str, origin: Origin, call: Call[R], write: Write = len) -> R:
    """Run a verb in a helper container on the first node with enough disk space.

    write: receives the pieces of the file that the verb sends.

    Raises Refused, VerbError, Failed.
    """
    access = context.access
    earlier = pre_upgrade_image(access.topology.cluster, origin.major)
    image = earlier if origin.major else access.provision.image
    for node in temporary_server_nodes(access.whole(patient=True)):
        if origin.major:
            host, place = access.reach.host(node.name), access.topology.node(node.name)
            ensure_earlier_image(host, access.provision, place, origin.major)
        answer = _run_on_node(context, node.name, image, title, call, write)
        if answer["ok"]:
            return call.result(answer)
        if answer["code"] != "no-room":
            break
        context.listener.said(f"{node.name} has too little disk space.")
    if old_images.is_unsupported(answer):
        remedy = inv("restore", to="TIME", into="NAME") if origin.major else inv("build")
        message = old_images.describe(f"The image {image}", "for this command")
        raise OldImage(message, next=remedy, details=(answer["error"],))
    if answer["code"] in _REMEDY_BY_CODE:
        raise Refused(answer["error"], next=_REMEDY_BY_CODE[answer["code"]])
    raise VerbError(node.name, answer, None)


def _run_on_node(
    context: Context, name: str, image: str, title: str, call: Call[Any], write: Write
) -> Mapping[str, Any]:
    """Run a verb in a helper container on one node, and return the verb's JSON result."""
    settings, listener, node = (
        context.access.provision.repository_settings,
        context.listener,
        context.access.topology.node(name),
    )
    container, directory = (
        f"{node.container}-past-{secrets.token_hex(4)}",
        backup_directory(settings),
    )
    repository = docker.Mount(directory, str(paths.BACKUPS), read_only=True)
    archive = docker.Mount(node.volumes.postgres_archive, settings.cluster_archive)
    command = docker.run_helper(
        image,
        call.words,
        labels={HELPER_LABEL: context.access.topology.cluster},
        name=container,
        mounts=(archive, repository) if directory else (archive,),
        user="postgres",
        network="none" if directory else f"container:{node.container}",
        stdin=call.stdin,
        bulk=True,
    )
    step = unchecked_step(f"Read the backups on {name}", name, Run((command,)))
    listener.planned(Plan(title, stages(step)))
    listener.started(step)
    meter, stop = ProgressMeter(listener, name, None), docker.stop(container, timeout_s=_CLEANUP_S)
    with (
        cleanup_on_error(context, name, stop, f"The container {container} may still be running."),
        open_step_stream(context, step) as stream,
    ):
        stream.write(command.stdin_bytes)
        stream.eof()
        answer = None
        for message, piece in _read_frames(stream):
            if piece:
                write(piece)
                meter.add(piece)
            elif "say" in message:
                listener.said(message["say"])
            elif "done" in message:
                meter.reach(message["done"], message["total"])
            elif "ok" in message:
                answer = message
        result = stream.end()
    meter.end()
    if answer is None:
        why = f"The helper container on {name} exited with code {result.status}."
        raise Failed(why, next=AGAIN, details=error_lines(result.stderr))
    if answer["ok"]:
        listener.finished(StepDone(step, meter.seconds))
    else:
        listener.failed(step)
    return answer


def _read_frames(stream: Stream) -> Iterator[tuple[Mapping[str, Any], bytes]]:
    """Yield each JSON line of the helper's output, with the file bytes that follow the line."""
    buffer = bytearray()
    while received := stream.read():
        buffer += received
        while start := buffer.find(b"\n") + 1:
            message = json.loads(buffer[:start])
            if (end := start + message.get("bytes", 0)) > len(buffer):
                break
            yield message, bytes(buffer[start:end])
            del buffer[:end]
