"""Does the work of the verb `look_at` before any host has Docker.

The queries run on this machine. Their connections go through the first node's host, because the
source server may admit only that address.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace
from functools import partial
from typing import Any, cast
from urllib.parse import parse_qs, unquote, urlsplit

from pg8000 import dbapi  # type: ignore[import-untyped]
from scramp import ScramException  # type: ignore[import-untyped]

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.procedures.migration.source_server import CopyRequest, inspect_source
from pgha.commands import session
from pgha.commands.base import Command
from pgha.commands.source import (
    BACKEND_PID,
    POOLED,
    Source,
    parse_source,
    share_backends,
    with_hint,
)
from pgha.commands.source_inspection import APPLICATION, DatabaseClosed, inspect_server
from pgha.hosts.splice import shutdown_socket, splice
from pgha.limits import DOCKER_S, SQL_S
from pgha.messages.errors import Refused
from pgha.operations.create import dump, move
from pgha.operations.execute import unobserved_state
from pgha.operations.plan import Plan, Run, stages, unchecked_step
from pgha.programs.sending import program
from pgha.protocol import verbs
from pgha.protocol.results import SourceServer
from pgha.settings.extensions import KNOWN
from pgha.settings.locales import image_has_locale
from pgha.settings.variables import Settings

_JSON = 114  # The type's OID.


def preview_copy(access: ClusterAccess, request: CopyRequest) -> Plan:
    """Return the plan for copying the source server. Raises Refused with every obstacle."""
    state, server = unobserved_state(access.topology), request.server
    source = parse_source(server.reveal())
    title = f"Inspect {source.address} once the image exists, and copy it"
    later = Plan("", stages(unchecked_step(title, access.topology.home, Run(()))))
    if not _can_preview(source):
        return later
    try:
        document, logical = inspect_source(access, request, partial(_look_from_bare_host, access))
    except ScramException:  # Unlike libpq, pg8000 rejects a password with few iterations.
        return later
    physical = request.follow and logical is None
    found = dump.parse_source_contents(document, logical or request.selection, follows=physical)
    if logical is not None:
        plan = move.plan_following(state, document, found, server, jobs=request.jobs)
    elif physical:
        title = f"Check that the nodes can use the files of {source.address}, and follow it"
        step = unchecked_step(title, access.topology.home, Run(()))
        plan = Plan("", stages(step), notes=found.lacking)
    else:
        plan = dump.copy_planner(found, server, jobs=request.jobs, trial=request.trial)(state)
    return replace(plan, effects=found.effects)


def _can_preview(source: Source) -> bool:
    """Tell whether the URI works without libpq: it has one host, and names no file."""
    options = _options(source)
    files = (value for name, value in options.items() if name.startswith(("sslr", "sslc", "sslk")))
    return "," not in source.address and all(each == "system" for each in files)


def _options(source: Source) -> dict[str, str]:
    return {name: values[-1] for name, values in parse_qs(urlsplit(source.uri).query).items()}


def _look_from_bare_host(access: ClusterAccess, call: verbs.LookAt) -> SourceServer:
    """Describe the source server, and what the future image will be missing. Raises Refused."""
    source = parse_source(call.server.reveal())
    with contextlib.ExitStack() as stack:
        current = dict[str, Any]()

        def ask(text: str, database: str) -> list[str]:
            name = database or source.first_database
            if name not in current:  # A provider may allow few connections, so keep only one.
                stack.close()
                current.clear()
                current[name] = stack.enter_context(_connect(access, source, name, bool(database)))
                _require_direct(access, source, name, current[name])
                current[name].execute_simple(session.SEARCH_PATH_SQL)
            return [str(row[0]) for row in current[name].execute_simple(text).rows or ()]

        document = inspect_server(ask, call.selection, follows=call.follows)
    return cast(SourceServer, document | _missing_from_image(document, access.settings))


def _require_direct(access: ClusterAccess, source: Source, name: str, one: Any) -> None:
    def backend(opened: Any) -> object:
        return opened.execute_simple(BACKEND_PID).rows

    # A server may refuse a second session, but a pooler would not.
    with contextlib.suppress(DatabaseClosed), _connect(access, source, name, True) as other:
        if share_backends(partial(backend, one), partial(backend, other)):
            raise Refused(POOLED, unchanged=True)


def _missing_from_image(document: dict[str, Any], settings: Settings) -> dict[str, list[str]]:
    """Predict what the image lacks. What EXTRA_PACKAGES may provide is checked after the build."""
    databases = document["contents"]["databases"]
    used = {extension["name"] for each in databases for extension in each["extensions"]}
    packages = {"", *(KNOWN[name].package for name in settings.extensions)}
    missing = (name for name in used if name not in KNOWN or KNOWN[name].package not in packages)
    locales = {name for each in databases for name in each["locales"]}
    return {
        "extensions": [] if settings.extra_packages else sorted(missing),
        "locales": sorted(name for name in locales if not image_has_locale(name, settings.locales)),
        "prepared": [],
    }


def _tls(source: Source) -> ssl.SSLContext | bool | None:
    """Return pg8000's equivalent of the URI's sslmode."""
    options = _options(source)
    mode = options.get("sslmode", "verify-full" if "sslrootcert" in options else "prefer")
    if mode.startswith("verify"):
        context = ssl.create_default_context()
        # Like libpq, accept an authority made by `openssl req -x509`, which has no key usage.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context
    return {"disable": False, "require": True}.get(mode)


@contextlib.contextmanager
def _connect(access: ClusterAccess, source: Source, name: str, optional: bool) -> Iterator[Any]:
    """Open a session through the first node's host.

    optional: raise DatabaseClosed instead of Refused if the server refuses the connection.
    """
    parts, home = urlsplit(source.uri), access.topology.home
    command = Command((*program("connect.sh"), parts.hostname or "", str(parts.port or 5432)), b"")
    stream = access.reach.host(home).open(command, timeout_s=DOCKER_S)
    near, far = socket.socketpair()
    near.settimeout(SQL_S)
    with ThreadPoolExecutor(1) as threads, near:
        ended, opened = threads.submit(splice, far, stream), None
        try:
            opened = dbapi.Connection(
                unquote(parts.username or "postgres"),
                host=parts.hostname,
                database=name,
                password=source.password,
                sock=near,
                ssl_context=_tls(source),
                application_name=APPLICATION,
            )
            opened.register_in_adapter(_JSON, str)
            yield opened
            opened.close()
        except dbapi.DatabaseError as error:
            why = "; ".join(error.args[0][f].rstrip(".") for f in "MDHW" if f in error.args[0])
            if optional and opened is None:
                raise DatabaseClosed(why) from None
            message = f"A request to the source server failed: {why}."
            raise Refused(with_hint(message), unchanged=True) from None
        except (dbapi.InterfaceError, OSError) as error:
            done, _ = wait([ended], timeout=1.0)
            why = ended.result().rpartition(": ")[2] if done else ""
            message = f"{home} cannot connect to {source.address}: {why or error}."
            raise Refused(with_hint(message), unchanged=True) from None
        finally:
            shutdown_socket(near)
            stream.close()
