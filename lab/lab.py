"""The `Lab` class: operations on a lab, for `bin/lab` and for tests.

Never prints or exits.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from lab import engine, faults, files, packet_delay
from lab.engine import QUERY_TIMEOUT_S, STOP_S, WORK_TIMEOUT_S, ExistingLab, LabContainer
from lab.layout import (
    LAB_LABEL,
    STRANGER,
    USER,
    Files,
    LabHost,
    Layout,
    validate_name,
    validate_size,
)
from lab.up import await_hosts, bring_up, connect_to_host, require_this_checkout, run_in_parallel
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.hosts.account import user_name
from pgha.hosts.host import Host, Result
from pgha.hosts.local import LocalHost
from pgha.hosts.locking import hold_local_lock, note_now
from pgha.images.base import Report
from pgha.messages.errors import CommandFailed, Refused, Unreachable, Usage
from pgha.settings.topology import LOCAL_HOST
from pgha.waiting import wait_until

ROOT = Path(__file__).resolve().parents[1]
# Newer versions of runc try to freeze a container for half a minute before giving up.
PAUSE_TIMEOUT_S = 60.0
# runc's error message if it fails to pause a container.
NOT_FROZEN = "unable to freeze"


def discard_report(line: str) -> None:
    """Discard a progress message."""


@dataclass(frozen=True)
class HostStatus:
    """The status of a lab host or of the registry.

    state: the container's state in Docker.
    faults: a description of the injected faults; "" if there are none.
    """

    host: str
    state: str
    address: str
    faults: str


class Lab:
    """A named set of simulated Docker hosts on this machine.

    The object keeps no state: every method looks the lab up.
    """

    def __init__(
        self, name: str = "lab", *, root: Path = ROOT, report: Report = discard_report
    ) -> None:
        """Refer to the lab `name`.

        Raises Usage if the name is invalid.

        root: the checkout that holds the lab's files.
        """
        self.files = Files(root, validate_name(name))
        self.name = name
        self._report = report
        self._here: Host = LocalHost()

    # Lifecycle and access

    def up(self, size: int = 3, *, bare: bool = False, rented: bool = False) -> bool:
        """Start all hosts, wait until they respond over SSH, and tell whether anything changed.

        bare: create new hosts without Docker.
        rented: like `bare`, but with a public and a private network.
        """
        validate_size(size)
        with self._locked():
            return bring_up(self._here, self.files, size, self._report, bare=bare, rented=rented)

    def down(self) -> bool:
        """Remove the lab's containers, volumes, networks and files, and tell whether any existed.

        Raises Refused if the lab belongs to another checkout.
        """
        with self._locked():
            engine.require_engine(self._here)
            found = engine.find(self._here, self.name)
            require_this_checkout(found, self.files)
            if found.containers:
                names = (seen.container for seen in found.containers)
                self._docker("rm", "--force", "--volumes", *names)
            if found.subnet is not None:
                ours = ("docker", "network", "ls", "-qf", f"label={LAB_LABEL}={self.name}")
                listed = self._here.run(Command(ours), timeout_s=QUERY_TIMEOUT_S).stdout
                self._docker("network", "rm", *listed.split())
            return self._remove_files() or found.exists

    def status(self) -> tuple[HostStatus, ...]:
        """Return the status of each host and of the registry.

        Raises Refused if the lab does not exist.
        """
        found, layout = self._inspect_lab()
        places = {place.name: place for place in layout.places}
        addresses = {STRANGER: layout.stranger, **{p.name: p.address for p in layout.places}}
        return tuple(
            HostStatus(
                host=seen.host,
                state=seen.state,
                address=str(addresses.get(seen.host, layout.registry_address)),
                faults=self._describe_faults(seen, tuple(places)) if seen.host in places else "",
            )
            for seen in found.containers
        )

    def host(self, name: str) -> Host:
        """Return an SSH connection to a host, as pgha would open it.

        The caller must close it.
        """
        return connect_to_host(self.files, name)

    def ssh(self, name: str, *words: str) -> Command:
        """Return the `ssh` command that logs in to a host or runs a command there."""
        _, layout = self._inspect_lab()
        place = self._find_host(layout, name)
        known = ("-o", f'UserKnownHostsFile="{self.files.known_hosts}"')
        key = ("-o", "IdentitiesOnly=yes", "-i", str(self.files.key))
        return Command(("ssh", "-F", "none", *known, *key, f"{USER}@{place.address}", *words))

    def on(self, name: str, *words: str, check: bool = True, stdin: str = "") -> Result:
        """Run a command on a host as root with `docker exec`, which works even if SSH does not."""
        _, layout = self._inspect_lab()
        return self._exec(self._find_host(layout, name), Command(words, stdin or None), check=check)

    # Injecting and healing faults

    def kill(self, name: str) -> None:
        """Kill a host instantly, as in a power loss, but keep the data that it has written."""
        seen, _, _ = self._inspect_host(name)
        if seen.state in ("running", "paused"):
            self._docker("kill", seen.container)

    def pause(self, name: str) -> None:
        """Suspend a host: its kernel still responds to pings, but its processes do not run."""
        seen, place, _ = self._inspect_host(name)
        if seen.state != "paused":
            self._require_running(seen, place)
            wait_until(
                lambda: self._try_pause(seen),
                timeout_s=PAUSE_TIMEOUT_S,
                what=f"{name} stalls",
                pause_s=0.02,
            )

    def isolate(self, name: str) -> None:
        """Disconnect a host from the network, so that others see its address as unreachable."""
        seen, _, _ = self._inspect_host(name)
        if seen.linked:
            self._docker("network", "disconnect", self.name, seen.container)

    def silence(self, name: str) -> None:
        """Drop all packets to and from a host, while its link stays up."""
        seen, place, _ = self._inspect_host(name)
        self._add_filter(seen, place, faults.drop_all(place.address))

    def cut(self, name: str, other: str, *, one_way: bool = False) -> None:
        """Drop the packets between two hosts.

        one_way: drop only the packets from `name` to `other`.
        """
        if name == other:
            raise Usage("A host cannot be cut from itself.")
        pairs = [(name, other)] if one_way else [(name, other), (other, name)]
        ends = {each: self._inspect_host(each) for each in (name, other)}
        for seen, place, _ in ends.values():
            self._require_linked(seen, place)
        for sender, receiver in pairs:
            source = ends[sender][1]
            seen, place, _ = ends[receiver]
            self._add_filter(
                seen, place, faults.drop_from(place.address, source.number, source.address)
            )

    def delay(self, round_trip_ms: int) -> None:
        """Set the round-trip time between any two hosts.

        Between a host and this machine it is half as long. A host loses its share of the delay when
        it reboots.
        """
        packet_delay.validate_delay(round_trip_ms)
        found, layout = self._inspect_lab()
        for place in layout.places:
            self._require_linked(self._container_of(found, place), place)
        jobs = {p.name: partial(self._delay, layout, p, round_trip_ms) for p in layout.places}
        run_in_parallel(jobs, timeout_s=WORK_TIMEOUT_S)

    def _delay(self, layout: Layout, place: LabHost, round_trip_ms: int) -> None:
        def begun() -> bool:
            there = self._current_delay(place)
            return there is not None and there.round_trip_ms == round_trip_ms

        if begun():
            return
        self._remove_delay(layout, place)
        self._exec(place, packet_delay.add_queue_rule(layout.subnet, round_trip_ms))
        process = Command(("docker", "inspect", "--format", "{{.State.Pid}}", place.container))
        first = int(self._here.run(process, timeout_s=QUERY_TIMEOUT_S).stdout)
        log = self.files.delay_log(place.name)
        self._here.run(
            packet_delay.start_holder(first, round_trip_ms, log), timeout_s=QUERY_TIMEOUT_S
        )
        what = f"packets to {place.name} are delayed ({log} may say why)"
        wait_until(begun, timeout_s=QUERY_TIMEOUT_S, what=what)

    def _remove_delay(self, layout: Layout, place: LabHost) -> None:
        """Stop delaying the packets to a host."""
        there = self._current_delay(place)
        if there is not None:
            self._exec(place, packet_delay.remove_queue_rule(layout.subnet, there.round_trip_ms))
            self._here.run(packet_delay.stop_holder(there), timeout_s=QUERY_TIMEOUT_S)

    def _current_delay(self, place: LabHost) -> packet_delay.Delay | None:
        return packet_delay.parse_delay(self._exec(place, packet_delay.list_queues()).stdout)

    def restart(self, name: str, *, wait: bool = True) -> None:
        """Reboot a host cleanly.

        This clears its packet filters, but not its isolation.
        """
        seen, place, layout = self._inspect_host(name)
        if seen.state == "paused":
            raise Refused(
                f"{name} is paused: it cannot reboot.", next=self._command_line("fault heal")
            )
        # Docker waits up to STOP_S for the host to shut down, so allow more than that.
        command = Command(("docker", "restart", "-t", str(STOP_S), seen.container))
        self._here.run(command, timeout_s=STOP_S + WORK_TIMEOUT_S)
        if wait and seen.linked:
            await_hosts(layout, (place,))

    def heal(self, name: str | None = None, *, wait: bool = True) -> None:
        """Undo every fault of a host, or of all hosts, so that it runs and reaches the others.

        wait: also wait until its Docker engine responds over SSH.
        """
        found, layout = self._inspect_lab()
        places = layout.places if name is None else (self._find_host(layout, name),)
        run_in_parallel(
            {
                place.name: self._heal_job(layout, self._container_of(found, place), place)
                for place in places
            },
            timeout_s=WORK_TIMEOUT_S,
        )
        # Also remove the rules on other hosts that drop this host's packets.
        for place in layout.places if name is not None else ():
            seen = self._container_of(found, place)
            if place.name != name and seen.state == "running":
                self._remove_filters(place, only=places[0].number)
        if wait:
            await_hosts(layout, places)

    def _heal_job(self, layout: Layout, seen: LabContainer, place: LabHost) -> Callable[[], None]:
        def heal() -> None:
            if seen.state == "paused":
                self._docker("unpause", seen.container)
            # Connect the host before it boots, so that its Docker engine finds the network.
            if not seen.linked:
                link = engine.link(self.name, seen.container, place.address)
                self._here.run(link, timeout_s=WORK_TIMEOUT_S)
            if seen.state not in ("running", "paused"):
                self._docker("start", seen.container)
            self._remove_filters(place)
            self._remove_delay(layout, place)

        return heal

    def _remove_filters(self, place: LabHost, only: int | None = None) -> None:
        """Remove a host's packet filter rules.

        only: remove only the rules against the host with this number.
        """
        cuts = self._current_filters(place)
        if only is not None:
            cuts = faults.DropRules(False, tuple(n for n in cuts.unheard if n == only))
        command = faults.remove_rules(cuts)
        if command is not None:
            self._exec(place, command)

    def _add_filter(self, seen: LabContainer, place: LabHost, command: Command) -> None:
        self._require_linked(seen, place)
        self._exec(place, command)

    def _current_filters(self, place: LabHost) -> faults.DropRules:
        return faults.parse_drop_rules(self._exec(place, faults.list_rules()).stdout)

    def _describe_faults(self, seen: LabContainer, names: tuple[str, ...]) -> str:
        words: tuple[str, ...] = () if seen.linked else ("isolated",)
        if seen.state == "running":
            cuts, delay = (
                self._here.run(
                    docker.exec_in(seen.container, look), timeout_s=QUERY_TIMEOUT_S, check=False
                ).stdout
                for look in (faults.list_rules(), packet_delay.list_queues())
            )
            found = (
                faults.describe_rules(faults.parse_drop_rules(cuts), names),
                packet_delay.describe_delay(packet_delay.parse_delay(delay)),
            )
            words = (*words, *filter(None, found))
        return ", ".join(words)

    # Looking up the lab

    def _inspect_lab(self) -> tuple[ExistingLab, Layout]:
        """Return the lab's containers and layout.

        Raises Refused if it does not exist.
        """
        engine.require_engine(self._here)
        found = engine.find(self._here, self.name)
        if not found.hosts or found.subnet is None:
            raise Refused(f"There is no lab «{self.name}».", next=self._command_line("up"))
        return found, Layout(self.name, self.files.root, found.subnet, found.size)

    def _inspect_host(self, name: str) -> tuple[LabContainer, LabHost, Layout]:
        found, layout = self._inspect_lab()
        place = self._find_host(layout, name)
        return self._container_of(found, place), place, layout

    def _container_of(self, found: ExistingLab, place: LabHost) -> LabContainer:
        seen = found.of(place.name)
        if seen is None:
            raise Refused(
                f"The lab «{self.name}» lacks {place.name}.", next=self._command_line("up")
            )
        return seen

    def _find_host(self, layout: Layout, name: str) -> LabHost:
        for place in layout.places:
            if place.name == name:
                return place
        names = ", ".join(place.name for place in layout.places)
        raise Usage(f"The lab «{self.name}» has no host {name!r}; it has {names}.")

    def _require_running(self, seen: LabContainer, place: LabHost) -> None:
        if seen.state != "running":
            raise Refused(
                f"{place.name} does not run: it is {seen.state}.",
                next=self._command_line(f"fault heal {place.name}"),
            )

    def _require_linked(self, seen: LabContainer, place: LabHost) -> None:
        self._require_running(seen, place)
        if not seen.linked:
            raise Refused(
                f"{place.name} is isolated: there is no link to cut.",
                next=self._command_line(f"fault heal {place.name}"),
            )

    def _command_line(self, arguments: str) -> str:
        """Return the `bin/lab` command line with these arguments for this lab."""
        return f"bin/lab {arguments}" + ("" if self.name == "lab" else f" --name {self.name}")

    # Low-level helpers

    def _try_pause(self, seen: LabContainer) -> bool:
        """Try to pause a host.

        Returns True, or raises Unreachable if the freeze failed.

        A version 1 cgroup cannot always be frozen while processes start in it: runc
        (libcontainer/cgroups/fs/freezer.go) retries, gives up, and thaws it.
        """
        pause = Command(("docker", "pause", seen.container))
        try:
            self._here.run(pause, timeout_s=WORK_TIMEOUT_S)
        except CommandFailed as error:
            if not any(NOT_FROZEN in line for line in error.details):
                raise
            raise Unreachable(" ".join(error.details)) from error
        return True

    def _docker(self, *words: str) -> None:
        self._here.run(Command(("docker", *words)), timeout_s=WORK_TIMEOUT_S)

    def _exec(self, place: LabHost, command: Command, *, check: bool = True) -> Result:
        words = docker.exec_in(place.container, command)
        return self._here.run(words, timeout_s=QUERY_TIMEOUT_S, check=check)

    def _locked(self) -> AbstractContextManager[None]:
        return hold_local_lock(f"lab-{self.name}", LOCAL_HOST, note_now(user_name()))

    def _remove_files(self) -> bool:
        """Remove the lab's files, and tell whether there were any.

        An env file that the lab did not write is kept.
        """
        env, folder = self.files.env, self.files.folder
        ours = env.exists() and env.read_text(errors="replace").startswith(files.MARK)
        if ours:
            env.unlink()
        if folder.exists():
            shutil.rmtree(folder)
            with contextlib.suppress(OSError):
                # The parent directory may still contain other labs.
                folder.parent.rmdir()
            return True
        return ours
