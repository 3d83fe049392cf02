"""`Cluster`: every pgha operation as a method, for the command line and for users' scripts.

A method consists of its signature, its docstring and one call into `procedures/`. That module is
imported only then, so a command loads only its own code. Nothing prints or exits: methods return
results and raise the errors of `pgha.messages.errors`.
"""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context, read_config_files
from pgha.cluster.env_source import Source
from pgha.cluster.running_command import running_command
from pgha.commands.base import Secret
from pgha.hosts.account import current_directory
from pgha.hosts.credentials import Ask
from pgha.messages.errors import Refused
from pgha.settings.load import Settings
from pgha.settings.server_settings import NO_SERVER_SETTINGS, ServerSettings

if TYPE_CHECKING:
    from fabric import Connection  # type: ignore[import-untyped]

    from pgha.checks.findings import Checkup
    from pgha.cluster.procedures.access.proxy import ProxyFiles
    from pgha.cluster.procedures.access.tunnel import Tunnel
    from pgha.cluster.procedures.configuration.config import Setting
    from pgha.cluster.procedures.configuration.import_env import ImportedFile
    from pgha.cluster.procedures.configuration.new import NewFiles
    from pgha.cluster.procedures.databases.create import CreatedDatabase
    from pgha.cluster.procedures.databases.dump import Dumped
    from pgha.cluster.procedures.databases.rotate import RotatedUsers
    from pgha.cluster.procedures.diagnostics.monitoring import Delivery
    from pgha.cluster.procedures.diagnostics.report import Report
    from pgha.cluster.procedures.provision.prune import Pruned
    from pgha.cluster.procedures.undo.undo import UndoFile
    from pgha.history.history import History
    from pgha.hosts.host import Observer
    from pgha.logs.messages import Logs
    from pgha.operations.databases.catalog import Database, User
    from pgha.operations.databases.extensions import Extensions
    from pgha.operations.drill.result import Drill
    from pgha.operations.execute import Listener, Outcome
    from pgha.operations.restore.staging import Origin
    from pgha.operations.rotate.result import Rotation
    from pgha.operations.update.result import Update
    from pgha.protocol.undo import Changes
    from pgha.settings.topology import Topology
    from pgha.status.certificates import Certificates
    from pgha.status.document import Status
    from pgha.status.listing import Listing
    from pgha.status.sessions import Session, Statement, StatementPlan


