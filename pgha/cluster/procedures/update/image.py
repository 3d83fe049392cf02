"""Takes the image through the phases of an update, from wherever an earlier run has stopped."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import replace

from pgha.cluster import image_history as history
from pgha.cluster.image_history import ImageRejected
from pgha.cluster.procedures.drill.check import Check, await_check
from pgha.cluster.procedures.update import back, candidate, containers
from pgha.cluster.procedures.update.candidate import NotTheImage, Pending
from pgha.cluster.procedures.update.run import UpdateRun
from pgha.cluster.procedures.update.trial import Trial
from pgha.images.examination import ImageFacts, examine
from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import ALREADY_DONE, Failed, Locked, PghaError, Refused, Unreachable
from pgha.operations.drill.result import DrillEvent
from pgha.operations.update import phases
from pgha.operations.update import plan as planning
from pgha.operations.update import record as records
from pgha.operations.update.result import (
    PackageChange,
    UpdateReverted,
    describe_packages,
    package_changes,
)
from pgha.protocol.updates import FINISH, RETURN, TRIAL, UpdateRecord
from pgha.status.updates import latest_record, retry_remedy


class ImageUpdate:
    """The update of the image.

    changes: how the new image differs; None as long as there is none.
    event: what the clients noticed; None if this run has not watched them.
    """

    def __init__(self, run: UpdateRun, check: str | None, for_s: float) -> None:
        self._run, self._command, self._for_s = run, check, for_s
        self._lock = contextlib.ExitStack()
        self.changes: tuple[PackageChange, ...] | None = None
        self.event: DrillEvent | None = None

    def run(self, pending: Pending, check: Check | None, *, retry: bool) -> None:
        """Run the phases. Raises UpdateReverted if it has gone back, and otherwise Failed."""
        run = self._run
        with self._lock:
            self._take_lock()
            if run.record.phase == RETURN:
                self._go_back(Failed(run.record.went_back or "It had failed."))
            self._begin(retry=retry)
            with self._going_back():
                if run.record.phase == TRIAL and not run.record.is_tested:
                    if not self._prepare(pending):
                        return
                else:
                    self._name_candidate()
                    containers.repair_after_interruption(run)
                if run.record.phase == TRIAL:
                    if self._command and check is None:
                        check = Check(self._command, "with the new image")
                    self.event = Trial(run, check, self._for_s).run()
                    run.save(replace(run.record, phase=FINISH))
                self._finish()

    def _take_lock(self) -> None:
        """Take the lock. Raises Locked if another update has taken over meanwhile."""
        run = self._run
        self._lock.enter_context(run.context.changing.locked_for_all("update"))
        if latest_record(run.access.whole(rest=True, patient=True)).serial > run.record.serial:
            raise Locked("Another command has taken over this update.", next=inv("status"))

    def _begin(self, *, retry: bool) -> None:
        run = self._run
        if not run.record.phase:
            nodes = (history.reference_node(run.state), *run.state.nodes)
            origin = history.keep_image(run.access, history.images_by_host([n for n in nodes if n]))
            run.record = replace(run.record, phase=TRIAL, origin=origin)
        run.save(replace(run.record, rejected=()) if retry else run.record)
        if retry and run.record.candidate and not run.record.is_tested:
            history.name_kept_image(run.access, run.record.candidate, run.listener.moved)

    def _name_candidate(self) -> None:
        """Return to the image that was tested, since a build may have taken its name meanwhile."""
        run = self._run
        if not history.name_kept_image(run.access, run.record.candidate, run.listener.moved):
            raise NotTheImage("No host has the image that was tested any more.", next=AGAIN)

    def _prepare(self, pending: Pending) -> bool:
        """Build and test the image. Return False if it has turned out to be nothing new."""
        run, primary = self._run, self._run.state.primary
        assert primary is not None
        with run.step(planning.BUILD):
            candidate.build(run, pending)
            new, old = self._images()
            is_same = pending.rebuilds and new.digest == old.digest and not pending.is_old
            if is_same or new.key == old.key:
                candidate.restore_old_name(run)
                back.end(run, records.ended(run.record))
                return False
            history.require_usable_image(run.access, run.record, primary.host)
            candidate.require_compatible(run, primary)
        if run.context.settings.backup_repo:
            self._lock.close()  # This may take hours, in which an operator may need `failover`.
            try:
                candidate.restore_with_new_image(run)
            except PghaError:
                self._take_lock()
                raise
            self._take_lock()
            run.refresh()
            if self._images()[0].key != new.key:
                raise NotTheImage("Another build has replaced the new image.", next=AGAIN)
        key = history.keep_new_image(run.access, primary.host)
        run.save(replace(run.record, candidate=key, is_tested=True))
        return True

    def _images(self) -> tuple[ImageFacts, ImageFacts]:
        """Return the new and the old image."""
        access = self._run.access
        if not (kept := history.find_kept_image(access, self._run.record.origin)):
            raise history.lost_image_error()
        name, old = next(iter(kept.items()))
        where = access.host(name), access.provision
        return examine(*where, access.provision.image), examine(*where, old)

    def _finish(self) -> None:
        run = self._run
        due = phases.outdated(run.read_nodes())
        with run.step(planning.nodes_title(due)) if due else contextlib.nullcontext():
            containers.replace_all(run, "Update the remaining nodes")
        new, old = self._images()
        self.changes = package_changes(old.packages, new.packages)
        name = run.access.provision.image
        back.end(run, records.after_rollout(run.record, run.record.origin, name, new.key))
        run.log(f"Update the image: {describe_packages(self.changes) or 'no package has changed'}")

    @contextlib.contextmanager
    def _going_back(self) -> Iterator[None]:
        try:
            yield
        except PghaError as error:
            phase = self._run.record.phase
            # A host that does not respond is no reason to undo an image that has passed.
            if (
                isinstance(error, Locked)
                or not phase
                or (phase == FINISH and isinstance(error, Unreachable))
            ):
                error.next = error.next or AGAIN
                raise
            self._run.context.changing.require_locks()
            self._go_back(error)

    def _go_back(self, error: PghaError) -> None:
        """Return to the old image, and raise the error that explains it."""
        run, is_known = self._run, isinstance(error, ImageRejected) and error.is_known
        is_resumed, has_restarted = run.record.phase == RETURN, run.record.is_tested
        blames = not (is_known or is_resumed or isinstance(error, NotTheImage | Unreachable))
        record = replace(run.record, phase=RETURN)
        if blames:
            record = self._with_rejection(record, error)
        if (blames or has_restarted) and not is_resumed:
            record = replace(record, went_back=records.shortened(error.message))
        details = tuple(each for each in error.details if not each.startswith(ALREADY_DONE))
        try:
            with contextlib.suppress(PghaError):  # It is stored again once the nodes are back.
                run.save(record)
            back.go_back(run)
        except PghaError as other:
            other.details = (f"The update had failed: {error.message}", *details, *other.details)
            raise
        if is_known:
            raise Refused(error.message, next=retry_remedy(self._command), unchanged=True) from None
        if not (blames or has_restarted or is_resumed):
            message = f"The update stopped before any restart. {error.message}"
            raise Failed(message, next=error.next or AGAIN, details=details) from error
        remedy = retry_remedy(self._command) if blames or is_resumed else error.next
        if blames and not has_restarted:
            run.log(f"Reject the new image: {record.went_back.rstrip('.')}")
        what = "went back to the old image" if has_restarted else "has rejected the new image"
        raise UpdateReverted(
            f"The update {what}. {error.message}",
            next=remedy or AGAIN,
            details=(*details, *self._check_afterwards(has_restarted), *run.notes),
        ) from error

    def _with_rejection(self, record: UpdateRecord, error: PghaError) -> UpdateRecord:
        access = self._run.access
        try:
            new, old = self._images()
            if new.key == old.key:
                return record
            record = records.with_rejection(record, history.rejection(new, old, error.message))
            record = replace(record, candidate=new.key)
            history.keep_new_image(access, access.topology.hosts[0])
        except PghaError as other:
            error.details += (f"Could not keep the rejected image: {other.message}",)
        return record

    def _check_afterwards(self, has_restarted: bool) -> tuple[str, ...]:
        if not (self._command and has_restarted):
            return ()
        if await_check(self._command):
            return ("The check passes with the old image.",)
        return ("The check fails with the old image too. The application may need a restart.",)
