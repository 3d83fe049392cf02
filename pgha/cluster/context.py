"""The context that every procedure receives: connections, settings, env file and listeners."""

from __future__ import annotations

import copy
import socket
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from pgha.cluster.changing import ChangeRunner
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.default_cluster import require_explicit_env
from pgha.cluster.env_source import Source
from pgha.hosts.account import user_name
from pgha.hosts.credentials import Ask
from pgha.settings.load import Settings, load_with_environment
from pgha.settings.server_settings import ServerSettings

if TYPE_CHECKING:
    from pgha.hosts.host import Observer
    from pgha.operations.execute import Listener
    from pgha.provision.container import Provision


class Context:
    """One cluster, as passed to the procedures.

    `Cluster` documents the arguments.
    """

    def __init__(
        self,
        settings: Settings,
        source: Source | None,
        server: ServerSettings,
        listener: Listener | None,
        observer: Observer | None,
        ask: Ask | None,
        by: str,
    ) -> None:
        self.settings, self.source = settings, source
        # Only the env file's name: messages are read on other machines, where local paths mean
        # nothing.
        env = source.own.stem if source else ""
        self.access = ClusterAccess(settings, observer=observer, ask=ask, server=server, env=env)
        # The operator's name, which the nodes record in their journals.
        self.by = by or f"{user_name()}@{socket.gethostname()}"
        self.changing = ChangeRunner(self.access, listener, self.by)
        self._listener, self._observer, self._ask = listener, observer, ask

    @property
    def listener(self) -> Listener:
        from pgha.operations.execute import Listener

        return self._listener or Listener()

    def provision_with_addresses(self) -> Provision:
        """Resolve the interfaces that PUBLISH names to addresses, and return the provision.

        Creating containers or certificates requires those addresses.
        """
        self.access.resolve_published_addresses()
        return self.access.provision

    def adopt_passwords(self, settings: Settings) -> None:
        """Continue with settings that differ from the present ones only in their passwords."""
        self.settings = self.access.settings = settings
        self.access.provision = replace(self.access.provision, settings=settings)

    def beside(self, settings: Settings, source: Source) -> Context:
        """Return another cluster's context, with this one's PostgreSQL settings and listeners."""
        server = replace(self.access.provision.server, restore_checks=())
        other = Context(
            settings, source, server, self._listener, self._observer, self._ask, self.by
        )
        other.access.select_repository(self.access.provision.repository)
        return other

    def without_listener(self) -> Context:
        """Return a context with the same connections whose steps are not shown."""
        return self.with_listener(None)

    def with_listener(self, listener: Listener | None) -> Context:
        """Return a context with the same connections and lock, and another listener."""
        other = copy.copy(self)
        other._listener, other.changing = listener, ChangeRunner(self.access, listener, self.by)
        other.changing.share_lock_of(self.changing)
        return other

    def with_settings(self, settings: Settings) -> Context:
        """Return a context for the same cluster with other settings.

        It shares this context's credentials and lock, and its connections are closed with this
        context's.
        """
        other = copy.copy(self)
        other.settings, other.access = settings, self.access.with_settings(settings)
        other.changing = self.changing.among(other.access, moves_members=False)
        self.access.closing.callback(other.access.close)
        return other


def read_config_files(
    env: str | None, environ: Mapping[str, str], cwd: Path, warn: Callable[[str], None] | None
) -> tuple[Settings, Source, ServerSettings]:
    """Read an env file and the PostgreSQL configuration file beside it.

    Raises Usage.
    """
    settings, overrides = load_with_environment(env, environ, cwd, warn)
    source = replace(Source.of(env, environ=environ, cwd=cwd), environ=overrides)
    if env is None and not environ.get("PGHA_ENV"):
        require_explicit_env(settings, source, warn)
    server = source.server(settings)
    if warn and (error := server.checks_error):
        warn(f"Warning: ignoring the SQL checks. {next(iter(error.details), error.message)}")
    return settings, source, server
