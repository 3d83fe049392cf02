"""Inspects the source server of `init --from` and `setup --from`, from a cluster host."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.verbs import VerbError, parse_verb_result
from pgha.commands.base import Secret, secret
from pgha.commands.selection import EVERYTHING, Selection
from pgha.commands.source import for_libpq, parse_source
from pgha.limits import BACKUPS_S
from pgha.messages.advice import inv
from pgha.messages.errors import CommandFailed, Failed, Refused, Usage
from pgha.operations.create.logins import superuser_obstacles
from pgha.operations.create.obstacles import needs_logical_replication, require_no_obstacles
from pgha.operations.create.omissions import BUILT_IN
from pgha.protocol import old_images, verbs
from pgha.protocol.old_images import OldImage
from pgha.protocol.results import SourceServer

MAX_JOBS = 64


@dataclass(frozen=True)
class CopyRequest:
    """What to copy from a source server, and how. `Cluster.init_from` documents the fields.

    server: the source server's URI, with the password.
    logical: follow by logical replication, even if physical standbys could.
    """

    server: Secret
    selection: Selection = EVERYTHING
    jobs: int = 0
    follow: bool = False
    trial: bool = False
    force: bool = False
    trust_owners: bool = False
    logical: bool = False

    def __post_init__(self) -> None:
        if not 0 <= self.jobs <= MAX_JOBS:
            raise Usage(f"--jobs must be a number from 1 to {MAX_JOBS}.")
        if self.follow and self.trial:
            raise Usage("--trial measures a copy by dump. Omit it with --follow.")


def copy_request(
    uri: str,
    password: Secret | str | None,
    databases: Sequence[str] = (),
    schemas: Sequence[str] = (),
    jobs: int = 0,
    **flags: bool,
) -> CopyRequest:
    """Build a request from the arguments of `Cluster`. Raises Usage."""
    chosen = ((each,) if isinstance(each, str) else tuple(each) for each in (databases, schemas))
    return CopyRequest(source_uri_with_password(uri, password), Selection(*chosen), jobs, **flags)


def source_uri_with_password(uri: str, password: Secret | str | None) -> Secret:
    """Return the source server's connection URI, with its password, as passed to the nodes.

    password: overrides the password in `uri`.
    Raises Usage for an invalid URI.
    """
    try:
        found = for_libpq(parse_source(uri))
    except ValueError as error:
        raise Usage(
            f"Invalid --from: {error}. Use postgresql://USER@HOST:PORT/ or backup:CLUSTER."
        ) from error
    given = secret(password).reveal() if password else found.password
    return Secret(replace(found, password=given).uri_with_password)


def inspect_source(
    access: ClusterAccess,
    request: CopyRequest,
    look: Callable[[verbs.LookAt], SourceServer] | None = None,
) -> tuple[SourceServer, Selection | None]:
    """Describe the source server. Also return what logical replication follows, if it is needed.

    look: runs the verb; by default a helper container on the first node's host does.

    Raises Refused with every obstacle, or Failed.
    """
    look, selection = look or partial(look_from_container, access), request.selection
    document = look(verbs.LookAt(request.server, request.follow, selection, direct=True))
    version = access.settings.postgres_version
    logical = request.follow and (
        request.logical or needs_logical_replication(document, version, selection)
    )
    named = parse_source(request.server.reveal()).first_database
    if logical and not selection.databases and named not in BUILT_IN:
        selection = replace(selection, databases=(named,))
        document = look(verbs.LookAt(request.server, True, selection, direct=True))
    roles = superuser_obstacles(
        document, access.settings, request.server, logical=logical, strict=request.logical
    )
    require_no_obstacles(
        document,
        access.provision,
        selection,
        logical=logical,
        trust_owners=request.trust_owners,
        others=roles,
    )
    return document, selection if logical else None


def look_from_container(access: ClusterAccess, call: verbs.LookAt) -> SourceServer:
    provision, home = access.provision, access.topology.home
    command = provision.run_helper(call.words, user="postgres", network="bridge", stdin=call.stdin)
    answer = access.reach.host(home).run(command, timeout_s=BACKUPS_S, check=False)
    try:
        return parse_verb_result(call, home, answer)
    except VerbError as error:
        if error.unsupported:
            message = old_images.describe("The image", "to inspect the source server safely")
            raise OldImage(message, next=inv("build"), unchanged=True) from error
        raise Refused(error.sentence, unchanged=True) from error
    except CommandFailed as error:
        message = f"{home} cannot inspect the source server: {answer.stderr.strip()}"
        raise Failed(message, next=inv("build")) from error
