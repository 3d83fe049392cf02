"""Runs the steps of a backup scenario (story) on a real cluster, and checks each result."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pgha.waiting import wait_until
from tests.chaos.disks import unreadable
from tests.client.engine import docker
from tests.integration.backup.repositories import inv_after_loss
from tests.integration.forked import Done
from tests.integration.real_cluster import VERDICT_WAIT_S
from tests.stories.drawing import Kind, Step, Story
from tests.stories.recorded_cluster import (
    DATA_NODES,
    SWITCH,
    RecordedCluster,
    primary_of,
    sql,
    target,
)

REFUSED = 3
IN_PLACE = ("--in-place", "--yes")
# Tolerance: a backup's end is known only to the second, and the restorable range begins with the
# next whole second.
ROUNDING_S = 2.0
TIME = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d")


def play(story: Story, directory: Path) -> None:
    """Run a story on a new cluster.

    An error is annotated with the story's name and steps so far.
    """
    player = Player(f"story-{story.name}", directory)
    player.is_brief = story.is_brief
    begun = ["init, back up"]
    try:
        player.begin()
        for step in story.steps:
            begun.append(str(step))
            print(f"\n==> {step}")
            player.do(step)
        begun.append("the final restores within the range")
        print(f"\n==> {begun[-1]}")
        player.end(story)
    except Exception as error:
        error.add_note(f"Story {story.name} failed in the last of these steps:")
        error.add_note("\n".join(f"{i:4}. {step}" for i, step in enumerate(begun)))
        print(player.cluster.said())
        raise
    finally:
        player.cluster.tear_down()


class Player(RecordedCluster):
    """Runs a story's steps.

    Between two steps the cluster is healthy, and has the rows of the ledger's current backup
    history.
    """

    # See `Story.is_brief`.
    is_brief = False
    # The repository's segments that were damaged beyond repair.
    _unrepaired: tuple[Path, ...] = ()
    # The end time of the backup with which the restorable range must begin; None without one.
    _backed_up: float | None = None
    # The backup histories on which a drill was run, by their position in the ledger.
    _drilled: frozenset[int] = frozenset()

    def begin(self) -> None:
        since = time.time()
        self.inv("init")
        self.begin_empty(since)
        self.write()
        self._ensure_backup()
        self.write()

    def do(self, step: Step) -> None:
        """Run a step, then write a row and compare all rows with the ledger."""
        {
            Kind.WRITE: self._write_some,
            Kind.SWITCHOVER: self._switch_over,
            Kind.KILL: self._kill,
            Kind.RAISE_LIMIT: self._raise_limit,
            Kind.BACK_UP: self._back_up,
            Kind.RESTORE_BESIDE: self._restore_copy_step,
            Kind.RESTORE_IN_PLACE: self._restore_in_place_step,
            Kind.LOSE_ALL: self._lose_all,
            Kind.DRILL: self._drill,
            Kind.INIT_ANEW: self._init_again,
            Kind.REPOSITORY_AWAY: self._make_repository_unavailable,
            Kind.DAMAGE: self._damage,
        }[step.kind](step)
        self.wait_until_healthy()
        self.write()
        found, right = self.rows(), self.ledger.present.numbers
        assert found == right, f"The cluster has {found}; right: {right}"

    def end(self, story: Story) -> None:
        """Restore to both ends of the restorable range, to a time within it, or to all three."""
        begin, end = self._restorable_range()
        ends = (end, begin) if story.restores_ends else ()
        within = () if story.is_brief else (self.ledger.pick_time(begin, end, story.share),)
        for moment in (*ends, *within):
            self.restore_beside(moment)

    def _write_some(self, step: Step) -> None:
        """Write rows into two WAL segments."""
        self.write()
        self.sql(SWITCH)
        self.write()

    def _switch_over(self, step: Step) -> None:
        self.inv("failover", "--to", self._standby)

    def _kill(self, step: Step) -> None:
        """Kill a node, write without it, and start it again as a boot of its host would."""
        nodes = {"primary": self.primary, "standby": self._standby, "witness": "node-2"}
        node = nodes[step.variant]
        self.cluster.kill(node)
        if node == self.primary:
            self.primary = self._standby
            wait_until(
                lambda: self.cluster.status()["primary"] == self.primary,
                timeout_s=VERDICT_WAIT_S,
                what=f"{self.primary} takes over",
            )
        self.write()
        docker("start", self.cluster.container(node))

    def _raise_limit(self, step: Step) -> None:
        higher = str(int(self.sql(f"SHOW {step.variant}")) + 10)
        self.cluster.set_postgres_settings(**{step.variant: higher})
        self.inv("apply", "--yes")
        self.wait_until_healthy()
        assert self.sql(f"SHOW {step.variant}") == higher

    def _back_up(self, step: Step) -> None:
        if self._backed_up is None:
            self._ensure_backup()
        else:
            self.inv("backup", step.variant)

    def _restore_copy_step(self, step: Step) -> None:
        self.restore_beside(self._pick_target(step))

    def _restore_in_place_step(self, step: Step) -> None:
        self.restore_in_place(self._pick_target(step))

    def _lose_all(self, step: Step) -> None:
        begin, end = self._restorable_range()
        life, shipped = self._current_life_id(), self.ledger.present.numbers
        moment = None if step.variant == "latest" else self.ledger.pick_time(begin, end, step.share)
        if moment is None:
            self.write()  # this row's segment is not uploaded, unless archive_timeout expires first
        self.lose_hosts()
        since = time.time()
        chosen = self._restore_without_nodes(moment, life)
        if moment is None:
            self.begin_restored(since, {shipped, self.ledger.present.numbers}, cut=True)
        else:
            self.begin_restored(since, (self.ledger.present if chosen else self.ledger).at(moment))

    def _restore_without_nodes(self, moment: float | None, life: str) -> bool:
        """Restore after all nodes were lost; return whether `--life` was needed.

        Only a drill leaves two candidate histories. If the current one kept running after a drill,
        `latest` must be refused. After an older drill, either result is acceptable.
        """
        words = ("restore", "--to", target(moment), *IN_PLACE)
        two = moment is None and len(self.ledger.lives) in self._drilled
        if not self._drilled:
            self._inv_after_loss(*words)
            return False
        done = self.inv(*words, check=REFUSED if two else None)
        if done.code == 0:
            return False
        assert done.code == REFUSED, done
        assert life in done.stdout + done.stderr, f"The refusal does not list {life}: {done}"
        self._inv_after_loss(*words, "--life", life)
        return True

    def _inv_after_loss(self, *words: str) -> None:
        """Run a restore that must succeed, and that first waits for the cluster's silence."""
        if self.is_brief:
            done = inv_after_loss(*words, "-e", str(self.cluster.env))
            print(f"$ inv {' '.join(words)}\n{done.stdout}{done.stderr}")
        else:
            self.inv(*words)

    def _drill(self, step: Step) -> None:
        """Run a drill: restore into other directories from the real repository, then go back."""
        self._restorable_range()
        life, real = self._current_life_id(), self.cluster.settings.volume_root
        # The drill's containers and networks have the same names as the real ones.
        self.inv("stop")
        self.remove_containers()
        self.cluster.change(VOLUME_ROOT=str(self.cluster.directory / "drill"))
        self._restore_without_nodes(None, life)
        self.primary = primary_of(self.cluster)
        found, right = self.rows(), self.ledger.present.numbers
        assert found == right, f"The drill has {found}; right: {right}"
        self.sql("INSERT INTO written VALUES (-1), (-2)")
        self.ship()
        self.lose_hosts()
        self.cluster.change(VOLUME_ROOT=real)
        self.inv("start")
        self.wait_until_healthy()
        # Only a segment uploaded after the drill shows that the real cluster is still running.
        self.write()
        self.ship()
        self._drilled |= {len(self.ledger.lives)}
        assert self._current_life_id() == life

    def _init_again(self, step: Step) -> None:
        self.inv("stop")
        since = time.time()
        self.inv("init", "-f", "--yes")
        self.begin_empty(since)
        self._backed_up = None
        self.write()
        self.ship()
        found = self.listing()["restorable"]
        assert (found["from"], found["to"]) == (None, None), f"Without a backup: {found}"
        self._must_fail_and_change_nothing()

    def _make_repository_unavailable(self, step: Step) -> None:
        self._ensure_backup()
        with (unreadable if step.variant == "unreadable" else read_only)(self.repository):
            self._write_some(step)
            self._must_fail_and_change_nothing()
            self._write_some(step)
        self.ship()

    def _damage(self, step: Step) -> None:
        """Damage a segment with one row, written after the newest backup and before another row."""
        self._ensure_backup()
        self.ship()
        kept = self.ledger.present.numbers
        self.write()
        file = self.ship()
        self.write()
        self._restorable_range()
        if step.variant == "beyond repair":
            self._damage_beyond_repair(file, step.share)
            return
        words: tuple[str, ...] = ("restore", "--to", "latest", *IN_PLACE)
        if step.variant == "hosts lost":
            words += ("--life", self._current_life_id()) if self._drilled else ()
            self.lose_hosts()
            _corrupt_file(file, step.share)
            _must_name_the_damage(self.inv(*words, check=None), file)
        else:
            _corrupt_file(file, step.share)
            _must_name_the_damage(self._must_fail_and_change_nothing(), file)
        if step.variant == "repaired":
            # Earlier damage to this backup history is reported until its segment expires.
            remains = any(f.exists() and f.parents[2] == file.parents[2] for f in self._unrepaired)
            done = self.inv("backups", "--verify", check=int(remains))
            assert f"most recently {_segment(file)}" not in done.stdout + done.stderr
            if not self.is_brief:
                self.restore_beside(None)
        else:
            since = time.time()
            self.inv(*words, "--accept-loss")
            self.begin_restored(since, {kept}, cut=True)

    def _damage_beyond_repair(self, file: Path, share: float) -> None:
        """Damage a segment that no node has any more, so the range starts at the next backup."""
        since = time.time()
        self.inv("backup", "--full")
        self._backed_up = time.time()
        # After a checkpoint, neither node needs the segment to start.
        for node in (self.primary, self._standby):
            sql(self.cluster, node, "CHECKPOINT")
        for each in list(Path(self.cluster.settings.volume_root).rglob(f"{_segment(file)}*")):
            each.unlink(missing_ok=True)  # PostgreSQL may recycle it meanwhile
        _corrupt_file(file, share)
        self._unrepaired += (file,)
        self.inv("backups", "--verify", check=1)
        begin, _ = self._restorable_range()
        assert begin >= int(since), f"The range begins at {target(begin)}, before the damage."

    def _must_fail_and_change_nothing(self) -> Done:
        """Check that an impossible in-place restore fails without restarting or changing a node."""
        began = "SELECT pg_postmaster_start_time(), pg_is_in_recovery()"

        def seen() -> object:
            return [sql(self.cluster, node, began) for node in DATA_NODES], self.rows()

        before = seen()
        done = self.inv("restore", "--to", "latest", *IN_PLACE, check=None)
        assert done.code != 0, f"The restore ended with 0: {done}"
        assert seen() == before, f"The restore failed, and changed the cluster: {done}"
        return done

    @property
    def _standby(self) -> str:
        return next(node for node in DATA_NODES if node != self.primary)

    def _current_life_id(self) -> str:
        """Return the ID of the current backup history."""
        (present,) = (each["life"] for each in self.listing()["lives"] if each["present"])
        return str(present)

    def _ensure_backup(self) -> None:
        """Take a backup if there was none since `init`.

        A restored history needs none.
        """
        if self._backed_up is None:
            self.inv("backup")
            self._backed_up = time.time()

    def _restorable_range(self) -> tuple[float, float]:
        """Return the restorable range, checking that it begins as early as the backups allow."""
        self._ensure_backup()
        begin, end = self.printed_range()
        assert self._backed_up is not None
        assert begin <= self._backed_up + ROUNDING_S, (
            f"The range begins at {target(begin)}; a backup ended by {target(self._backed_up)}."
        )
        return begin, end

    def _pick_target(self, step: Step) -> float | None:
        """Pick a recovery target.

        For `latest`, leave a row that the restore has to upload itself.
        """
        self._ensure_backup()
        if step.variant == "latest":
            self.write()
            return None
        return self.ledger.pick_time(*self._restorable_range(), step.share)


