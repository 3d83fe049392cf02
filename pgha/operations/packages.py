"""Plans what `setup` installs and starts on each host, and finds obstacles.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pgha.checks.system import System
from pgha.commands.base import Command
from pgha.limits import APT_LOCK_S, INSTALL_S
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations.plan import Plan, Run, Step, stages, unchecked_step
from pgha.settings.topology import LOCAL_HOST, Node, Topology

DISTRIBUTIONS = ("debian", "ubuntu")
_DOCKER = frozenset(("docker.io", "docker-cli", "containerd", "runc"))
_COMPOSE = ("docker-compose", "docker-compose-v2")
_COMPOSE_URL = "https://docs.docker.com/compose/install/linux/"
_NONINTERACTIVE = ("env", "DEBIAN_FRONTEND=noninteractive")
_APT = (*_NONINTERACTIVE, "apt-get", "-q", "-o", f"DPkg::Lock::Timeout={APT_LOCK_S:.0f}")
# Never remove a host's packages to install pgha's, and keep edited configuration files.
_INSTALL = (
    *("install", "-y", "--no-install-recommends", "--no-remove"),
    *("-o", "Dpkg::Options::=--force-confold"),
)


@dataclass(frozen=True)
class HostRequirements:
    """What the hosts must be able to do, which decides the packages to install.

    base_on: the host that has to build a base image, or "".
    base_here: whether the local machine could build it instead.
    units: the hosts that are missing a systemd unit.
    firewall: whether SWARM_FIREWALL is on.
    """

    base_on: str = ""
    base_here: bool = False
    units: frozenset[str] = frozenset()
    firewall: bool = False


def missing_packages(
    system: System, topology: Topology, needs: HostRequirements
) -> tuple[str, ...]:
    """Return the packages that a host is missing, by their names in its distribution."""
    found = list[str]()
    has, cut_off = system.programs, bool(system.unfinished & _DOCKER)
    if cut_off or (system.engine is None and not {"docker", "dockerd"} <= has):
        found += ("docker.io", *["docker-cli"] * _is_debian_13_or_later(system), "ca-certificates")
        if not system.compose and (compose := _compose_package(system)):
            found.append(compose)
        # With AppArmor in the kernel, Docker starts no container without its tools.
        found += ["apparmor"] * (system.apparmor and "apparmor_parser" not in has)
    nodes = (n for n in topology.nodes if n.host == system.host)
    if "ip" not in has and any(n.outside and n.outside.is_interface for n in nodes):
        found.append("iproute2")
    if needs.base_on == system.host and _needs_mmdebstrap(system, needs):
        found.append("mmdebstrap")
    if needs.firewall and "nft" not in has:
        found.append("nftables")
    return tuple(found)


def _compose_package(system: System) -> str:
    """Return the distribution's package of Compose 2; "" if it has none, like Debian 12."""
    if system.id == "ubuntu":
        return "docker-compose-v2"
    return "docker-compose" if _is_debian_13_or_later(system) else ""


def compose_notes(systems: Sequence[System]) -> tuple[str, ...]:
    """Say how to install Compose on the hosts that lack it. pgha itself does not need it."""
    places = dict[str, list[str]]()
    for system in (each for each in systems if not each.compose):
        package = _compose_package(system)
        how = f"run there as root: apt-get install {package}" if package else f"see {_COMPOSE_URL}"
        # Docker's own packages conflict with the distribution's.
        if system.docker_ce:
            how = "run there as root: apt-get install docker-compose-plugin"
        places.setdefault(how, []).append(system.host)
    return tuple(
        f"Docker Compose is missing on {', '.join(hosts)}. If your application needs it, {how}"
        for how, hosts in places.items()
    )


def _is_debian_13_or_later(system: System) -> bool:
    """Tell whether the `docker` client is a separate package, and Compose has version 2.

    Debian testing has no version number.
    """
    major = system.version.partition(".")[0]
    return system.id == "debian" and not (major.isdigit() and int(major) < 13)


def _needs_mmdebstrap(system: System, needs: HostRequirements) -> bool:
    if system.host == LOCAL_HOST:
        return not needs.base_here
    can_install = system.id in DISTRIBUTIONS and system.root is not None
    lacks = "mmdebstrap" not in system.programs or "mmdebstrap" in system.unfinished
    return lacks and (can_install or not needs.base_here)


def supports_units(system: System) -> bool:
    """Tell whether pgha's systemd units can work on the host.

    A system unit runs as root, which cannot reach a user's rootless engine or Docker Desktop.
    """
    engine = system.engine
    own = engine is not None and (engine.rootless or engine.operating_system == "Docker Desktop")
    return system.booted and not own


def needs_root(system: System, topology: Topology, needs: HostRequirements) -> bool:
    """Tell whether `setup` needs root on the host."""
    others = system.engine is None or system.host == needs.base_on != LOCAL_HOST
    units = supports_units(system) and system.host in needs.units
    return others or units or bool(missing_packages(system, topology, needs))


