"""Brings a lab up: keeps existing hosts, creates missing ones, and starts stopped ones."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from ipaddress import IPv4Network
from pathlib import Path

from lab import engine, files
from lab.archive import pack
from lab.engine import QUERY_TIMEOUT_S, WORK_TIMEOUT_S, ExistingLab
from lab.image import IMAGE, ensure_bare_image, ensure_image
from lab.keys import create_missing_keys, public_key_file
from lab.layout import REGISTRY, STRANGER, Files, LabHost, Layout, free_subnet
from pgha.commands import docker
from pgha.commands.docker_output import parse_info
from pgha.hosts.host import NOT_FOUND, Host
from pgha.hosts.ssh.connect import host_of
from pgha.hosts.ssh.machines import Machine
from pgha.images.base import Report
from pgha.messages.errors import CommandFailed, Failed, PghaError, Refused, Unreachable
from pgha.waiting import at_once, wait_until

# The time from a host's start until its Docker responds over SSH, on a busy machine.
HOST_BOOT_S = 120.0
_ASK_S = 5.0
# Another process may create a network between choosing a free subnet and using it.
_NETWORK_TRIES = 3
_RESOLVERS = (Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf"))


def find_obstacle(
    found: ExistingLab, where: Files, size: int, *, key: bool, env: str | None
) -> Refused | None:
    """Return the reason why the lab cannot be brought up here, or None.

    No I/O.
    key: the user's SSH key exists.
    env: the first line of the env file; None if there is no such file.
    """
    down = _down_command(where)
    if env is not None and not env.startswith(files.MARK):
        return Refused(
            f"{where.env} is not the lab's, and is left alone: give the lab another name.",
            next="bin/lab up --name NAME",
        )
    if found.size > size:
        return Refused(f"The lab «{where.name}» has {found.size} hosts, not {size}.", next=down)
    broken = [s.host for s in found.hosts if s.state == "paused" or not s.linked]
    if broken:
        return Refused(
            f"A fault is on {', '.join(broken)}: nobody can sign on.",
            next=f"bin/lab fault heal --name {where.name}",
        )
    if found.hosts and not key:
        return Refused(
            f"The lab «{where.name}» has hosts, but {where.key} is gone: nobody can sign on.",
            next=down,
        )
    return None


def require_this_checkout(found: ExistingLab, where: Files) -> None:
    """Raise Refused if the lab belongs to another checkout, which has its files."""
    others = sorted({seen.root for seen in found.containers} - {str(where.root)})
    if others:
        raise Refused(
            f"The lab «{where.name}» belongs to the checkout in {others[0]}.",
            next=f"cd {others[0]} && {_down_command(where)}",
        )


def _down_command(where: Files) -> str:
    return f"bin/lab down --name {where.name}"


def bring_up(
    here: Host, where: Files, size: int, report: Report, *, bare: bool = False, rented: bool = False
) -> bool:
    """Bring the lab up, and tell whether anything had to be done.

    bare: create new hosts without Docker.
    rented: make a new lab imitate rented servers.

    Raises Refused if something is in the way, and Failed if a step fails.
    """
    engine.require_engine(here)
    found = engine.find(here, where.name)
    require_this_checkout(found, where)
    refused = find_obstacle(found, where, size, key=where.key.exists(), env=_first_line(where.env))
    if refused:
        raise refused
    ensure_image(here, report)
    layout = _ensure_network(here, where, size, found.subnet, rented)
    if rented and not layout.rented:
        raise Refused(
            f"The lab «{where.name}» was created without --rented.", next=_down_command(where)
        )
    image = (
        ensure_bare_image(here, report, rented=layout.rented) if bare or layout.rented else IMAGE
    )
    private = docker.network_inspect(f"{layout.name}-private")
    if layout.rented and here.run(private, timeout_s=QUERY_TIMEOUT_S, check=False).status != 0:
        here.run(engine.create_private_network(layout), timeout_s=WORK_TIMEOUT_S)
    create_missing_keys(here, layout)
    new = _create_missing_containers(here, layout, found, report, image)
    started = _start_stopped_containers(here, layout, found)
    if started:
        report(f"Wait for {', '.join(started)}")
    await_hosts(layout, layout.places)
    if new or not where.env.exists():
        where.env.parent.mkdir(exist_ok=True)
        where.env.write_text(files.env_text(layout))
    return bool(new or started)


def _first_line(file: Path) -> str | None:
    try:
        return file.read_text(errors="replace").partition("\n")[0]
    except FileNotFoundError:
        return None


def _ensure_network(
    here: Host, where: Files, size: int, subnet: IPv4Network | None, rented: bool
) -> Layout:
    """Create the lab's network if it is missing, and return the resulting address layout."""
    if subnet is not None:
        return Layout(where.name, where.root, subnet, size)
    refused: list[IPv4Network] = []
    while True:
        subnet = free_subnet((*engine.used_subnets(here), *refused), rented=rented)
        layout = Layout(where.name, where.root, subnet, size)
        try:
            here.run(engine.create_network(layout), timeout_s=WORK_TIMEOUT_S)
        except CommandFailed:
            refused.append(subnet)
            if len(refused) == _NETWORK_TRIES:
                raise
        else:
            return layout


