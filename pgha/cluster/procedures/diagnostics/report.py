"""`report`: write a diagnostic file about a cluster, without secrets, for a support request."""

from __future__ import annotations

import json
import os
import platform
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from pgha import __version__
from pgha.cluster.context import Context
from pgha.cluster.procedures.backup.backups import list_backups
from pgha.cluster.procedures.configuration.config import config
from pgha.cluster.procedures.diagnostics.doctor import doctor
from pgha.cluster.procedures.diagnostics.history import read_history
from pgha.cluster.procedures.diagnostics.logs import parse_since, read_logs
from pgha.cluster.procedures.diagnostics.status import status
from pgha.commands.base import Secret
from pgha.commands.receivers import parse_receivers
from pgha.commands.smtp_url import parse_smtp_url
from pgha.limits import REPORT_PART_S
from pgha.logs.own_messages import MessageAllowlist
from pgha.logs.redaction import Redactor, possible_tokens_in
from pgha.logs.server_messages import HIDDEN
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError, Refused
from pgha.messages.plain_text import visible
from pgha.settings.placing import create_file
from pgha.settings.variables import VARIABLES
from pgha.waiting import at_once

# The most log lines to include from each container; about 1 MB.
LOG_LINES = 5000


@dataclass(frozen=True)
class Report:
    """The result of `Cluster.report`.

    path: the file that was written.
    missing: for each section that could not be gathered, the reason, by section name.
    """

    path: Path
    missing: Mapping[str, str]

    def __str__(self) -> str:
        return f"The report is {self.path}."


def write_report(
    context: Context, to: Path | str | None, since: str | datetime, *, include_data: bool = False
) -> Report:
    """Write the report, naming any section that could not be gathered.

    Raises Usage for an invalid `since`, and Refused only if the file exists or cannot be written.
    """
    now, cluster = datetime.now(UTC), context.access.topology.cluster
    start, name = parse_since(since, now), f"pgha-report-{cluster}-{now:%Y%m%dT%H%M%SZ}.txt"
    path = Path(to or ".", name) if os.path.isdir(to or ".") else Path(to or name)
    if os.path.lexists(path):
        raise Refused(
            f"{path} already exists. Choose another file name, or omit --to to have one generated.",
            next=inv("report"),
            unchanged=True,
        )
    allowlist = None if include_data else MessageAllowlist(_public_names(context))
    redactor = Redactor(_secret_values(context), allowlist)
    sections, missing = list[str](), dict[str, str]()
    for title, part in _section_builders(context, start, redactor).items():
        text = at_once({title: partial(_build_section, part)}, timeout_s=REPORT_PART_S)[title]
        if isinstance(text, PghaError):
            why = (text.message, *text.details)
            missing[title] = redactor.mask_secrets(" ".join(why))
            text = "Missing: " + redactor.text("\n".join(why))
        sections.append(f"===== {title} =====\n{text}\n")
    head = (
        f"pgha {__version__}, Python {platform.python_version()}, {platform.platform()}\n"
        f"Cluster {cluster}, {now:%Y-%m-%d %H:%M:%SZ}. {HIDDEN} marks redacted content.\n"
    )
    if include_data:
        head += "Written with --include-data: this report may contain SQL and user data.\n"
    text = visible("\n".join((head, *sections)))
    create_file(path, text.encode(errors="replace").decode(), private=True)
    return Report(path, missing)


def _build_section(part: Callable[[], str]) -> str:
    """Build one section, turning an unexpected exception into Refused.

    A bug in pgha is then reported as a missing section, and it may be what the user is asking
    about.
    """
    try:
        return part()
    except PghaError:
        raise
    except Exception as error:
        raise Refused(f"Internal error: {type(error).__name__}: {error}") from error


def _secret_values(context: Context) -> Iterator[str]:
    settings = context.settings
    yield from (each.reveal() for each in vars(settings).values() if isinstance(each, Secret))
    for each in parse_receivers(settings.notify_url.reveal()):
        yield each.url
        yield from parse_smtp_url(each.url).secrets if each.recipient else ()
    yield from possible_tokens_in(settings.secrets_command)


def _public_names(context: Context) -> Iterator[str]:
    """Yield the names that need no redaction, since the report's `config` section shows them."""
    topology = context.access.topology
    yield from (str(getattr(context.settings, v.name.lower())) for v in VARIABLES if not v.masked)
    yield from (v.name for v in VARIABLES)
    yield from (topology.backend_network, topology.frontend_network, context.access.provision.image)
    for node in topology.nodes:
        yield from (node.container, node.pooler)


def _section_builders(
    context: Context, since: datetime, redactor: Redactor
) -> dict[str, Callable[[], str]]:
    """Return, by section title, the functions that build each section's redacted text."""

    def shown(document: object) -> str:
        return json.dumps(redactor.document(document), indent=1, ensure_ascii=False)

    def with_commands(text: str) -> str:
        """Keep a remedy as it is, so that the redactor can tell its commands from its values."""
        return text

    def settings() -> str:
        return "\n".join(
            f"{s.name}={redactor.mask_secrets(s.value)}  # {s.origin}" for s in config(context)
        )

    def server_settings() -> str:
        values = context.access.provision.server.values
        return "\n".join(redactor.setting(*each) for each in values.items()) or "None."

    def logs() -> str:
        found = read_logs(context, since, None, None, LOG_LINES)
        found = replace(found, messages=tuple(map(redactor.message, found.messages)))
        lines = (line for message in found.messages for line in message.lines)
        return "\n".join((*map(redactor.text, found.remarks), *lines))

    return {
        "config": settings,
        "postgresql.conf": server_settings,
        "status": lambda: shown(status(context, patient=True).as_dict(with_commands)),
        "doctor": lambda: shown(doctor(context).as_dict(with_commands)),
        "history": lambda: shown(read_history(context).as_dict()),
        "backups": lambda: shown(list_backups(context, life=None, verify=False).as_dict()),
        "logs": logs,
    }
