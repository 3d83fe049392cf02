"""Inspects a Docker host's directories, disks and addresses before `init`.

This runs in a helper container. The host's root is mounted read-only, so that inspecting a
directory does not create it.
"""

from __future__ import annotations

import contextlib
import fcntl
import gzip
import ipaddress
import locale
import os
import socket
import struct
from collections.abc import Sequence
from typing import Any

from pgha.node import free_space
from pgha.protocol.paths import FORCED
from pgha.protocol.results import HostSurvey

MARKER = "pgha/initialising"
# netdevice(7).
_SIOCGIFFLAGS, _SIOCGIFADDR, _SIOCGIFNETMASK = 0x8913, 0x8915, 0x891B
_IFF_UP, _IFF_LOOPBACK = 0x1, 0x8


def survey(
    root: str, paths: list[str], language: str = "", doors: Sequence[str] = ()
) -> HostSurvey:
    """Return the facts about a host that `init` checks.

    root: where the host's root is mounted.
    paths: the host's directories to inspect.
    language: a locale that the image must have.
    doors: the address:port pairs at which nodes will listen.

    For each directory, the result has its entries (none if it does not exist), whether an `init`
    was interrupted there and whether that had -f, and its file system's bytes and inodes. For
    the host, it has the IPv4 routes except the default route, the addresses, whether the kernel
    supports ESP (null if unknown), and the error for each address:port that cannot be bound.
    """
    routes, addresses, has_locale = _routes(), _addresses(), _has_locale(language)
    not_offered = {endpoint: why for endpoint in doors if (why := _bind_error(endpoint))}
    os.chroot(root)  # So that the host's absolute symlinks resolve as they do on the host.
    os.chdir("/")
    volumes = [_inspect_volume(path) for path in paths]
    return {
        "volumes": volumes,
        "routes": routes,
        "addresses": addresses,
        "esp": _kernel_has_esp(),
        "locale": has_locale,
        "not_offered": not_offered,
    }


def _bind_error(endpoint: str) -> str:
    """Return why an address:port cannot be bound; empty if it can."""
    address, _, port = endpoint.rpartition(":")
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as tried:
        tried.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            tried.bind((address, int(port)))
        except OSError as error:
            return (error.strerror or str(error)).lower()
    return ""


def _has_locale(name: str) -> bool:
    try:
        locale.setlocale(locale.LC_CTYPE, name or "C")
    except locale.Error:
        return False
    return True


def _inspect_volume(path: str) -> dict[str, Any]:
    try:
        entries = sorted(name for name in os.listdir(path) if name not in ("lost+found", "aside"))
        problem = ""
    except FileNotFoundError:
        entries, problem = [], ""
    except OSError as error:
        entries, problem = [], os.strerror(error.errno or 0)
    above = path
    while not os.path.isdir(above):
        above = os.path.dirname(above)
    disk = free_space.measure(above)
    return {
        "path": path,
        "entries": entries,
        "problem": problem,
        "initialising": os.path.exists(os.path.join(path, MARKER)),
        "forced": _file_equals(os.path.join(path, MARKER), FORCED),
        "total_bytes": disk.total_bytes,
        "free_bytes": disk.free_bytes,
        "inodes": vars(disk.inodes),
    }


def _file_equals(file: str, text: str) -> bool:
    try:
        with open(file, encoding="utf-8", errors="replace") as opened:
            return opened.read() == text
    except OSError:
        return False


def _routes() -> list[str]:
    """Return the networks to which this machine has a route.

    The format of /proc/net/route is little-endian hex (proc(5)).
    """
    routes = []
    with open("/proc/net/route", encoding="ascii") as table:
        for line in list(table)[1:]:
            fields = line.split()
            destination, mask = (int.from_bytes(bytes.fromhex(fields[i])[::-1]) for i in (1, 7))
            if mask:
                network = ipaddress.ip_network((destination, bin(mask).count("1")), strict=False)
                routes.append(f"{network} {fields[0]}")
    return routes


def _kernel_has_esp() -> bool | None:
    """Tell whether the kernel supports ESP, which encrypts overlay networks; None if unknown.

    Call this after the chroot.
    """
    config = ""
    try:
        with gzip.open("/proc/config.gz", "rt") as packed:
            config = packed.read()
    except OSError:
        with contextlib.suppress(OSError), open(f"/boot/config-{os.uname().release}") as plain:
            config = plain.read()
    lines = config.splitlines()
    return bool({"CONFIG_INET_ESP=y", "CONFIG_INET_ESP=m"} & set(lines)) if lines else None


def _addresses() -> list[str]:
    """Return a line such as `eth0 192.168.56.11/24` for each interface that is up.

    The loopback interface is left out, and only an interface's first address is listed.
    """
    found = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asked:
        for _, name in socket.if_nameindex():

            def ask(what: int, name: str = name) -> bytes:
                return fcntl.ioctl(asked, what, struct.pack("256s", name.encode()))

            try:
                (flags,) = struct.unpack_from("H", ask(_SIOCGIFFLAGS), 16)
                if flags & _IFF_LOOPBACK or not flags & _IFF_UP:
                    continue
                address, mask = (
                    socket.inet_ntoa(ask(what)[20:24]) for what in (_SIOCGIFADDR, _SIOCGIFNETMASK)
                )
            except OSError:  # It has no IPv4 address.
                continue
            found.append(f"{name} {ipaddress.ip_interface(f'{address}/{mask}')}")
    return found