class Cluster:
    """A PostgreSQL cluster, described by its settings.

    Usually created with `Cluster.load`.
    Connections are opened on first use, and kept until `close` or the end of a `with` block.
    Besides the errors that it lists, a method that contacts hosts may raise Unreachable, a subclass
    of Failed.

    settings: the cluster's settings, parsed from its env file.
    listener: is notified of each step of a change.
    observer: is notified of each command that is run, as with DEBUG=1.
    by: the operator's name, recorded in locks and in the history; "": USER@HOSTNAME.
    ask: prompts for a key's passphrase or the sudo password; None: never prompt.
    source: the env file that the settings came from, if any.
    server: the PostgreSQL settings, as returned by `pgha.settings.server_settings.parse`.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        listener: Listener | None = None,
        observer: Observer | None = None,
        by: str = "",
        ask: Ask | None = None,
        source: Source | None = None,
        server: ServerSettings = NO_SERVER_SETTINGS,
    ) -> None:
        self._context = Context(settings, source, server, listener, observer, ask, by)
        self.source = source
        self._warn: Callable[[str], None] = listener.said if listener else warnings.warn
        self._context.changing.after_success = self._tidy_up

    def _tidy_up(self, command: str) -> None:
        """Remove what an interrupted drill has left, if the command has seen it."""
        from pgha.status.database import has_drill_database

        state = self._context.access.last_seen
        if command != "drill" and state and has_drill_database(state):
            from pgha.cluster.procedures.drill.database import remove_leftovers

            remove_leftovers(self._context, self._context.listener.said)

    @property
    def settings(self) -> Settings:
        """The cluster's settings, with the passwords that `rotate` or `passwords` has written."""
        return self._context.settings

    @settings.setter
    def settings(self, settings: Settings) -> None:
        self._context.settings = settings

    @property
    def topology(self) -> Topology:
        """The nodes and networks that the settings describe."""
        return self._context.access.topology

    @property
    def app_hosts(self) -> tuple[str, ...]:
        """The application servers in APP_HOSTS, as `connection` takes them."""
        return tuple(map(str, self.settings.app_hosts))

    @classmethod
    def load(
        cls,
        env: str | None = None,
        *,
        environ: Mapping[str, str] | None = None,
        cwd: Path | None = None,
        listener: Listener | None = None,
        observer: Observer | None = None,
        ask: Ask | None = None,
        tell: Callable[[str], None] | None = None,
    ) -> Cluster:
        """Load a cluster from its env file.

        No host is contacted.
        env: NAME for `env/NAME.env`, or a file's path; None: PGHA_ENV, or else the default file.
        environ: the variables that override the file; None: the process's environment.
        cwd: the project's directory; None: the current directory.
        listener: is notified of each step of a change.
        observer: is notified of each command that is run.
        ask: prompts for a key's passphrase or the sudo password; None: never prompt.
        tell: receives warnings about settings that are valid but perhaps unintended.

        Raises Usage listing every error in the env file and the environment, or in the PostgreSQL
        configuration file.
        """
        environ, cwd = os.environ if environ is None else environ, cwd or current_directory()
        settings, source, server = read_config_files(env, environ, cwd, tell)
        return cls(
            settings, listener=listener, observer=observer, ask=ask, source=source, server=server
        )

    @staticmethod
    def new(
        name: str,
        hosts: Sequence[str] = (),
        *,
        dry_run: bool = False,
        cwd: Path | None = None,
        one_node: bool = False,
    ) -> NewFiles:
        """Write env/NAME.env for a new cluster, with random passwords.

        Nothing is overwritten.
        name: the env file's name, such as `prod`.
        hosts: one host per node, each a name, an address or `user@host:port`; empty: all nodes run
            on this machine.
        dry_run: return what would be written without writing it.
        cwd: the project's directory; None: the current directory.
        one_node: without hosts, create one node instead of three.

        Raises Usage for an invalid name or host, and Refused if the file exists with different
        hosts or cannot be written.
        """
        from pgha.cluster.procedures.configuration.new import new

        return new(name, hosts, cwd, dry_run=dry_run, one_node=one_node)

    @staticmethod
    def import_env(
        file: Path | str,
        *,
        into: str | None = None,
        single: bool = False,
        force: bool = False,
        dry_run: bool = False,
        cwd: Path | None = None,
    ) -> ImportedFile:
        """Convert db_ctl.sh's `env.sh` into the file env/INTO.env, without executing it.

        file: the `env.sh` to read.
        into: the new file's name; None: the old file's COMPOSE_PROJECT_NAME, or else `imported`.
        single: write MODE=single, so that all nodes run on this machine.
        force: move aside a different file of that name.
        dry_run: return the result without writing anything.
        cwd: the project's directory; None: the current directory.

        Raises Usage for errors in the file, and Refused if a different file is in the way.
        """
        from pgha.cluster.procedures.configuration.import_env import import_env

        return import_env(
            file, into, cwd or current_directory(), single=single, force=force, dry_run=dry_run
        )

    @staticmethod
    def recover_env(
        name: str,
        hosts: Sequence[str] = (),
        *,
        repository: str | None = None,
        cluster: str | None = None,
        environ: Mapping[str, str] | None = None,
        cwd: Path | None = None,
        listener: Listener | None = None,
        ask: Ask | None = None,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Rebuild the lost file env/NAME.env, from a running node or from a repository.

        name: the NAME of the file.
        hosts: as `[USER@]HOST[:PORT]`; none for this machine. The first one runs the node, or reads
            the repository. With `repository`, they replace the cluster's hosts if they are as many.
        repository: its location, as in BACKUP_REPO; None reads from a node.
        cluster: the cluster's COMPOSE_PROJECT_NAME, if there are several.
        environ: has BACKUP_KEY and the storage's variables; None: the process environment.
        cwd: the project's directory; None: the current directory.
        listener, ask: as for `Cluster`.
        dry_run: write no file, and install nothing.
        confirm: called with the plan before Docker is installed on the first host. It must return
            True; None declines.

        Raises Usage for invalid arguments, Refused if the file exists or the cluster is not found,
        and Failed if the host or the repository cannot be read.
        """
        from pgha.cluster.procedures.backup import recover_env

        return recover_env.recover_env(
            recover_env.Request(name, hosts, repository, cluster, environ, cwd),
            listener,
            ask,
            dry_run=dry_run,
            confirm=confirm,
        )

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, _kind: object = None, error: object = None, *_: object) -> None:
        try:
            if isinstance(error, Refused):  # Another operator's command may be the reason.
                error.details += tuple(p.message for p in running_command(self._context.access))
        finally:
            self.close()

    def close(self) -> None:
        """Close every connection to the hosts and nodes."""
        self._context.access.close()

    def published(self) -> Topology:
        """Return the topology with the addresses that clients outside Docker connect to.

        Raises Refused if PUBLISH names an interface whose address cannot be read from its host.
        """
        from pgha.cluster.procedures.access.dsn import published_topology

        return published_topology(self._context)

    def dsn(
        self,
        form: str = "uri",
        *,
        user: str | None = None,
        database: str = "postgres",
        direct: bool = False,
        pooler: bool = False,
        inside: bool = False,
        read: bool = False,
        proxy: str | None = None,
        ca_path: str | None = None,
        fail_fast: bool = False,
        tell: Callable[[str], None] | None = None,
    ) -> str:
        """Return a connection string for an application, without the password.

        form: `uri` (for every driver), `libpq`, `node`, `prisma`, `go`, `asyncpg`, `service`,
            `jdbc`, `sqlalchemy`, `sqlalchemy-asyncpg`, `django`, `rails`, `rails8` or `env`.
        user: the role to connect as; None: POSTGRES_USER.
        database: the database to connect to.
        direct: connect to the primary itself instead of through Pgpool-II.
        pooler: connect through PgBouncer instead of Pgpool-II.
        inside: use the addresses for a container on the Docker network of the cluster, even if
            PUBLISH is set.
        read: connect directly to a standby, or to the primary if there is none.
        proxy: connect through the HAProxy at this HOST[:PORT], as set up by the method `proxy`.
        ca_path: the path of the CA file on the machine that runs the application.
        fail_fast: add short timeouts, which may also end a healthy session.
        tell: receives notes for the user. Without it, a host that is missing from the connection
            string causes a Python warning.

        Raises Usage for an unknown form or for conflicting options, and Refused if a required
        setting, address or CA certificate is unavailable.
        """
        from pgha.cluster.procedures.access.dsn import UrlOptions, dsn

        return dsn(
            self._context,
            user,
            database,
            form,
            UrlOptions(direct, pooler, inside, read, proxy, ca_path, fail_fast),
            tell,
        )

    def dsn_forms(
        self,
        *,
        user: str | None = None,
        database: str = "postgres",
        direct: bool = False,
        pooler: bool = False,
        inside: bool = False,
        read: bool = False,
        proxy: str | None = None,
        ca_path: str | None = None,
        fail_fast: bool = False,
        tell: Callable[[str], None] | None = None,
    ) -> Mapping[str, str]:
        """Return the connection string in every form of `dsn`, by the form's name.

        For clients in containers, a host is contacted only to ask for the login of `user`, which
        `user_rotate` changes. `certificates` writes the CA file that some forms refer to.

        user: the role to connect as; None: POSTGRES_USER.
        database: the database to connect to.
        direct: connect to the primary itself instead of through Pgpool-II.
        pooler: connect through PgBouncer instead of Pgpool-II.
        inside: use the addresses for a container on the Docker network of the cluster, even if
            PUBLISH is set.
        read: connect directly to a standby, or to the primary if there is none.
        proxy: connect through the HAProxy at this HOST[:PORT], as set up by the method `proxy`.
        ca_path: the path of the CA file on the machine that runs the application.
        fail_fast: add short timeouts, which may also end a healthy session.
        tell: receives a warning for each host that is missing from the connection strings, and the
            notes that apply to every form; None: issue the warnings as Python warnings.

        Raises Usage for conflicting options, and Refused if a required setting, address or CA
        certificate is unavailable.
        """
        from pgha.cluster.procedures.access.dsn import UrlOptions, all_forms

        return all_forms(
            self._context,
            user,
            database,
            UrlOptions(direct, pooler, inside, read, proxy, ca_path, fail_fast),
            tell,
        )

    def proxy(
        self,
        write: Path | str = "proxy",
        *,
        address: str = "127.0.0.1",
        user: str | None = None,
        database: str = "postgres",
        ca_path: str | None = None,
        dry_run: bool = False,
    ) -> ProxyFiles:
        """Write haproxy.cfg, compose.yaml and the CA file, and return them with the URLs.

        write: the directory for the files.
        address: the HOST[:PORT] at which applications reach the proxy.
        user: the role in the URLs; None: POSTGRES_USER.
        database: the database in the URLs.
        ca_path: the path of the CA file on the machine that runs the application.
        dry_run: return the result without writing anything.

        Raises Usage for an invalid address. Raises Refused if the cluster lacks a required setting,
        a node's address is unknown, or a file that pgha did not write is in the way.
        """
        from pgha.cluster.procedures.access.proxy import write_proxy

        return write_proxy(
            self._context,
            Path(write),
            address,
            user=user,
            database=database,
            ca_path=ca_path,
            dry_run=dry_run,
        )

    def config(self) -> tuple[Setting, ...]:
        """Return each setting in effect and where it came from, with secrets shown as `***`.

        Raises Usage if the settings were not loaded from an env file on disk.
        """
        from pgha.cluster.procedures.configuration.config import config

        return config(self._context)

    def status(self, *, patient: bool = False) -> Status:
        """Return the cluster's current status within 3 s, even if hosts or nodes hang.

        An unhealthy or unreachable cluster is reported in the result, and raises nothing.

        patient: probe the nodes on live hosts that timed out again for 5 s, and for another 10 s if
            nothing can be decided without them.
        """
        from pgha.cluster.procedures.diagnostics.status import status

        return status(self._context, patient=patient)

    def history(self) -> History:
        """Return the cluster's past events from the nodes' journals, oldest first.

        Raises Refused if no node's journal can be read.
        """
        from pgha.cluster.procedures.diagnostics.history import read_history

        return read_history(self._context)

    def logs(
        self, since: str | datetime = "1h", *, node: str | None = None, grep: str | None = None
    ) -> Logs:
        """Return the log messages of all nodes, oldest first.

        Stopped and removed containers are included. A node that cannot be read is listed in the
        result's `missing`.

        since: the start of the period: `10m`, `2 hours ago`, or a time with its zone.
        node: read only this node; None: all nodes.
        grep: keep only the messages that match this regular expression, ignoring case.

        Raises Usage for an invalid time, node or regular expression.
        """
        from pgha.cluster.procedures.diagnostics.logs import read_logs

        return read_logs(self._context, since, node, grep)

    def follow_logs(
        self, since: str | datetime = "1m", *, node: str | None = None, grep: str | None = None
    ) -> Iterator[Logs]:
        """Yield the same messages as `logs`, and then new ones, until the caller stops.

        since: the start of the period: `10m`, `2 hours ago`, or a time with its zone.
        node: read only this node; None: all nodes.
        grep: keep only the messages that match this regular expression, ignoring case.

        Raises Usage for an invalid time, node or regular expression.
        """
        from pgha.cluster.procedures.diagnostics.logs import follow_logs

        return follow_logs(self._context, since, node, grep)

    def report(
        self,
        to: Path | str | None = None,
        *,
        since: str | datetime = "1d",
        include_data: bool = False,
    ) -> Report:
        """Write a diagnostic file (mode 0600) without secrets, to attach to a support request.

        A section that cannot be gathered is listed in the result's `missing`.

        to: the file, or its directory; None: the current directory.
        since: the start of the period of logs to include, as in `logs`.
        include_data: also keep SQL statements and unrecognized messages, which may contain user
            data.

        Raises Usage for an invalid time, and Refused if the file exists or cannot be written.
        """
        from pgha.cluster.procedures.diagnostics.report import write_report

        return write_report(self._context, to, since, include_data=include_data)

    def doctor(self) -> Checkup:
        """Check the settings, hosts and nodes for problems, without changing anything.

        Raises nothing for a problem that it finds: each one is reported in the result.
        """
        from pgha.cluster.procedures.diagnostics.doctor import doctor

        return doctor(self._context)

    def setup(self, *, dry_run: bool = False, confirm: Confirm | None = None) -> Outcome:
        """Turn bare hosts into a healthy cluster that starts at boot.

        This installs Docker and runs `build`, `init` and `units`, skipping whatever is already
        done.

        dry_run: return the plan without changing anything.
        confirm: called with the plan before packages are installed. It must return True; None
            declines.

        Raises Refused if a host is unsuitable or confirmation is declined, Locked if another
        command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.provision.setup import setup

        return setup(self._context, dry_run=dry_run, confirm=confirm)

    def setup_from_backup(
        self,
        to: str | datetime = "latest",
        *,
        name: str | None = None,
        life: str | None = None,
        accept_loss: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Run `setup` with the data of a backup in place of `init`, and take a new backup.

        to, life, accept_loss: as in `restore`.
        name: another cluster whose backups to restore, as for a drill. With None, this cluster has
            been lost, and gets its certificate authority back from an encrypted repository.
        dry_run, confirm: as in `setup`.

        Raises Usage for an invalid target, Refused if the cluster is still running elsewhere or the
        target cannot be restored, Locked if another command is changing the cluster, and Failed if
        a step fails.
        """
        from pgha.cluster.procedures.backup.disaster_recovery import setup_from_backup

        return setup_from_backup(
            self._context, to, name, life, accept_loss=accept_loss, dry_run=dry_run, confirm=confirm
        )

    def setup_from(
        self,
        uri: str,
        password: Secret | str | None = None,
        *,
        follow: bool = False,
        databases: Sequence[str] = (),
        schemas: Sequence[str] = (),
        jobs: int = 0,
        trial: bool = False,
        trust_owners: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Run `setup`, with `init_from` or `follow_server` in place of `init`.

        The source server is inspected before anything is installed.

        uri, password, databases, schemas, jobs, trial, trust_owners: as in `init_from`.
        follow: keep replicating from the source, as `follow_server` does.
        dry_run, confirm: as in `setup`.

        Raises Usage for an invalid URI, Refused listing the obstacles on the hosts and the source,
        Locked if another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.migration import source_server
        from pgha.cluster.procedures.provision import setup

        return setup.setup(
            self._context,
            source_server.copy_request(
                uri,
                password,
                databases,
                schemas,
                jobs,
                follow=follow,
                trial=trial,
                trust_owners=trust_owners,
            ),
            dry_run=dry_run,
            confirm=confirm,
        )

    def replace(
        self, old: str, new: str, *, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Replace a node, running or lost, with a node on another host.

        This edits the env file, so load the cluster again afterwards.

        old: the node to replace.
        new: the new host, as [USER@]HOST[:PORT].
        dry_run: return the plan without changing anything.
        confirm: called with the plan before anything is changed. It must return True; None
            declines.

        Raises Usage for an unknown node or an invalid host, Refused if the membership cannot change
        now or confirmation is declined, Locked if another command is changing the cluster, and
        Failed if a step fails.
        """
        from pgha.cluster.procedures.provision.replace import replace_host

        return replace_host(self._context, old, new, dry_run=dry_run, confirm=confirm)

    def grow(
        self, hosts: Sequence[str] = (), *, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Add a node on each host, or grow a cluster on this machine to three nodes.

        This edits the env file, so load the cluster again afterwards.

        hosts: the new hosts, each as [USER@]HOST[:PORT]; empty for a cluster on this machine.
        dry_run: return the plan without changing anything.
        confirm: called with the plan before packages are installed. It must return True; None
            declines.

        Raises Usage for missing or invalid hosts, Refused if the membership cannot change now or
        confirmation is declined, Locked if another command is changing the cluster, and Failed if a
        step fails.
        """
        from pgha.cluster.procedures.provision.grow import grow

        return grow(self._context, hosts, dry_run=dry_run, confirm=confirm)

    def destroy(
        self, *, data: bool = False, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Remove the cluster's containers, systemd units and networks, but never its backups.

        data: also delete the nodes' directories.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if clients would be disconnected or data would be deleted. It
            must return True; None declines.

        Raises Refused if no host responds, the newest WAL cannot be archived or confirmation is
        declined. Raises Locked if another command is changing the cluster, and Failed if something
        could not be removed.
        """
        from pgha.cluster.procedures.provision.destroy import destroy

        return destroy(self._context, data=data, dry_run=dry_run, confirm=confirm)

    def prune(
        self,
        older_than: str | timedelta | None = None,
        *,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Pruned:
        """List data that was moved aside on the hosts, and old images; optionally delete them.

        older_than: delete what is older than this, such as `30d`; None: only list.
        dry_run: return what would be deleted without deleting it.
        confirm: called with the plan before anything is deleted. It must return True; None
            declines.

        Raises Usage for an invalid age, Refused if no host responds or confirmation is declined,
        Locked if another command is changing the cluster, and Failed if something could not be
        deleted.
        """
        from pgha.cluster.procedures.provision.prune import prune

        return prune(self._context, older_than, dry_run=dry_run, confirm=confirm)

    def units(self, *, remove: bool = False, dry_run: bool = False) -> Outcome:
        """Install the systemd units that start the nodes when their hosts boot.

        remove: remove the units instead.
        dry_run: return the plan without changing anything.

        Raises Refused if a host does not run systemd or pgha has no root access there, Locked if
        another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.provision.hosts import install_units

        return install_units(self._context, remove=remove, dry_run=dry_run)

    def build(self, *, fresh: bool = False, retry: bool = False, dry_run: bool = False) -> Outcome:
        """Build the Docker image, and put it on every host that lacks the current one.

        fresh: rebuild the image from the newest packages, even if it exists.
        retry: forget which images were rejected.
        dry_run: return the plan without changing anything.

        Raises Refused if a precondition does not hold, Locked if another command is changing the
        cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.provision.hosts import build_and_advise

        return build_and_advise(self._context, fresh=fresh, retry=retry, dry_run=dry_run)

    def init(
        self,
        *,
        force: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
        source: Origin | None = None,
    ) -> Outcome:
        """Create the cluster.

        force: move aside any data that is already in the nodes' directories.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if it would lose anything. It must return True; None declines.
        source: the backup to restore the data from; None: start empty.

        Raises Refused listing every obstacle, Locked if another command is changing the cluster,
        and Failed if a step fails.
        """
        from pgha.cluster.procedures.provision.create import create

        return create(self._context, source, force=force, dry_run=dry_run, confirm=confirm)

    def init_from(
        self,
        uri: str,
        password: Secret | str | None = None,
        *,
        force: bool = False,
        trust_owners: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
        databases: Sequence[str] = (),
        schemas: Sequence[str] = (),
        jobs: int = 0,
        trial: bool = False,
    ) -> Outcome:
        """Create the cluster, and copy another server's roles and databases into it.

        After an interruption, calling it again copies whatever is still missing.

        uri: the source server, as postgresql://USER@HOST:PORT/.
        password: the password of that user; it overrides one in `uri`.
        force: create the cluster again, moving aside any existing data.
        trust_owners: continue even if code that belongs to other roles may run as the superuser.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if it would lose anything. It must return True; None declines.
        databases: the databases to copy; empty for all.
        schemas: the schemas to copy from each; empty for all.
        jobs: how many tables or indexes to copy at once; 0: one for each CPU, up to four.
        trial: measure the downtime while the source stays in use. The next copy replaces this one.

        Raises Usage for an invalid URI, Refused listing the obstacles, Locked if another command is
        changing the cluster, and Failed if a step fails or the copy is incomplete.
        """
        from pgha.cluster.procedures.migration import migrate, source_server

        return migrate.init_from(
            self._context,
            source_server.copy_request(
                uri,
                password,
                databases,
                schemas,
                jobs,
                trial=trial,
                force=force,
                trust_owners=trust_owners,
            ),
            dry_run=dry_run,
            confirm=confirm,
        )

    def follow_server(
        self,
        uri: str,
        password: Secret | str | None = None,
        *,
        force: bool = False,
        trust_owners: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
        databases: Sequence[str] = (),
        schemas: Sequence[str] = (),
        jobs: int = 0,
    ) -> Outcome:
        """Copy another server while it stays in use, and keep replicating until `take_over`.

        With a superuser of the same major version, and no selection, the nodes become its standbys.
        Otherwise the cluster follows it by logical replication.

        uri: the source server, as postgresql://USER@HOST:PORT/.
        password: the password of that user; it overrides one in `uri`.
        force: start over, moving aside any existing data.
        trust_owners: continue even if code that belongs to other roles may run as the superuser.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if it replaces a trial copy. It must return True.
        databases, schemas, jobs: as in `init_from`. The default is the database in `uri`, if any.

        Raises Usage for an invalid URI, Refused listing the obstacles, Locked if another command is
        changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.migration import move, source_server

        return move.follow(
            self._context,
            source_server.copy_request(
                uri,
                password,
                databases,
                schemas,
                jobs,
                follow=True,
                force=force,
                trust_owners=trust_owners,
            ),
            dry_run=dry_run,
            confirm=confirm,
        )

    def take_over(
        self,
        uri: str,
        password: Secret | str | None = None,
        *,
        trust_owners: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Finish `follow_server`: receive the source's last changes, and start serving clients.

        After logical replication, the source's databases refuse connections from then on.

        uri: the source server, as postgresql://USER@HOST:PORT/.
        password: the password of that user; it overrides one in `uri`.
        trust_owners: continue even if code that belongs to other roles may run as the superuser.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if writes to the source server may be missed, because it still
            has clients or an earlier call stopped replication. It must return True; None declines.

        Raises Usage for an invalid URI, Refused for an obstacle or if confirmation is declined,
        Locked if another command is changing the cluster, and Failed if a step fails or rows are
        missing.
        """
        from pgha.cluster.procedures.migration import move, source_server

        return move.take_over(
            self._context,
            source_server.copy_request(uri, password, follow=True, trust_owners=trust_owners),
            dry_run=dry_run,
            confirm=confirm,
        )

    def abandon_move(
        self, uri: str, password: Secret | str | None = None, *, dry_run: bool = False
    ) -> Outcome:
        """End the logical replication of `follow_server`, and leave nothing on the source.

        This also works if the cluster is down.

        uri, password: as in `follow_server`.
        dry_run: return the plan without changing anything.

        Raises Usage for an invalid URI, Refused after a take-over, Locked if another command is
        changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.migration import move, source_server

        return move.abandon(
            self._context, source_server.copy_request(uri, password), dry_run=dry_run
        )

    def move_start(
        self,
        uri: str,
        password: Secret | str | None = None,
        *,
        databases: Sequence[str] = (),
        schemas: Sequence[str] = (),
        jobs: int = 0,
        physical: bool = False,
        trust_owners: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Set up the cluster if needed, copy a running server, and keep following it.

        uri, password, databases, schemas, jobs, trust_owners: as in `init_from`.
        physical: follow as physical standbys if that is possible, not by logical replication.
        dry_run, confirm: as in `setup`.

        Raises Usage for an invalid URI, Refused listing the obstacles, Locked if another command is
        changing the cluster, and Failed if a step or the rehearsal of the take-over fails.
        """
        from pgha.cluster.procedures.migration import source_server
        from pgha.cluster.procedures.provision import setup

        return setup.start_move(
            self._context,
            source_server.copy_request(
                uri,
                password,
                databases,
                schemas,
                jobs,
                follow=True,
                logical=not physical,
                trust_owners=trust_owners,
            ),
            dry_run=dry_run,
            confirm=confirm,
        )

    def move_finish(
        self,
        uri: str | None = None,
        password: Secret | str | None = None,
        *,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Close the source of `move_start`, and serve its clients.

        uri, password: the source server; only physical standbys need them.
        dry_run, confirm: as in `take_over`.

        Raises Refused if there is no move, and otherwise as `take_over` does.
        """
        from pgha.cluster.procedures.migration import move

        return move.take_over(
            self._context,
            move.request_for_ending(self._context, uri, password),
            dry_run=dry_run,
            confirm=confirm,
        )

    def move_cancel(
        self, uri: str | None = None, password: Secret | str | None = None, *, dry_run: bool = False
    ) -> Outcome:
        """Stop following the source of `move_start`, and leave nothing there.

        uri, password: the source server; needed only if the cluster is down.
        dry_run: return the plan without changing anything.

        Raises Refused after a take-over, and otherwise as `abandon_move` does.
        """
        from pgha.cluster.procedures.migration import move

        return move.cancel(self._context, uri, password, dry_run=dry_run)

    def init_from_backup(
        self,
        name: str,
        *,
        force: bool = False,
        dry_run: bool = False,
        life: str | None = None,
        accept_loss: bool = False,
    ) -> Outcome:
        """Create the cluster from the latest state of a cluster's backups in BACKUP_REPO.

        name: the cluster that took the backups. It need not exist any more.
        force: move aside any data that is already in the nodes' directories.
        dry_run: return the plan without changing anything.
        life: the ID of the backup history to use, as `backups` lists it; None: the current one.
        accept_loss: if WAL is missing or damaged, use the last point before the gap.

        Raises Refused if there is no usable backup or something is in the way, Locked if another
        command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.backup.restore import init_from_backup

        return init_from_backup(
            self._context, name, life=life, accept_loss=accept_loss, force=force, dry_run=dry_run
        )

    def start(self, *, dry_run: bool = False) -> Outcome:
        """Start the nodes that are not running, beginning with the last primary.

        dry_run: return the plan without changing anything.

        Raises Refused if a precondition does not hold, Locked if another command is changing the
        cluster, and Failed if a step fails or only a failover can choose the primary.
        """
        from pgha.cluster.procedures.maintenance.lifecycle import start

        return start(self._context, dry_run=dry_run)

    def stop(self, *, dry_run: bool = False) -> Outcome:
        """Stop all nodes in the safe order.

        dry_run: return the plan without changing anything.

        Raises Refused if a precondition does not hold, Locked if another command is changing the
        cluster, and Failed if a step fails or a node cannot be stopped.
        """
        from pgha.cluster.procedures.maintenance.lifecycle import stop

        return stop(self._context, dry_run=dry_run)

    def failover(
        self,
        to: str | None = None,
        *,
        force: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Switch the primary over to a standby, or promote one if there is no primary.

        to: the new primary; None: the best standby.
        force: proceed even if acknowledged writes may be lost.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if anything may be lost. It must return True; None declines.

        Raises Usage for an unknown node, Refused if no node may be promoted or confirmation is
        declined, Locked if another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.failover import failover

        return failover(self._context, to, force=force, dry_run=dry_run, confirm=confirm)

    def failback(
        self, *, force: bool = False, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Move the primary back to MASTER_NODE.

        force: proceed even if acknowledged writes may be lost.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if anything may be lost. It must return True; None declines.

        Raises Refused if that node may not be promoted or confirmation is declined, Locked if
        another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.failover import failback

        return failback(self._context, force=force, dry_run=dry_run, confirm=confirm)

    def drill(
        self,
        only: Sequence[str] = (),
        check: str | None = None,
        *,
        accept_loss: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Drill:
        """Break the primary in three ways, restore the newest backup, and write a report.

        A drill that fails raises nothing: its result has `passed` and `failures`.

        only: the events to run, of `switchover`, `kill`, `unreachable` and `restore`; empty: all
            that are safe for this cluster.
        check: a shell command that succeeds while the application works.
        accept_loss: run even if the faults destroy something that does not come back by itself,
            such as the rows of unlogged tables.
        dry_run: return the plan without changing anything.
        confirm: called with the plan before the first fault. It must return True; None declines.

        Raises Usage for an unknown event, Refused if the cluster is not ready, the check fails
        beforehand or a loss is not accepted, Locked if another command is changing the cluster, and
        Failed if the preparations fail.
        """
        from pgha.cluster.procedures.drill.drill import drill

        return drill(
            self._context, only, check, accept_loss=accept_loss, dry_run=dry_run, confirm=confirm
        )

    def pause(
        self, duration: str | timedelta = "1h", *, reason: str = "", dry_run: bool = False
    ) -> Outcome:
        """Pause automatic failover for a while, or until `resume`.

        duration: how long the nodes elect no primary, such as `90m`.
        reason: a note that `status` shows.
        dry_run: return the plan without changing anything.

        Raises Usage for an invalid duration or reason, Refused if unreachable nodes could still
        elect a primary or an image is outdated, Locked if another command is changing the cluster,
        and Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.pause import pause

        return pause(self._context, duration, reason, dry_run=dry_run)

    def resume(self, *, dry_run: bool = False) -> Outcome:
        """End a `pause` of automatic failover.

        dry_run: return the plan without changing anything.

        Raises Refused if a precondition does not hold, Locked if another command is changing the
        cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.pause import resume

        return resume(self._context, dry_run=dry_run)

    def recovery(
        self,
        node: str | None = None,
        *,
        force: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Bring failed or diverged nodes back into the cluster.

        node: the node to recover; None: every node that needs it.
        force: replace the node's data with a complete new copy. If its directories are missing, the
            node is created again.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if other nodes have WAL that the primary lacks. It must return
            True; None declines.

        Raises Usage for an unknown node, Refused if the node cannot be recovered this way or
        confirmation is declined, Locked if another command is changing the cluster, and Failed if a
        step fails or a node that needs recovery cannot be reached.
        """
        from pgha.cluster.procedures.maintenance.recovery import recover
        from pgha.operations.execute import require_complete

        return require_complete(
            recover(self._context, node, force=force, dry_run=dry_run, confirm=confirm),
            dry_run=dry_run,
        )

    def verify(self, node: str | None = None, *, dry_run: bool = False) -> Outcome:
        """Verify the data checksums while the cluster keeps serving.

        node: the node to check; None: every node that runs PostgreSQL.
        dry_run: return the plan without checking anything.

        Raises Usage for an unknown node, Refused if PostgreSQL is not running or the image is too
        old, and Failed if data is corrupt.
        """
        from pgha.cluster.procedures.maintenance.recovery import verify

        return verify(self._context, node, dry_run=dry_run)

    def apply(self, *, dry_run: bool = False, confirm: Confirm | None = None) -> Outcome:
        """Bring the cluster in line with its configuration files.

        First, nodes are added or removed to match the env file. Then settings, passwords, the image
        and containers are updated node by node, the primary last.

        dry_run: return the plan without changing anything.
        confirm: called with the plan if backups would end, a switchover would end a logical slot,
            or a password from the environment contradicts the file. It must return True; None
            declines.

        Raises Refused if a change is impossible, now or at all, or confirmation is declined. Raises
        Locked if another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.configuration.apply import apply

        return apply(self._context, dry_run=dry_run, confirm=confirm)

    def restart(
        self, node: str | None = None, *, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Restart the nodes one after another, the primary last.

        node: restart only this node; None: all nodes.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if the switchover would end a logical slot. It must return
            True; None declines.

        Raises Usage for an unknown node, Refused if a precondition does not hold or confirmation is
        declined, Locked if another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.restart import restart

        return restart(self._context, node, dry_run=dry_run, confirm=confirm)

    def drain(
        self, node: str, *, reason: str = "", dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Take a node out of service for maintenance, until `end_drain`.

        node: the node to drain.
        reason: a note that `status` shows.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if the switchover would end a logical slot. It must return
            True; None declines.

        Raises Usage for an unknown node or an invalid reason, Refused if a precondition does not
        hold or confirmation is declined, Locked if another command is changing the cluster, and
        Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.drain import drain

        return drain(self._context, node, reason, dry_run=dry_run, confirm=confirm)

    def end_drain(self, node: str, *, dry_run: bool = False) -> Outcome:
        """Return a drained node to service.

        node: the drained node.
        dry_run: return the plan without changing anything.

        Raises Usage for an unknown node, Refused if a precondition does not hold, Locked if another
        command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.drain import end_drain

        return end_drain(self._context, node, dry_run=dry_run)

    def reboot(self, *, dry_run: bool = False, confirm: Confirm | None = None) -> Outcome:
        """Reboot the hosts one after another, the primary's host last.

        dry_run: return the plan without changing anything.
        confirm: called with the plan before the first reboot. It must return True; None declines.

        Raises Refused if a host cannot be rebooted, if confirmation is declined, or inside a
        `locked` block. Raises Locked if another command is changing the cluster, and Failed if a
        step fails or a host does not come back.
        """
        from pgha.cluster.procedures.maintenance.reboot import reboot

        return reboot(self._context, dry_run=dry_run, confirm=confirm)

    def update(
        self,
        check: str | None = None,
        *,
        duration: str | timedelta = "2m",
        hosts: bool = False,
        retry: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Update:
        """Install the image's pending updates, test them, and go back if anything fails.

        check: a shell command that succeeds while the application works.
        duration: how long the clients are watched before the old primary is updated too.
        hosts: also update the hosts' own packages, and reboot the hosts that need it.
        retry: try an image again that was rejected.
        dry_run: return the plan without changing anything.
        confirm: called with a plan that has downtime, or updates hosts. It must return True; None
            declines.

        Raises UpdateReverted if it has gone back, Refused if the cluster is not ready or the check
        fails beforehand, Locked if another command is changing the cluster, Usage for an invalid
        duration, and Failed if anything else fails.
        """
        from pgha.cluster.procedures.update.update import update

        return update(
            self._context,
            check,
            duration,
            hosts=hosts,
            retry=retry,
            dry_run=dry_run,
            confirm=confirm,
        )

    def revert_update(self, *, dry_run: bool = False, confirm: Confirm | None = None) -> Update:
        """Return to the image from before the last `update` or `apply`, and reject the present one.

        dry_run: return the plan without changing anything.
        confirm: called with a plan that has downtime, or restores a vulnerability. It must return
            True; None declines.

        Raises Refused if that is unsafe or the image is gone, Locked if another command is changing
        the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.update.back import update_back

        return update_back(self._context, dry_run=dry_run, confirm=confirm)

    def cancel_reboot(self, *, dry_run: bool = False) -> Outcome:
        """Cancel the reboots that an interrupted `reboot` left pending.

        dry_run: return the plan without changing anything.

        Raises Refused if a precondition does not hold, Locked if another command is changing the
        cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.reboot import cancel_reboot

        return cancel_reboot(self._context, dry_run=dry_run)

    def upgrade(
        self,
        *,
        rehearse: bool = False,
        by_dump: bool = False,
        trust_owners: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Upgrade PostgreSQL to POSTGRES_VERSION, or finish an interrupted upgrade.

        rehearse: upgrade only a temporary copy, and report the result.
        by_dump: upgrade by dump and restore instead of with hard links.
        trust_owners: continue even if code that belongs to other roles may run as the superuser.
        dry_run: return the plan without changing anything.
        confirm: called with the plan, which says how long clients will wait. It must return True;
            None declines.

        Raises Refused if the cluster cannot be upgraded or confirmation is declined, and Locked if
        another command is changing the cluster. Raises Failed if a step fails; the message says
        which version is running.
        """
        from pgha.cluster.procedures.maintenance.upgrade import upgrade

        return upgrade(
            self._context,
            by_dump=by_dump,
            rehearses=rehearse,
            trust_owners=trust_owners,
            dry_run=dry_run,
            confirm=confirm,
        )

    def undo_upgrade(self, *, dry_run: bool = False, confirm: Confirm | None = None) -> Outcome:
        """Roll back to the PostgreSQL version before the last upgrade.

        dry_run: return the plan without changing anything.
        confirm: called with the plan if everything written since the upgrade would be lost. It must
            return True; None declines.

        Raises Refused if a rollback is impossible or confirmation is declined, Locked if another
        command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.maintenance.upgrade import undo_upgrade

        return undo_upgrade(self._context, dry_run=dry_run, confirm=confirm)

    def use_repository(self, number: int) -> None:
        """Make all later calls read from and back up to one repository.

        Until then they read BACKUP_REPO, and `backup` writes to both.

        number: 1 for BACKUP_REPO, 2 for BACKUP_2_REPO.

        Raises Usage if that repository is not configured.
        """
        from pgha.cluster.procedures.backup.backups import select_repository

        return select_repository(self._context, number)

    def backup(self, kind: str = "due", *, keep: bool = False, dry_run: bool = False) -> Outcome:
        """Take a backup into each repository, and wait until it is complete.

        The cluster is not locked while the backup runs.

        kind: `full`, `incremental`, or `due` to let pgha choose.
        keep: take a full backup that does not expire until `release_backup`.
        dry_run: return the plan without changing anything.

        Raises Usage for an unknown kind, Refused if no backup can be taken, Locked if another
        command is changing the cluster, and Failed if the backup fails.
        """
        from pgha.cluster.procedures.backup.backups import make_backup

        return make_backup(self._context, kind, keep=keep, dry_run=dry_run)

    def expire_backups(self, *, dry_run: bool = False, confirm: Confirm | None = None) -> Outcome:
        """Put a lower retention into effect at once, delete what it does not keep, and back up.

        This also deletes backups that a wrong clock has dated in the future.

        dry_run: return the plan without changing anything.
        confirm: called with the plan, which lists the backups; it must return True.

        Raises Refused without confirmation or if the clocks differ, Locked if another command is
        changing the cluster, and Failed if the nodes have another retention or the backup fails.
        """
        from pgha.cluster.procedures.backup.expire import expire_backups

        return expire_backups(self._context, dry_run=dry_run, confirm=confirm)

    def release_backup(self, label: str, *, dry_run: bool = False) -> Outcome:
        """Let a backup that was taken with `keep` expire like any other.

        label: the backup's label.
        dry_run: return the plan without changing anything.

        Raises Refused if there is no such backup or a backup is running, Locked if another command
        is changing the cluster, and Failed if the repository cannot be changed.
        """
        from pgha.cluster.procedures.backup.backups import release_backup

        return release_backup(self._context, label, dry_run=dry_run)

    def recover_repo(
        self, at: str | datetime | None, into: str, *, dry_run: bool = False
    ) -> Outcome:
        """Copy the repository, as it was at an earlier time, out of a bucket with versioning.

        This machine connects to the storage. No host is contacted, and nothing is deleted.

        at: the time, in any form that `restore` accepts. With None, the error lists recent
            deletions.
        into: the new location, s3://BUCKET/PATH at the same endpoint.
        dry_run: return the plan without changing anything.

        Raises Usage for invalid arguments, Refused if the bucket has no such state or `into` has
        other files, and Failed if the storage fails.
        """
        from pgha.cluster.procedures.backup.recover_repository import recover_repository

        return recover_repository(self._context, at, into, dry_run=dry_run)

    def cancel_backup(self, *, dry_run: bool = False) -> Outcome:
        """Cancel the running backup, if there is one.

        dry_run: return the plan without changing anything.

        Raises Refused if a precondition does not hold, Locked if another command is changing the
        cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.backup.backups import cancel_backup

        return cancel_backup(self._context, dry_run=dry_run)

    def rehearse(self, *, dry_run: bool = False) -> Outcome:
        """Test the newest backup: restore it on the witness or another node, and read it.

        The restored copy is then discarded.

        dry_run: return the plan without changing anything.

        Raises Refused if there is no backup, Locked if another command is changing the cluster, and
        Failed if the backup cannot be restored or read.
        """
        from pgha.cluster.procedures.backup.backups import rehearse_backup

        return rehearse_backup(self._context, dry_run=dry_run)

    def backup_login(self) -> str:
        """Return the public key with which the nodes log in to BACKUP_REPO's SFTP server.

        Raises Usage if BACKUP_REPO is not an sftp:// URL.
        """
        from pgha.cluster.procedures.backup.backups import sftp_public_key

        return sftp_public_key(self._context)

    def backups(self, *, life: str | None = None, verify: bool = False) -> Listing:
        """List the contents of the backup repository, even if the cluster has no nodes left.

        life: the ID of the backup history whose backups and restorable range to list; None: the
            current one.
        verify: first read back all archived WAL, and repair it from the nodes. The result's
            `faults` lists what could not be repaired.

        Raises Refused if there is no repository or no such backup history, and Failed if the
        repository cannot be read.
        """
        from pgha.cluster.procedures.backup.backups import list_backups

        return list_backups(self._context, life, verify=verify)

    def certificates(self) -> Certificates:
        """Return the nodes' TLS certificates, and save the CA's beside the env file.

        Raises Refused if TLS is off, no node provides the CA certificate, or the file cannot be
        written.
        """
        from pgha.cluster.procedures.configuration.certificates import certificates

        return certificates(self._context)

    def authority_file(self) -> Path:
        """Return the path of the CA certificate file for clients.

        The certificate is fetched from the nodes only if the file does not exist yet.

        Raises Refused if no env file is in use, and for the same reasons as `certificates`.
        """
        from pgha.cluster.procedures.configuration.certificates import ensure_local_ca_file

        return ensure_local_ca_file(self._context)

    def restore(
        self,
        to: str | datetime,
        into: str,
        *,
        replace: bool = False,
        one_node: bool = False,
        life: str | None = None,
        accept_loss: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Restore a past or the current state of this cluster into a new cluster beside it.

        This cluster is not changed.

        to: the recovery target: `latest`, a time such as `2026-12-21 10:30:00Z`, a datetime with
            its zone, an LSN, `xid:NUMBER`, `before:NUMBER` or `point:NAME`.
        into: the new cluster's name. Its env file is beside this cluster's, and is created if it is
            missing.
        replace: stop an earlier copy of that name, and move its data aside. No other cluster is
            ever replaced.
        one_node: give the copy a single node, on the host of MASTER_NODE.
        life: the ID of the backup history to use, as `backups` lists it; None: the current one.
        accept_loss: if WAL is missing or damaged, use the last point before the gap.
        dry_run: return the plan without changing anything.
        confirm: called with the plan before an earlier copy is replaced. It must return True; None
            declines.

        Raises Usage for an invalid name or target, such as a time without a zone. Raises Refused if
        the target cannot be restored, the name is in use or confirmation is declined. Raises Locked
        if another command is changing the copy, and Failed if a step fails.
        """
        from pgha.cluster.procedures.backup.restore_into import restore_into

        return restore_into(
            self._context,
            to,
            into,
            life=life,
            accept_loss=accept_loss,
            replaces=replace,
            one_node=one_node,
            dry_run=dry_run,
            confirm=confirm,
        )

    def restore_in_place(
        self,
        to: str | datetime,
        *,
        life: str | None = None,
        accept_loss: bool = False,
        delete_old_data: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Restore this cluster to a recovery target, discarding everything written since.

        The cluster keeps serving until the restored data is complete; then each node's current data
        is moved aside. If the cluster was lost with its hosts, it is created again on the hosts
        that the settings name.

        to: the recovery target, as in `restore`.
        life: the ID of the backup history to use, as `backups` lists it; None: the current one.
        accept_loss: if WAL is missing or damaged, use the last point before the gap.
        delete_old_data: let nodes without disk space for both versions delete their current data.
        dry_run: return the plan without changing anything.
        confirm: called with the plan before data is discarded. It must return True; None declines.

        Raises Usage for an invalid target, Refused if it cannot be restored or confirmation is
        declined, Locked if another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.backup.restore import restore_in_place

        return restore_in_place(
            self._context,
            to,
            life=life,
            accept_loss=accept_loss,
            deletes=delete_old_data,
            dry_run=dry_run,
            confirm=confirm,
        )

    def db_create(
        self,
        name: str,
        *,
        owner: str | None = None,
        write: Path | str | None = None,
        new_password: bool = False,
        direct: bool = False,
        pooler: bool = False,
        inside: bool = False,
        dry_run: bool = False,
        tell: Callable[[CreatedDatabase], None] | None = None,
        form: str | None = None,
        proxy: str | None = None,
        ca_path: str | None = None,
        fail_fast: bool = False,
        extensions: Sequence[str] = (),
        trust_owners: bool = False,
        locale: str | None = None,
    ) -> CreatedDatabase:
        """Create a database to which only its owner may connect, unless it already exists.

        name: the database's name.
        owner: the owning role; None: a role of the same name. A new role gets a random password.
        write: a dotenv file in which to set DATABASE_URL. The CA file is copied beside it.
        new_password: give an existing owner a new password; otherwise it keeps its own.
        direct, pooler, inside: how the URL connects, as in `dsn`.
        dry_run: return the plan without changing anything.
        tell: receives the result before the call completes. If it raises, the password counts as
            not delivered, and the next call sets a new one.
        form, proxy, ca_path, fail_fast: as in `dsn`. Any of these also rewrites the owner's
            existing URL in `write`, keeping its password.
        extensions: the extensions to create, also in an existing database.
        trust_owners: create them even if their scripts could run other roles' code as a superuser.
        locale: the sort order, such as en_US; None: by code point.

        Raises Usage for an invalid name or conflicting options. Raises Refused if another role owns
        the database, there is no primary, or the URL cannot be written. Raises Locked if another
        command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.databases.create import UrlOptions, create

        return create(
            self._context,
            name,
            owner,
            write,
            UrlOptions(direct, pooler, inside, proxy=proxy, ca_path=ca_path, fail_fast=fail_fast),
            form=form,
            new_password=new_password,
            locale=locale,
            dry_run=dry_run,
            tell=tell,
            extensions=extensions,
            trust_owners=trust_owners,
        )

    def extensions(self) -> Extensions:
        """Return the extensions that are available, installed or outdated.

        Raises Refused without a primary, and Failed if the query fails.
        """
        from pgha.cluster.procedures.databases.extensions import list_extensions

        return list_extensions(self._context)

    def db_list(self) -> tuple[Database, ...]:
        """Return the databases, each with its owner, size and number of sessions.

        Raises Refused without a primary, and Failed if the query fails.
        """
        from pgha.cluster.procedures.databases.catalog import list_databases

        return list_databases(self._context)

    def db_delete(
        self, name: str, *, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Terminate a database's sessions and drop it.

        The owning role is kept.
        name: the database to drop.
        dry_run: return the plan without changing anything.
        confirm: called with the plan before the database is dropped. It must return True; None
            declines.

        Raises Usage for an invalid name. Raises Refused for a system or unknown database, without a
        primary, or if confirmation is declined. Raises Locked if another command is changing the
        cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.databases.delete import delete

        return delete(self._context, name, dry_run=dry_run, confirm=confirm)

    def db_dump(
        self,
        name: str,
        file: Path | str | BinaryIO,
        *,
        force: bool = False,
        at: str | datetime | None = None,
        tables: Sequence[str] = (),
        plain: bool = False,
        life: str | None = None,
        accept_loss: bool = False,
    ) -> Dumped:
        """Dump a database, by default in pg_dump's custom format.

        name: the database to dump.
        file: a path or a binary stream. A path receives either the complete dump or nothing.
        force: overwrite an existing file.
        at: dump the state at this recovery target, as in `restore`; None: the current state.
        tables: dump only the tables that match these pg_dump patterns, with their partitions.
        plain: write plain SQL.
        life, accept_loss: as in `restore`; both require `at`.

        Raises Usage for invalid arguments, and Failed if the dump fails. Raises Refused if the
        database does not exist, the target cannot be restored, or the file exists or cannot be
        created.
        """
        from pgha.cluster.procedures.databases.dump import DumpSelection, dump

        return dump(
            self._context,
            name,
            file,
            DumpSelection(at, tables, plain, life, accept_loss),
            force=force,
        )

    def changes(
        self,
        name: str,
        *,
        since: str | datetime = "1h",
        until: str | datetime | None = None,
        table: str | None = None,
        limit: int = 10,
        action: str | None = None,
        where: str | None = None,
    ) -> Changes:
        """List a database's largest deletes and updates, and DDL that drops or alters objects.

        Check the result's `gaps`, and what it says it has omitted.

        name: the database to examine.
        since: the start of the period: `10m`, `2 hours ago`, or a time with its zone.
        until: the end of the period; None: now.
        table: list only changes to this table.
        limit: how many changes to list, from 1 to 1000.
        action: list only `deleted` or only `updated` rows.
        where: an SQL condition on `table`. The newest changes to matching rows are listed instead,
            with their values; that requires a temporary restore.

        Raises Usage for invalid arguments, Refused without a backup or a primary or for an unknown
        database, and Failed if the search fails.
        """
        from pgha.cluster.procedures.undo.changes import list_changes

        return list_changes(
            self._context, name, since, until, table or "", limit, action or "", where or ""
        )

    def undo(
        self,
        name: str,
        xid: int | str | Iterable[int] | None,
        file: Path | str | BinaryIO,
        *,
        triggers: bool | None = None,
        force: bool = False,
        since: str | datetime | None = None,
        until: str | datetime | None = None,
        tables: str | Sequence[str] = (),
        action: str | None = None,
        column: str | None = None,
        where: str | None = None,
    ) -> UndoFile:
        """Write a psql script that restores the rows that transactions deleted or updated.

        For a single transaction, the script also restores what it dropped or truncated.

        name: the database.
        xid: one transaction ID, several, or text such as `812,820-840`; None: select the
            transactions by `since` and `tables`.
        file: the script's path, or a binary stream.
        triggers: whether triggers fire when the script runs; None: the person who runs it chooses.
        force: overwrite an existing file.
        since, until: only transactions that committed in this period.
        tables: only transactions that changed rows in one of these tables. Each is undone as a
            whole.
        action: only transactions that `deleted` rows, or that `updated` rows.
        column: only transactions that changed this column; requires exactly one table.
        where: an SQL condition; only the table's rows that meet it are restored. Requires exactly
            one table.

        Raises Usage for invalid arguments, Refused if the transactions cannot be undone exactly or
        the file exists, and Failed if a step fails.
        """
        from pgha.cluster.procedures.undo.undo import Request, undo

        return undo(
            self._context,
            Request.from_arguments(name, xid, since, until, tables, action, column, where),
            file,
            triggers=triggers,
            force=force,
        )

    def db_load(
        self,
        name: str,
        file: Path | str | BinaryIO,
        *,
        dry_run: bool = False,
        confirm: Confirm | None = None,
        accept_no_footer: bool = False,
        locale: str | None = None,
    ) -> Outcome:
        """Replace a database's contents with a dump, either completely or not at all.

        The result's notes list anything that the load omitted or changed.

        name: an existing database.
        file: a path or a binary stream, in any format of pg_dump, gzipped or not.
        dry_run: return the plan without changing anything.
        confirm: called with the plan if the database is not empty. It must return True; None
            declines. The previous contents are kept in a database that the notes name.
        accept_no_footer: treat the dump as complete although it lacks pg_dump's closing comment.
        locale: the new sort order, such as en_US; None: the database keeps its own.

        Raises Usage if the file is not a readable dump. Raises Refused for a system or unknown
        database, without a primary, or if confirmation is declined. Raises Locked if another
        command is changing the cluster, and Failed if the dump has an error.
        """
        from pgha.cluster.procedures.databases.load import load

        return load(
            self._context,
            name,
            file,
            accept_no_footer=accept_no_footer,
            locale=locale,
            dry_run=dry_run,
            confirm=confirm,
        )

    def user_create(
        self,
        name: str,
        password: Secret | str,
        *,
        dry_run: bool = False,
        reads: Sequence[str] = (),
        writes: Sequence[str] = (),
    ) -> Outcome:
        """Create a role that can log in, both directly and through every Pgpool-II.

        name: the role's name.
        password: the role's password. An existing role is granted `reads` and `writes` if this is
            its current password.
        dry_run: return the plan without changing anything.
        reads: the databases whose rows the role may read, including those of future tables.
        writes: the databases whose rows the role may also change.

        Raises Usage for an invalid name or password, Refused without a primary or if the name is
        taken, Locked if another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.databases.users import create_role

        return create_role(self._context, name, password, reads, writes, dry_run=dry_run)

    def user_list(self) -> tuple[User, ...]:
        """Return the roles, with the databases that each one owns, reads and writes.

        Raises Refused without a primary, and Failed if the query fails.
        """
        from pgha.cluster.procedures.databases.catalog import list_users

        return list_users(self._context)

    def user_password(self, name: str, password: Secret | str, *, dry_run: bool = False) -> Outcome:
        """Change a role's password on the primary and in every Pgpool-II.

        name: the role's name.
        password: the new password.
        dry_run: return the plan without changing anything.

        Raises Usage for an invalid name or password, Refused without a primary or for one of the
        cluster's own roles, Locked if another command is changing the cluster, and Failed if a step
        fails.
        """
        from pgha.cluster.procedures.databases.users import set_password

        return set_password(self._context, name, password, dry_run=dry_run)

    def user_passwords(
        self, passwords: Mapping[str, Secret | str], *, dry_run: bool = False
    ) -> Outcome:
        """Change the passwords of several existing roles at once, like `user_password`.

        passwords: the new passwords, by role name.
        dry_run: return the plan without changing anything.

        Raises Usage for an invalid name or password, Refused without a primary or for one of the
        cluster's own roles, Locked if another command is changing the cluster, and Failed if a step
        fails.
        """
        from pgha.cluster.procedures.databases.users import set_passwords

        return set_passwords(self._context, passwords, dry_run=dry_run)

    def user_rotate(
        self,
        names: Sequence[str] | str | None,
        *,
        database: str | None = None,
        write: Path | str | None = None,
        new_password: bool = False,
        force: bool = False,
        direct: bool = False,
        pooler: bool = False,
        inside: bool = False,
        form: str | None = None,
        proxy: str | None = None,
        ca_path: str | None = None,
        fail_fast: bool = False,
        dry_run: bool = False,
        tell: Callable[[RotatedUsers], None] | None = None,
    ) -> RotatedUsers:
        """Issue a second URL for each role. The old one works until `finish_user_rotation`.

        A role whose rotation is under way keeps the URL that it has got.

        names: the roles; None: every application's role that has a password.
        database: the database in the URLs; None: one that the role owns or may use.
        write: a dotenv file in which to update DATABASE_URL, for a single role.
        new_password: replace the new URL of a rotation that is under way, because it was lost.
        force: do so even if clients use that URL.
        direct, pooler, inside, form, proxy, ca_path, fail_fast: as in `dsn`. Without any of these,
            the URL in `write` keeps its address.
        dry_run: return the plan without changing anything.
        tell: receives the result before the call completes. If it raises, the passwords count as
            not delivered, and the next call sets new ones.

        Raises Usage for an invalid name or conflicting options. Raises Refused without a primary,
        if a named role is missing or cannot log in, or if `write` lacks a URL that is kept. Raises
        Locked if another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.access.dsn import UrlOptions
        from pgha.cluster.procedures.databases.rotate import UrlRequest, start

        return start(
            self._context,
            names,
            UrlRequest(
                UrlOptions(direct, pooler, inside, False, proxy, ca_path, fail_fast),
                form,
                database,
                write,
            ),
            new_password=new_password,
            force=force,
            dry_run=dry_run,
            tell=tell,
        )

    def finish_user_rotation(
        self, names: Sequence[str] | str | None, *, force: bool = False, dry_run: bool = False
    ) -> Outcome:
        """Disable the URLs that `user_rotate` has replaced, and end their sessions.

        It also copies later changes of a role's attributes and settings to its second login.

        names: the roles; None: every application's role.
        force: continue although clients use an old URL, or a node is down. In the latter case the
            rotation stays unfinished until this is called again with all nodes.
        dry_run: return the plan without changing anything.

        Raises Usage for an invalid name. Raises Refused without a primary, if a node is down, or if
        clients use an old URL; `details` names them. Raises Locked if another command is changing
        the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.databases.rotate import finish

        return finish(self._context, names, force=force, dry_run=dry_run)

    def user_delete(self, name: str, *, dry_run: bool = False) -> Outcome:
        """Drop a role that owns nothing.

        name: the role's name.
        dry_run: return the plan without changing anything.

        Raises Usage for an invalid name. Raises Refused without a primary, for one of the cluster's
        own roles, or if the role owns objects. Raises Locked if another command is changing the
        cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.databases.users import delete_role

        return delete_role(self._context, name, dry_run=dry_run)

    def passwords(self, *, dry_run: bool = False) -> Outcome:
        """Replace default passwords in the env file, and apply its passwords to the cluster.

        dry_run: return the plan without changing anything.

        Raises Usage if no env file is in use. Raises Refused if the file cannot be written or the
        environment overrides a password; nothing is changed then. Raises Locked if another command
        is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.rotate.passwords import renew_cluster_passwords

        return renew_cluster_passwords(self._context, dry_run=dry_run)

    def rotate(self, *, dry_run: bool = False, confirm: Confirm | None = None) -> Rotation:
        """Replace every secret that pgha has made and that no application holds.

        The new passwords are written to the env file, and this object uses them from then on.

        dry_run: return the plan without changing anything.
        confirm: called with the plan if clients use the superuser's password, or if others share
            the Swarm. It must return True; None declines.

        Raises Usage if no env file is in use. Raises Refused if a node, proxy or Swarm host is
        down, or if a password manager still has an old password. Raises Locked if another command
        is changing the cluster, and Failed if a step fails or an old secret still works.
        """
        from pgha.cluster.procedures.rotate.rotate import rotate

        return rotate(self._context, dry_run=dry_run, confirm=confirm)

    def rotate_ca(
        self, *, finish: bool = False, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Rotation:
        """Add a new root to `authority_file` and to the nodes, or finish the change to that CA.

        finish: give the nodes certificates from the new CA, and drop the old root.
        dry_run: return the plan without changing anything.
        confirm: called with the plan of `finish`, which locks out clients without the new root. It
            must return True; None declines.

        Raises Usage if no env file is in use, Refused if a node is down or the CA is not pgha's,
        Locked if another command is changing the cluster, and Failed if a step fails.
        """
        from pgha.cluster.procedures.rotate.authority import rotate_authority

        return rotate_authority(self._context, finish=finish, dry_run=dry_run, confirm=confirm)

    def sql(
        self,
        text: str,
        params: Sequence[object] | Mapping[str, object] = (),
        *,
        database: str = "postgres",
        role: str | None = None,
    ) -> list[tuple[Any, ...]]:
        """Run SQL on the primary in a transaction of its own, and return the rows.

        text: the SQL. Without `params` it may have several statements; the last rows are returned.
        params: the values for `%s` or `$1` in the text, or a mapping for `%(name)s`. They are sent
            separately, and never interpreted as SQL.
        database: the database to connect to.
        role: the role to log in as, which needs no password; None: the superuser.

        Raises SqlError if PostgreSQL reports an error, Unreachable if the session is lost, Refused
        without a primary, and Usage for an invalid role name. Raises TypeError if `params` is a
        string, and ValueError for an invalid placeholder.
        """
        from pgha.cluster.procedures.access.sql import run_sql

        return run_sql(self._context, text, params, database, role)

    def restore_point(self, name: str) -> str:
        """Create a named restore point, and return its LSN.

        name: the name by which `restore` finds it, as `point:NAME`. If it was used before, it
            now means the new point, and the listener gets a warning with the earlier times.
            Without a listener, that is a Python warning.

        Raises Usage for an invalid name, Refused without a primary, and SqlError or Unreachable
        like `sql`.
        """
        from pgha.cluster.procedures.backup.restore_points import restore_point

        return restore_point(self._context, name, self._warn)

    def psql(
        self,
        database: str = "postgres",
        *,
        command: str | None = None,
        node: str | None = None,
        user: str | None = None,
    ) -> int:
        """Run psql, attached to this process's input and output, and return its exit code.

        database: the database to connect to.
        command: run only this command, like psql's `-c`.
        node: the node to connect to; None: the primary.
        user: the role to log in as, which needs no password; None: the superuser.

        Raises Usage for an unknown node or an invalid role name. Raises Refused without a primary,
        for the witness or a stopped node, or if the role can get no connection slot.
        """
        from pgha.cluster.procedures.access.psql import psql

        return psql(self._context, database, command, node, user)

    def shell(self, node: str, *, command: str | None = None) -> int:
        """Run bash in a node's container as the user postgres, and return its exit code.

        node: the node whose container to enter.
        command: run only this command; None: read commands from this process's input.

        Raises Usage for an unknown node, and Refused if its container is not running.
        """
        from pgha.cluster.procedures.access.psql import shell

        return shell(self._context, node, command)

    def tunnel(self, port: int = 0, *, node: str | None = None) -> AbstractContextManager[Tunnel]:
        """Forward a port of 127.0.0.1 to PostgreSQL for the duration of a `with` block.

        port: the local port; 0: any free one.
        node: the node to connect to; None: whichever is the primary when a client connects.

        On entering the block, raises Usage for an invalid port or an unknown node. Raises Refused
        if the port is in use, without a primary, or for the witness or a stopped node.
        """
        from pgha.cluster.procedures.access.tunnel import open_tunnel

        return open_tunnel(self._context, port, node)

    def connection(self, node: str | None = None) -> Connection:
        """Return a Fabric connection to a node's host, or to an application server.

        It is closed with the cluster.
        With MODE=single it runs commands on this machine.

        node: a node, or an entry of APP_HOSTS, whose user and port may be omitted; None: the
            primary.

        Raises Usage for an unknown name, and Refused if none is given and there is no primary.
        """
        from pgha.cluster.procedures.access.fabfiles import connection

        return connection(self._context, node)

    def locked(self, reason: str) -> AbstractContextManager[None]:
        """Keep other operators from changing the cluster for the duration of a `with` block.

        Their commands fail with Locked. This object, tasks that the block calls, and automatic
        failover are not affected.

        reason: a note that other operators see in their error message.

        On entering the block, raises Locked if another command holds the lock, and Refused if no
        host responds.
        """
        from pgha.cluster.procedures.access.fabfiles import locked

        return locked(self._context, reason)

    def top(self, node: str | None = None) -> tuple[Session, ...]:
        """Return the client sessions on a node, oldest transaction first.

        node: the node to query; None: the primary.

        Raises Usage for an unknown node. Raises Refused without a primary, or for the witness or a
        stopped node. Raises SqlError or Unreachable like `sql`.
        """
        from pgha.cluster.procedures.diagnostics.top import list_sessions

        return list_sessions(self._context, node)

    def top_statements(self, limit: int = 20) -> tuple[Statement, ...]:
        """Return the statements that have taken the most time on the primary.

        limit: how many statements to return.

        Raises Refused without a primary or if pg_stat_statements is not loaded, and SqlError or
        Unreachable like `sql`.
        """
        from pgha.cluster.procedures.diagnostics.top import list_slowest_statements

        return list_slowest_statements(self._context, limit)

    def explain_statement(self, statement_id: str) -> StatementPlan:
        """Return the generic plan of a statement of `top_statements`, without running it.

        statement_id: the statement's `id`.

        Raises Usage for an invalid ID, Refused if there is no such statement or PostgreSQL cannot
        plan it without its values, and otherwise like `top_statements`.
        """
        from pgha.cluster.procedures.diagnostics.top import explain_statement

        return explain_statement(self._context, statement_id)

    def cancel(
        self, pid: int, *, terminate: bool = False, node: str | None = None, dry_run: bool = False
    ) -> Session:
        """Cancel a session's running statement, and return the session as it was before.

        pid: the session's process ID, as `top` shows it.
        terminate: end the whole session instead.
        node: the node that the session is on; None: the primary.
        dry_run: return the session without cancelling anything.

        Raises Refused if no client has that PID, the session runs no statement, its commit is
        waiting for a quorum, or it does not terminate in time. Also raises the errors of `top`.
        """
        from pgha.cluster.procedures.diagnostics.top import cancel

        return cancel(self._context, pid, node, terminate=terminate, dry_run=dry_run)

    def notify(self, *, dry_run: bool = False) -> str:
        """Have a node send a test alert, like `test_alerts`, and return that node's name.

        dry_run: return the node's name without sending anything.

        Raises Refused if alerts are not configured or no node can send them, and Failed if a
        delivery fails.
        """
        from pgha.cluster.procedures.diagnostics.monitoring import notify

        return notify(self._context, dry_run=dry_run)[0].node

    def test_alerts(self, *, dry_run: bool = False) -> tuple[Delivery, ...]:
        """Send a test alert and a heartbeat, and return each receiver's response.

        dry_run: list the receivers without sending anything.

        Raises Refused if alerts are not configured or no node can send them, and Failed if a
        delivery fails or the nodes' URLs differ from the env file's.
        """
        from pgha.cluster.procedures.diagnostics.monitoring import notify

        return notify(self._context, dry_run=dry_run)

    def monitoring(
        self, into: Path | str = "monitoring", *, dry_run: bool = False
    ) -> tuple[Path, ...]:
        """Write a Prometheus scrape configuration, alert rules and a Grafana dashboard.

        Returns the files' paths. An existing file with different contents is moved aside.

        into: the directory for the files.
        dry_run: return the paths without writing anything.

        Raises Refused if MONITOR_PORT is 0, a published address is unknown, or a file cannot be
        written.
        """
        from pgha.cluster.procedures.diagnostics.monitoring import write_monitoring_files

        return write_monitoring_files(self._context, into, dry_run=dry_run)

    def dashboard(self, port: int = 0) -> AbstractContextManager[Tunnel]:
        """Forward a port of 127.0.0.1 to a node's MONITOR_PORT for a `with` block.

        port: the local port; 0: any free one.

        Raises Refused if MONITOR_PORT is 0. On entering the block, raises Usage for an invalid
        port, and Refused if the port is in use or no responding node has a monitor.
        """
        from pgha.cluster.procedures.diagnostics.monitoring import open_dashboard

        return open_dashboard(self._context, port)