def plan_installation(
    systems: Sequence[System],
    topology: Topology,
    needs: HostRequirements,
    others: Sequence[str] = (),
) -> Plan:
    """Plan to give every host its packages and a responding Docker engine.

    others: further obstacles to report, as sentences.

    Raises Refused with all obstacles on all hosts.
    """
    wanted = {s.host: missing_packages(s, topology, needs) for s in systems}
    found = [each for s in systems for each in _obstacles_to_installing(s, wanted[s.host], needs)]
    found += map(Refused, others)
    if found:
        raise combine_refusals(found)
    first = {n.host: n for n in reversed(topology.nodes)}
    places = dict[tuple[str, ...], list[str]]()
    for host in filter(wanted.get, wanted):
        places.setdefault(wanted[host], []).append(host)
    asked = "; ".join(f"{', '.join(names)} on {', '.join(on)}" for names, on in places.items())
    return Plan(
        "Prepare the hosts",
        stages(
            tuple(
                _install_step(s, first[s.host], wanted[s.host]) for s in systems if wanted[s.host]
            ),
            tuple(_start_docker_step(s, first[s.host]) for s in systems if s.engine is None),
        ),
        loses=asked and f"These packages will be installed with their dependencies: {asked}.",
        notes=compose_notes([s for s in systems if set(wanted[s.host]).isdisjoint(_COMPOSE)]),
    )


def combine_refusals(found: Sequence[Refused]) -> Refused:
    """Combine several refusals into one, with the first one's next command."""
    first, *others = found
    lines = (*first.details, *(line for e in others for line in (e.message, *e.details)))
    details = tuple(dict.fromkeys(lines))
    return Refused(first.message, next=first.next or AGAIN, details=details, unchanged=True)


def _obstacles_to_installing(
    system: System, wanted: tuple[str, ...], needs: HostRequirements
) -> Iterator[Refused]:
    host, engine = system.host, system.engine
    if engine is not None and engine.required_version:
        yield Refused(
            f"{host} has Docker {engine.version}. Install {engine.required_version} or later."
        )
    if wanted and system.id not in DISTRIBUTIONS:
        yield _unsupported_distribution_error(system, wanted)
    elif system.root is None and (wanted or engine is None):
        yield _no_root_error(system, f"install {', '.join(wanted)}" if wanted else "use Docker")
    elif system.root is None and system.booted and host in needs.units and host != LOCAL_HOST:
        refusal = _no_root_error(system, "install a systemd unit")
        refusal.details += ("To do without the systemd unit, run inv build, then inv init.",)
        yield refusal
    elif wanted and system.apt_holder:
        yield Refused(
            f"On {host}, {system.apt_holder} holds apt's lock. Wait for it to finish.",
            details=("A new host often installs updates in the first minutes after boot.",),
        )


def _unsupported_distribution_error(system: System, wanted: tuple[str, ...]) -> Refused:
    if wanted[0] == "mmdebstrap":
        return Refused(
            "Building the base image needs mmdebstrap, which pgha cannot install on "
            f"{system.host} because it runs {system.title}. Set BASE_IMAGE to an existing Debian "
            "image instead.",
            next=Remedy("add BASE_IMAGE=debian:trixie to the env file").then(inv("setup")),
        )
    what = "Docker Engine" if "docker.io" in wanted else wanted[0]
    return Refused(
        f"pgha can install packages only on Debian and Ubuntu, and {system.host} runs "
        f"{system.title}. Install {what} on that host manually."
    )


def _no_root_error(system: System, purpose: str) -> Refused:
    sentence = f"pgha needs root on {system.host} to {purpose}, but {system.user} is not root"
    if "sudo" not in system.programs:
        return Refused(f"{sentence}. sudo is missing. Install it, or log in as root.")
    return Refused(
        f"{sentence}. sudo denied access or needs a different password.",
        details=("Enter the sudo password at a terminal, set SUDO_PASSWORD, or log in as root.",),
    )


def _install_step(system: System, node: Node, wanted: tuple[str, ...]) -> Step:
    finish = (*_NONINTERACTIVE, "dpkg", "--configure", "--pending", "--force-confold")
    reinstall = (*_APT, *_INSTALL, "--fix-broken", "--reinstall", *system.damaged)
    required = [name for name in wanted if name not in _COMPOSE]
    optional = [name for name in wanted if name in _COMPOSE]
    commands = (
        # apt does not sync its downloads, and reuses a cached one if only its size is right.
        (*_APT, "clean"),
        (*_APT, "update"),
        # dpkg cannot finish a package whose dependencies are not unpacked yet; apt then can.
        *[("sh", "-c", '"$@" || true', "finish", *finish)] * bool(system.unfinished),
        # If a damaged package is already unpacked, apt would only configure it, which dpkg refuses.
        *[reinstall] * bool(system.damaged),
        (*_APT, *_INSTALL, *["--fix-broken"] * bool(system.unfinished), *required),
        # A mirror may lack Compose. The cluster works without it, and `compose_notes` reports it.
        *(("sh", "-c", '"$@" || true', "optional", *_APT, *_INSTALL, name) for name in optional),
    )
    title = f"Install {', '.join(wanted)} on {system.host}"
    return _root_step(title, system, node, commands, f"apt failed on {system.host}.")


def _start_docker_step(system: System, node: Node) -> Step:
    start = ("systemctl", "enable", "--now", "docker.service")
    commands: list[tuple[str, ...]] = [start if system.booted else ("service", "docker", "start")]
    title = f"Start Docker on {system.host}"
    if needs_docker_group(system):
        commands.append(("usermod", "--append", "--groups", "docker", system.user))
        title += f" and add {system.user} to the docker group"
    return _root_step(title, system, node, commands, f"Docker failed to start on {system.host}.")


def needs_docker_group(system: System) -> bool:
    """Tell whether the local user is missing from the `docker` group.

    On the local machine, pgha does not run Docker through sudo.
    """
    return system.host == LOCAL_HOST and system.user != "root" and "docker" not in system.groups


def _root_step(
    title: str, system: System, node: Node, commands: Sequence[tuple[str, ...]], fails: str
) -> Step:
    assert system.root is not None
    run = Run(tuple(system.root.of(Command(words)) for words in commands), INSTALL_S, fails=fails)
    return unchecked_step(title, node.name, run)
