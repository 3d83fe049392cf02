"""Looks at a host's operating system before `setup`. It needs neither Docker nor root."""

from __future__ import annotations

from dataclasses import dataclass

from pgha.commands.base import Command, Secret
from pgha.commands.docker import info
from pgha.commands.docker_answers import EngineInfo, parse_info
from pgha.hosts.host import Host
from pgha.hosts.root import Root, root_on
from pgha.limits import DOCKER_S

_PROGRAMS = (
    *("apt-get", "sudo", "docker", "dockerd", "ip", "apparmor_parser"),
    *("mmdebstrap", "debootstrap", "nft", "python3"),
)
# A line a fact. apt and dpkg lock with fcntl(2): /proc/locks names the holder and the inode.
_LOOK = r"""
PATH="$PATH:/usr/sbin:/sbin"
[ ! -r /etc/os-release ] || . /etc/os-release
echo "id $ID"; echo "version $VERSION_ID"; echo "title ${PRETTY_NAME:-$(uname -s)}"
echo "user $(id -un)"; echo "groups $(id -Gn)"
for each; do ! command -v "$each" > /dev/null || echo "program $each"; done
[ ! -d /run/systemd/system ] || echo "booted yes"
echo "machine $(uname -m)"
ss -Hltn | while read -r _ _ _ at _; do echo "listens $at"; done
for at in /var/lib/docker /var/lib; do df -Pk $at && break; done |
    awk 'NR == 2 { print "free", $4 }'
echo "apparmor $(cat /sys/module/apparmor/parameters/enabled)"
dpkg-query -W -f '${db:Status-Status} ${Package}\n' |
    sed -n 's/^\(unpacked\|half-[a-z]*\|triggers-[a-z]*\) /unfinished /p'
for inode in $(stat -c %i /var/lib/dpkg/lock-frontend /var/lib/dpkg/lock /var/lib/apt/lists/lock)
do
    while read -r _ kind _ _ pid file _; do
        [ "$kind ${file##*:}" != "POSIX $inode" ] || echo "apt $(cat /proc/$pid/comm) ($pid)"
    done < /proc/locks
done
exit 0
"""


@dataclass(frozen=True)
class System:
    """One host. id, version, title: of os-release(5). booted: systemd runs it.

    unfinished: packages whose installation was cut off. apt_holder: the program that has apt's
    lock; "": none. root: None if the login cannot become root. engine: None if none answers the
    login; silence: Docker's words about that. listens: `0.0.0.0:5432`. free_mb: for images.
    """

    host: str
    id: str = ""
    version: str = ""
    title: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    programs: frozenset[str] = frozenset()
    booted: bool = False
    apparmor: bool = False
    unfinished: frozenset[str] = frozenset()
    apt_holder: str = ""
    root: Root | None = None
    engine: EngineInfo | None = None
    silence: str = ""
    machine: str = ""
    listens: tuple[str, ...] = ()
    free_mb: int | None = None


def look_at_system(host: Host, name: str, password: Secret) -> System:
    """Ask one host; nothing is changed. password: sudo's. Raises Unreachable."""
    told = host.run(Command(("sh", "-c", _LOOK, "look", *_PROGRAMS)), timeout_s=DOCKER_S).stdout
    pairs = [line.partition(" ")[::2] for line in told.splitlines()]
    one = dict(pairs)
    answer = host.run(info(), timeout_s=DOCKER_S, check=False)
    return System(
        name,
        id=one.get("id", ""),
        version=one.get("version", ""),
        title=one.get("title", ""),
        user=one.get("user", ""),
        groups=tuple(one.get("groups", "").split()),
        programs=frozenset(value for key, value in pairs if key == "program"),
        booted="booted" in one,
        apparmor=one.get("apparmor") == "Y",
        unfinished=frozenset(value for key, value in pairs if key == "unfinished"),
        apt_holder=one.get("apt", ""),
        root=root_on(host, password),
        engine=parse_info(answer.stdout) if answer.status == 0 else None,
        machine=one.get("machine", ""),
        listens=tuple(value for key, value in pairs if key == "listens"),
        free_mb=int(one["free"]) // 1024 if one.get("free", "").isdecimal() else None,
        silence=" ".join(answer.stderr.split()),
    )