def _segment(file: Path) -> str:
    return file.name.partition("-")[0]


def _corrupt_file(file: Path, share: float) -> None:
    """Truncate a file or flip bytes in it, so close to its start that no record can be read."""
    whole = file.read_bytes()
    flipped = whole[:32] + bytes(byte ^ 0xFF for byte in whole[32:96]) + whole[96:]
    print(f"{'cut short' if share < 0.5 else 'bytes flipped'}: {file}")
    file.write_bytes(whole[:48] if share < 0.5 else flipped)


def _must_name_the_damage(done: Done, file: Path) -> None:
    said = done.stdout + done.stderr
    assert done.code != 0, f"The restore needs {file.name}, and ended with 0: {done}"
    assert _segment(file) in said, f"The segment {_segment(file)} is not named: {done}"
    assert TIME.search(said), f"The last moment that can be had is not named: {done}"


@contextmanager
def read_only(repository: Path) -> Iterator[None]:
    """Prevent creating, renaming and removing files in the repository."""
    modes = {Path(folder): os.stat(folder).st_mode for folder, _, _ in os.walk(repository)}
    for folder, mode in modes.items():
        folder.chmod(mode & ~0o222)
    try:
        yield
    finally:
        for folder, mode in modes.items():
            folder.chmod(mode)