def _create_missing_containers(
    here: Host, layout: Layout, found: ExistingLab, report: Report, image: str
) -> tuple[str, ...]:
    """Create the missing containers and write all hosts' files.

    Returns the new containers.
    """
    missing = [place for place in layout.places if found.of(place.name) is None]
    _write_files(layout)
    jobs: dict[str, Callable[[], object]] = {
        place.name: partial(_create_host, here, layout, place, image) for place in missing
    }
    if found.of(REGISTRY) is None:
        jobs[REGISTRY] = partial(here.run, engine.create_registry(layout), timeout_s=WORK_TIMEOUT_S)
    if layout.rented and found.of(STRANGER) is None:
        jobs[STRANGER] = partial(
            here.run, engine.create_stranger(layout, image), timeout_s=WORK_TIMEOUT_S
        )
    if jobs:
        report(f"Make {', '.join(jobs)} of {image}")
        run_in_parallel(jobs, timeout_s=WORK_TIMEOUT_S)
    return tuple(jobs)


def _write_files(layout: Layout) -> None:
    where = layout.files
    keys = {p.name: public_key_file(where.host_key(p.name)).read_text() for p in layout.places}
    where.known_hosts.write_text(files.known_hosts(layout, keys))
    where.ssh_config.write_text(files.ssh_config(layout))
    for place in layout.places:
        config = where.config(place.name)
        config.parent.mkdir(parents=True, exist_ok=True)
        config.write_text(files.machine_config(layout, place))


def _create_host(here: Host, layout: Layout, place: LabHost, image: str) -> None:
    where = layout.files
    configuration = files.daemon_json(layout, place, _nameservers())
    private = where.host_key(place.name).read_text()
    content = files.host_files(configuration, private, public_key_file(where.key).read_text())
    here.run(engine.create_host(layout, place, image), timeout_s=WORK_TIMEOUT_S)
    try:
        here.run(engine.put_files(place.container, pack(content)), timeout_s=QUERY_TIMEOUT_S)
        if layout.rented:
            address = layout.private(place.address)
            link = engine.link(f"{layout.name}-private", place.container, address)
            here.run(link, timeout_s=WORK_TIMEOUT_S)
    except BaseException:
        # Remove the container, or a host without its files would later be taken for a complete one.
        here.run(docker.remove(place.container, force=True), timeout_s=WORK_TIMEOUT_S, check=False)
        raise


def _nameservers() -> tuple[str, ...]:
    """Return this machine's name servers that containers can reach.

    Behind a local stub resolver, those are its upstream servers.
    """
    for file in _RESOLVERS:
        found = files.nameservers(file.read_text()) if file.exists() else ()
        if found:
            return found
    return ()


def _start_stopped_containers(here: Host, layout: Layout, found: ExistingLab) -> tuple[str, ...]:
    """Start the containers that are not running, and return their names."""
    resting = [REGISTRY, *[STRANGER] * layout.rented, *(place.name for place in layout.places)]
    running = {seen.host for seen in found.containers if seen.state in ("running", "paused")}
    names = tuple(name for name in resting if name not in running)
    if names:
        # The engine starts the containers one by one, which is quick; they then boot in parallel.
        containers = (f"{layout.name}-{name}" for name in names)
        here.run(docker.start(*containers), timeout_s=WORK_TIMEOUT_S)
    return names


def await_hosts(layout: Layout, places: tuple[LabHost, ...]) -> None:
    """Wait until Docker on these hosts responds over SSH, as pgha will use it.

    Raises Failed.
    """
    jobs = {place.name: partial(await_host, layout, place) for place in places}
    run_in_parallel(jobs, timeout_s=HOST_BOOT_S + QUERY_TIMEOUT_S)


def await_host(layout: Layout, place: LabHost) -> None:
    """Wait until Docker on one host responds over SSH.

    Raises Failed with the last error.
    """
    host = connect_to_host(layout.files, place.name)

    def answers() -> bool:
        said = host.run(docker.info(), timeout_s=_ASK_S, check=False)
        if said.status == NOT_FOUND:
            return True  # A bare host has no Docker yet.
        if said.status != 0 or parse_info(said.stdout) is None:
            raise Unreachable(said.stderr.strip() or "its engine does not answer")
        return True

    try:
        wait_until(answers, timeout_s=HOST_BOOT_S, what=f"{place.name}'s engine answers over SSH")
    except Failed as failure:
        journal = f"docker exec {place.container} journalctl --no-pager --lines 40"
        failure.details = (*failure.details, f"Its journal: {journal}")
        failure.next = f"bin/lab status --name {layout.name}"
        raise
    finally:
        host.close()


def connect_to_host(where: Files, name: str) -> Host:
    """Return a connection to a lab host, using the lab's own key store and known_hosts file."""
    return host_of(Machine(name, False, None, where.known_hosts, _ASK_S, where.store))


def run_in_parallel(jobs: Mapping[str, Callable[[], object]], *, timeout_s: float) -> None:
    """Run the jobs in parallel.

    Raises the first error, with the others in its details.
    """
    answers = at_once(jobs, timeout_s=timeout_s)
    errors = [answer for answer in answers.values() if isinstance(answer, PghaError)]
    if errors:
        first, *rest = errors
        first.details = (*first.details, *(error.message for error in rest))
        raise first
