"""`Cluster`: every operation as a method, for tasks and for people's own scripts.

Nothing in here prints or exits: methods return results and raise the errors of `pgha.errors`.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from pgha.cluster.changing import Changing, Confirm
from pgha.cluster.connections import Access
from pgha.cluster.env_source import Source, exposures
from pgha.commands.base import Secret
from pgha.errors import Refused, Usage
from pgha.hosts.account import user_name
from pgha.hosts.credentials import Ask
from pgha.settings.load import Settings, load
from pgha.settings.server_settings import NOTHING, ServerSettings

if TYPE_CHECKING:
    from pgha.checks.findings import Checkup
    from pgha.checks.site import Site
    from pgha.history.history import History
    from pgha.hosts.host import Observer
    from pgha.operations.apply.risks import Doubts
    from pgha.operations.create.restore import Origin
    from pgha.operations.execute import Listener, Outcome
    from pgha.operations.plan import Plan
    from pgha.provision.container import Provision
    from pgha.provision.keys import Birth
    from pgha.settings.topology import Topology
    from pgha.status.certificates import Certificates
    from pgha.status.document import Status
    from pgha.status.listing import Listing
    from pgha.status.state import ClusterState

    Making = Callable[[ClusterState, Site, Provision, Birth], Plan]


class _Told(TypedDict):
    """Whom a cluster tells and asks."""

    listener: Listener | None
    observer: Observer | None
    ask: Ask | None
    by: str


class Cluster:
    """One cluster, by its settings. Connections are opened when they are needed, and kept.

    listener: told about each step of what changes something.
    observer: told about each command that is run (DEBUG=1).
    ask: asks for a key's passphrase or sudo's password; None: nobody can be asked.
    source: the file that the settings came from.
    server: PostgreSQL's own settings, as `pgha.settings.server_settings.parse` makes them.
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
        server: ServerSettings = NOTHING,
    ) -> None:
        self._access = Access(settings, observer=observer, ask=ask, server=server)
        self._source, self._listener = source, listener
        self._told: _Told = {"listener": listener, "observer": observer, "ask": ask, "by": by}
        self._changing = Changing(self._access, listener, by or _who())
        self.settings, self.topology = settings, self._access.topology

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
        """The cluster of `env/NAME.env`, or of a file's path; None: PGHA_ENV, else the default.

        tell: told what is right in the file, and perhaps not meant.
        Raises Usage with every mistake of the file and the environment, or of the file of
        PostgreSQL's own settings.
        """
        environ, cwd = os.environ if environ is None else environ, cwd or Path.cwd()
        settings = load(env, environ=environ, cwd=cwd, tell=tell)
        source = Source.of(env, environ=environ, cwd=cwd)
        server = source.server(settings)
        return cls(
            settings,
            listener=listener,
            observer=observer,
            ask=ask,
            source=source,
            server=server,
        )

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close every connection."""
        self._access.close()

    def _located(self) -> Provision:
        """For what makes containers or certificates: PUBLISH's interfaces are addresses."""
        self._access.locate()
        self.topology = self._access.topology
        return self._access.provision

    def published(self) -> Topology:
        """The nodes with the addresses at which clients outside Docker reach them. Raises Refused
        where PUBLISH names an interface whose address its host does not tell."""
        from pgha.checks.publishing import without_address

        if lacking := without_address(self._located().topology.nodes):
            raise Refused(" ".join(lacking), next="inv doctor")
        return self.topology

    def status(self, *, patient: bool = False) -> Status:
        """What is true right now, within 3 s, whatever hangs.

        patient: nodes that run and are late are asked once more, for 5 s; for another 10 s where
        nothing can be decided without them.
        """
        from pgha.provision.fingerprint import fingerprint
        from pgha.status.certificates import of_certificates
        from pgha.status.document import status_of
        from pgha.status.news import of_passwords, unapplied

        seen = status_of(self._access.whole(patient=patient))
        # News: nobody is called at night because of them, so the verdict stays.
        news = (
            *exposures(self.settings, self._source),
            *unapplied(seen.state, fingerprint(self.settings, self._access.provision.server.text)),
            *of_passwords(seen.state, self.settings),
            *of_certificates(seen.state, time.time()),
        )
        return replace(seen, problems=(*seen.problems, *news))

    def history(self) -> History:
        """What happened to the cluster, from the nodes' own records, oldest first.

        Raises Refused where no node's record can be read.
        """
        from pgha.history.history import history
        from pgha.history.records import read_records

        self._access.admit()
        return history(
            self.topology.cluster, read_records(self._access.reach, self._access.provision)
        )

    def doctor(self) -> Checkup:
        """What stands between this configuration and a healthy cluster; nothing is changed."""
        from pgha.checks.doctor import checkup
        from pgha.checks.examine import examine

        self._access.admit()
        provision = self._located()
        facts = examine(self._access.reach, provision, self._access.whole(patient=True))
        return checkup(replace(facts, exposures=tuple(exposures(self.settings, self._source))))

    def units(self, *, remove: bool = False, dry_run: bool = False) -> Outcome:
        """Systemd units that start the nodes with their hosts. remove: take them away.

        Raises Refused where systemd does not run a host, or we are not root there.
        """
        from pgha.operations.units import units

        self._access.admit()
        with self._changing.locked("units", dry_run=dry_run):
            return units(
                self._access.reach,
                self._access.provision,
                self._access.world,
                self._changing.guarded(),
                remove=remove,
                dry_run=dry_run,
            )

    def build(self, *, fresh: bool = False, dry_run: bool = False) -> Outcome:
        """The image on every host; a no-op where it is there as it would be built. fresh: it is
        built anew from the newest packages."""
        from pgha.images.build import build

        self._access.admit()
        with self._changing.locked("build", dry_run=dry_run):
            return build(
                self._access.reach,
                self.settings,
                self.topology,
                self._changing.guarded(),
                dry_run,
                fresh=fresh,
            )

    def init(
        self,
        *,
        force: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
        source: Origin | None = None,
    ) -> Outcome:
        """Make the cluster. force: what is there is moved aside. source: the backup that its data
        come from; None: it begins empty.

        Raises Refused with everything that is in the way.
        """
        from pgha.operations.create.init import init

        return self._make(partial(init, force=force, source=source), dry_run, confirm)

    def _restore_anew(
        self, making: Making, dry_run: bool, confirm: Confirm | None, *, nodes_run: bool = False
    ) -> Outcome:
        """`_make` with data from a backup. nodes_run: those of the cluster that has made it."""
        from pgha.cluster.procedures import restore as restoring

        with restoring.advising(nodes_run=nodes_run):
            made = self._make(making, dry_run, confirm)
        return restoring.finished(self._access, made, dry_run=dry_run)

    def _make(self, making: Making, dry_run: bool, confirm: Confirm | None) -> Outcome:
        """Survey the hosts, and carry out a plan that makes the nodes."""
        from pgha.checks.preflight import cut_off
        from pgha.checks.survey import survey
        from pgha.cluster.repository_guard import before_init
        from pgha.provision.keys import make_birth
        from pgha.provision.server_check import check_server_settings

        reach, provision = self._access.reach, self._located()

        def operation(state: ClusterState) -> Plan:
            birth = make_birth(self.settings, self.topology)
            site, doubts = survey(reach, provision, repository=True), tuple[str, ...]()
            if all(host.image for host in site.hosts):
                doubts = before_init(self._access, state, site)
                site = replace(site, mistakes=check_server_settings(reach, provision))
            if any(cut_off(site, node) for node in self.topology.nodes):
                # What it left may have been in use: nodes that do not run tell at rest.
                state = self._access.whole(rest=True, patient=True)
            plan = making(state, site, provision, birth)
            told = (f"{p.message} → {p.remedy}" for p in exposures(self.settings, self._source))
            return replace(plan, notes=(*plan.notes, *doubts, *told))

        made = self._changing.change("init", operation, dry_run=dry_run, confirm=confirm)
        if not dry_run and self._source is not None:
            from pgha.cluster.procedures.certificates import renew_authority_file

            renew_authority_file(self._access, self._source)
        return made

    def init_from(
        self,
        uri: str,
        password: Secret | str | None = None,
        *,
        force: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Make the cluster, and copy another server's roles and databases into it. Where a run was
        cut off, the next one goes on with what is lacking.

        uri: postgresql://USER@HOST:PORT/. Raises Usage, Refused with what is in the way, and Failed
        with what the copy lacks.
        """
        from pgha.cluster.procedures import migrate
        from pgha.operations.create.dump import taking
        from pgha.operations.execute import joined

        server = migrate.server_of(uri, _secret(password) if password else None)
        self._access.admit()
        found = migrate.look_at(self._access, server)
        begun = None
        if force or not self._access.whole(patient=True).is_made:
            begun = self.init(force=force, dry_run=dry_run, confirm=confirm)
        plan = taking(found, server)
        taken = self._changing.change("init", plan, dry_run=dry_run, hold=False)
        taken = joined(begun, taken) if begun else taken
        return taken if dry_run else migrate.verified(self._access, server, taken, found)

    def follow_server(
        self,
        uri: str,
        password: Secret | str | None = None,
        *,
        force: bool = False,
        dry_run: bool = False,
    ) -> Outcome:
        """Make the nodes standbys of another server of the same major version. They serve nobody
        until `take_over`. Raises like `init_from`."""
        from pgha.cluster.procedures import migrate
        from pgha.operations.create.follow_server import begin, go_on
        from pgha.status.mirroring import mirrored

        server = migrate.server_of(uri, _secret(password) if password else None)
        self._access.admit()
        _, theirs = migrate.look_at_original(self._access, server)
        if force or not mirrored(self._access.whole(rest=True, patient=True)):
            return self._make(partial(begin, theirs=theirs, force=force), dry_run, None)
        plan = partial(go_on, provision=self._located(), theirs=theirs)
        return self._changing.change("init", plan, rest=True, dry_run=dry_run)

    def take_over(
        self,
        uri: str,
        password: Secret | str | None = None,
        *,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """After `follow_server`: the nodes get that server's last WAL, and become the cluster.
        `confirm` is asked while clients are still connected to it. Raises like `init_from`."""
        from pgha.cluster.procedures import migrate
        from pgha.operations.create.follow_server import take_over

        server = migrate.server_of(uri, _secret(password) if password else None)
        self._access.admit()
        found, theirs = migrate.look_at_original(self._access, server)
        made = self._make(partial(take_over, theirs=theirs), dry_run, confirm)
        return made if dry_run else migrate.taken_over(self._access, server, made, found)

    def init_from_backup(
        self,
        name: str,
        *,
        force: bool = False,
        dry_run: bool = False,
        life: str | None = None,
        accept_loss: bool = False,
    ) -> Outcome:
        """Make the cluster from all that BACKUP_REPO has of the cluster `name`, which need not
        exist any more. life, accept_loss: as in `restore`. Raises Refused."""
        from pgha.cluster.procedures import restore as restoring
        from pgha.operations.create.init import init

        self._access.admit()
        target = restoring.Target(life=life or "", accepts_loss=accept_loss)
        found = replace(restoring.find_of(self._access, name, target), before="")
        made = self._restore_anew(partial(init, force=force, source=found), dry_run, None)
        note = "For clients that connect to Pgpool-II without TLS: inv user.passwords"
        return replace(made, plan=replace(made.plan, notes=(*made.plan.notes, note)))

    def start(self, *, dry_run: bool = False) -> Outcome:
        """Start what does not run, the last primary first."""
        from pgha.checks.survey import survey_networks
        from pgha.operations.networks import cut_loose, lost_networks
        from pgha.operations.recovery.replace import lost_nodes
        from pgha.operations.startstop import start
        from pgha.status.state import NOT_RUNNING

        reach, provision = self._access.reach, self._located()

        def operation(state: ClusterState) -> Plan:
            if not any(node.container in NOT_RUNNING for node in state.nodes):
                return start(state, provision)
            site = survey_networks(reach, provision)
            gone, loose = lost_networks(site, provision), cut_loose(site, provision)
            lost = lost_nodes(state, self._unread_site(state))
            return start(state, provision, gone, lost=lost, loose=loose)

        return self._changing.change("start", operation, rest=True, dry_run=dry_run)

    def stop(self, *, dry_run: bool = False) -> Outcome:
        """Stop everything in the safe order."""
        from pgha.operations.startstop import stop

        return self._changing.change("stop", stop, dry_run=dry_run)

    def failover(
        self,
        to: str | None = None,
        *,
        force: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Move the primary to `to` (None: the best standby), or promote it where there is none.

        force: also where acknowledged writes may be lost; `confirm` is asked then.
        """
        from pgha.operations.failover.switchover import failover

        if to is not None:
            self.topology.node(to)
        return self._changing.change(
            "failover",
            lambda s: failover(s, to, force=force),
            rest=True,
            dry_run=dry_run,
            confirm=confirm,
        )

    def failback(
        self, *, force: bool = False, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Move the primary home, to MASTER_NODE."""
        from pgha.operations.failover.switchover import failback

        return self._changing.change(
            "failback",
            lambda s: failback(s, force=force),
            rest=True,
            dry_run=dry_run,
            confirm=confirm,
        )

    def recovery(
        self,
        node: str | None = None,
        *,
        force: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Bring `node` (None: every node that needs it) back. force: by a whole new copy; where its
        directories are gone it is made anew. `confirm` is asked where others have more than the
        primary."""
        from pgha.operations.keeping import Limits
        from pgha.operations.recovery.rejoin import recovery
        from pgha.operations.recovery.replace import is_to_be_made, lost_nodes

        if node is not None:
            self.topology.node(node)
        if force:
            self._located()

        def operation(state: ClusterState) -> Plan:
            site = self._unread_site(state)
            if node is not None and force and is_to_be_made(state, site, node):
                return self._replacement(state, site, node)
            kept = Limits(self.settings.wal_keep_max_mb, self.settings.archive_max_mb)
            return recovery(state, node, force=force, lost=lost_nodes(state, site), limits=kept)

        return self._changing.change(
            "recovery", operation, rest=True, dry_run=dry_run, confirm=confirm
        )

    def _replacement(self, state: ClusterState, site: Site, name: str) -> Plan:
        from pgha.checks.knock import look_at_ports
        from pgha.cluster.repository_guard import before_replacement
        from pgha.operations.recovery.rejoin import primary_of
        from pgha.operations.recovery.replace import replacement
        from pgha.provision.keys import with_new_keys
        from pgha.provision.shared import read_heritage

        reach, provision = self._access.reach, self._access.provision
        heritage = read_heritage(reach, self.topology, primary_of(state).name)
        birth = with_new_keys(heritage.birth, self.settings, self.topology, name)
        heir = replace(heritage, birth=birth)
        plan = replacement(state, look_at_ports(reach, provision, site), provision, heir, name)
        return replace(plan, notes=(*plan.notes, *before_replacement(self._access, state)))

    def _unread_site(self, state: ClusterState) -> Site:
        """What the hosts have, if a stopped node's volumes could not be read; else nothing."""
        from pgha.checks.site import Site
        from pgha.checks.survey import survey
        from pgha.operations.recovery.replace import unread

        if not unread(state):
            return Site(())
        return survey(self._access.reach, self._access.provision, ports=False)

    def apply(self, *, dry_run: bool = False, confirm: Confirm | None = None) -> Outcome:
        """Make the cluster what its files say: settings, passwords, image, containers; node by
        node, the primary last. Nodes that the files name, or name no more, come and go before that.

        confirm: asked if backups end, if a switchover ends a logical slot, or if a password comes
        from the environment and contradicts the file.
        Raises Refused where something cannot be changed so, or not now.
        """
        from pgha.cluster.procedures.apply import Applying

        self._located()
        applying = Applying(self._access, self._changing, self._doubts())
        return applying.run(dry_run=dry_run, confirm=confirm)

    def _doubts(self) -> Doubts:
        from pgha.operations.apply.risks import Doubts

        source = self._source
        return Doubts(source.shown, source.overridden, source.unset) if source else Doubts()

    def restart(
        self, node: str | None = None, *, dry_run: bool = False, confirm: Confirm | None = None
    ) -> Outcome:
        """Restart every node in turn, the primary last; or `node` alone. `confirm` is asked if the
        switchover ends a logical slot."""
        from pgha.operations.apply.changes import Work, restart
        from pgha.operations.apply.risks import of_a_switchover
        from pgha.provision.actual import read_actual

        if node is not None:
            self.topology.node(node)
        reach, provision = self._access.reach, self._located()

        def prepare(state: ClusterState) -> tuple[str, Work]:
            now = read_actual(reach, provision, ())
            work = restart(state, provision, now, node)
            title = f"Restart {node or 'every node in turn'}"
            return title, replace(work, loses=of_a_switchover(state, work))

        return self._changing.in_turn("restart", prepare, dry_run=dry_run, confirm=confirm)

    def backup(self, kind: str = "due", *, dry_run: bool = False) -> Outcome:
        """Make a backup: `full`, `incr` (incremental), or what is `due`. It returns when that is
        complete; the cluster is not locked meanwhile."""
        from pgha.cluster.procedures.backups import make_backup
        from pgha.operations.execute import Listener

        listener = self._listener or Listener()
        return make_backup(self._access, self._changing, listener, kind, dry_run=dry_run)

    def rehearse(self, *, dry_run: bool = False) -> Outcome:
        """Have the witness restore the newest backup, read every table, and throw it away."""
        from pgha.cluster.procedures.backups import try_backup
        from pgha.operations.execute import Listener

        listener = self._listener or Listener()
        return try_backup(self._access, self._changing, listener, dry_run=dry_run)

    def backup_login(self) -> str:
        """The public key with which the nodes log in to the SFTP server of BACKUP_REPO. Raises
        Usage where that is none."""
        from pgha.provision.backups import login

        key = login(self.settings)
        if key is None:
            raise Usage("Only a BACKUP_REPO that begins with sftp:// has a key.")
        return key.public

    def backups(self, *, life: str | None = None, verify: bool = False) -> Listing:
        """What the repository of backups has, also if no node is left.

        life: the backups and the range of that life, and not of the present one.
        verify: all WAL is read back first, and repaired from the nodes; `faults` names the rest.
        Raises Refused if there is no repository, Failed if it cannot be read.
        """
        from pgha.cluster.repository import listing

        self._access.admit()
        return listing(self._access, life=life or "", verify=verify)

    def certificates(self) -> Certificates:
        """The nodes' certificates. The authority's own is written beside the env file, for clients.
        Raises Refused where there are none, or no node tells."""
        from pgha.cluster.procedures.certificates import keep_authority, read_certificates

        self._access.admit()
        found = read_certificates(self._access)
        if self._source is not None:
            keep_authority(self._source, found.authority)
        return found

    def authority_file(self) -> Path:
        """The file with the authority's certificate, for clients. The nodes are asked for it only
        where it is not there yet. Raises Refused like `certificates`."""
        from pgha.cluster.procedures.certificates import authority_file

        if self._source is None:
            raise Refused("The settings come from no env file, beside which certificates are kept.")
        file = authority_file(self._source)
        if not file.exists():
            self.certificates()
        return file

    def restore(
        self,
        to: str,
        into: str,
        *,
        replace: bool = False,
        life: str | None = None,
        accept_loss: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Make a new cluster beside this one, as this one was at a time (`2026-12-21 10:30:00Z`) or
        is now (`latest`). Nothing of this one changes.

        to: also an LSN, `xid:NUMBER` or `point:NAME`.
        into: the new cluster's name; its env file is beside this one's, and made if there is none.
        replace: an earlier copy of that name is stopped and its data are moved aside, if `confirm`
        says yes. No other cluster is ever replaced.
        life: which of the lives that `backups` lists; None: the one that is the cluster.
        accept_loss: if WAL is missing or damaged, the last moment before that is restored.
        Raises Usage for a time without a zone, Refused for one that cannot be restored.
        """
        from pgha.cluster.procedures import restore as restoring
        from pgha.cluster.procedures import restore_into
        from pgha.operations.execute import Listener

        said = (self._listener or Listener()).said
        target = restoring.target_of(to, life, accept_loss, said)
        find = partial(restoring.find, self._access, target, said, dry_run=dry_run)
        make = partial(self._make_beside, dry_run=dry_run, confirm=confirm)
        original = restore_into.Original(self._access, self._source, find, make)
        return restore_into.restore(
            original, to, into, life=life, replaces=replace, dry_run=dry_run
        )

    def _make_beside(
        self,
        settings: Settings,
        source: Source,
        making: Making,
        *,
        dry_run: bool,
        confirm: Confirm | None,
    ) -> Outcome:
        """Make another cluster's nodes, with this one's PostgreSQL settings and listeners."""
        server = self._access.provision.server
        with Cluster(settings, source=source, server=server, **self._told) as new:
            return new._restore_anew(making, dry_run, confirm, nodes_run=True)

    def restore_in_place(
        self,
        to: str,
        *,
        life: str | None = None,
        accept_loss: bool = False,
        delete_old_data: bool = False,
        dry_run: bool = False,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Bring this cluster back to a moment, as in `restore`. What was written since is lost to
        it, so `confirm` is asked. It serves until the restored data are complete; then each node's
        present data are moved aside. If the cluster is gone with its hosts, it is made anew on
        those that the settings name.

        delete_old_data: nodes that have no room for both delete their present data.
        """
        from pgha.cluster.procedures import restore as restoring
        from pgha.operations.create.init import init
        from pgha.operations.execute import Listener

        access, said = self._access, (self._listener or Listener()).said
        target = restoring.target_of(to, life, accept_loss, said)
        found = restoring.find(access, target, said, dry_run=dry_run)
        if restoring.is_lost(access.whole(patient=True)):
            return self._restore_anew(partial(init, source=found), dry_run, confirm)
        made = restoring.in_place(
            access, self._changing, found, deletes=delete_old_data, dry_run=dry_run, confirm=confirm
        )
        return restoring.finished(access, made, dry_run=dry_run)

    def user_create(self, name: str, password: Secret | str, *, dry_run: bool = False) -> Outcome:
        """A role that may log in, at PostgreSQL and through every Pgpool-II."""
        from pgha.operations.users import user_create

        plan = user_create(self.settings, name, _secret(password))
        return self._changing.change("user.create", plan, dry_run=dry_run, hold=False)

    def user_password(self, name: str, password: Secret | str, *, dry_run: bool = False) -> Outcome:
        """Another password for a role, on the primary and in every Pgpool-II."""
        from pgha.operations.users import user_password

        plan = user_password(self.settings, name, _secret(password))
        return self._changing.change("user.password", plan, dry_run=dry_run, hold=False)

    def user_passwords(self, passwords: Mapping[str, Secret], *, dry_run: bool = False) -> Outcome:
        """The passwords of many roles that exist, as `user_password`, in one go."""
        from pgha.operations.users import user_passwords

        plan = user_passwords(self.settings, passwords)
        return self._changing.change("user.passwords", plan, dry_run=dry_run, hold=False)

    def user_delete(self, name: str, *, dry_run: bool = False) -> Outcome:
        """Drop a role that owns nothing."""
        from pgha.operations.users import user_delete

        plan = user_delete(self.settings, name)
        return self._changing.change("user.delete", plan, dry_run=dry_run, hold=False)

    def passwords(self, *, dry_run: bool = False) -> Outcome:
        """Replace default passwords in the env file, and give the cluster the file's passwords.

        Raises Refused if the file cannot be written, or the environment contradicts it; nothing is
        changed then.
        """
        from pgha.operations.users import own_passwords

        source = self._source
        if source is None:
            raise Usage(
                "These settings came from no file: there is none to write new passwords into."
            )
        own = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
        if shell := " ".join(name for name in own if name in source.overridden):
            raise Refused(
                f"Your shell has another {shell} than {source.shown}, and would win over it. "
                "Nothing was changed.",
                next=f"unset {shell}",
            )
        settings, values = source.renewed(self.settings)

        def operation(state: ClusterState) -> Plan:
            plan = own_passwords(settings)(state)
            if not dry_run:
                # First: a password that the nodes alone knew would be lost where this is cut off.
                source.write(values)
            return replace(plan, notes=(*plan.notes, source.told(values, dry_run=dry_run)))

        return self._changing.change("passwords", operation, dry_run=dry_run)


def _secret(password: Secret | str) -> Secret:
    return password if isinstance(password, Secret) else Secret(password)


def _who() -> str:
    """`user@host` of whoever runs this: nodes write it into their journals."""
    return f"{user_name()}@{socket.gethostname()}"
