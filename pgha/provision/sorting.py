"""By which libraries databases sort their texts. Another C library or ICU may sort in another way:
then indexes miss rows, and take what is there twice (PostgreSQL 17, "Collation Versions")."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from pgha.commands import docker, session
from pgha.commands.base import Command
from pgha.errors import Refused
from pgha.hosts.reach import Reach
from pgha.limits import DOCKER_S
from pgha.provision.container import HELPER_LABEL, Provision
from pgha.settings.load import Settings

LIBRARIES = {"c": "the C library", "i": "ICU"}

# The provider `builtin` and the locales C and C.UTF-8 have no version that a library could change.
# 16384: from there on objects are users' (src/include/access/transam.h, FirstNormalObjectId).
_ASK = r"""
ask() { PGDATABASE=$1 psql -XAtq -h /var/run/postgresql -p "$port" -U "$user" -c "$2" < /dev/null; }
port=$1 user=$2
database="datname, datlocprovider, coalesce(datlocale, datcollate), datcollversion,
    pg_database_collation_actual_version(oid)"
versioned="FROM pg_database WHERE datcollversion <> '' AND datlocprovider IN ('c', 'i')"
ask template1 "SELECT json_build_array($database, false) $versioned AND NOT datallowconn"
ask template1 "SELECT datname FROM pg_database WHERE datallowconn ORDER BY oid" |
    while IFS= read -r name; do
        ask "$name" "SELECT json_build_array($database, EXISTS (SELECT FROM pg_class
                WHERE oid >= 16384 AND relkind IN ('r', 'p', 'm')))
            $versioned AND datname = current_database()
            UNION ALL SELECT json_build_array(current_database(), collprovider,
                coalesce(colllocale, collcollate), collversion, pg_collation_actual_version(oid),
                true)
            FROM pg_collation WHERE collversion <> '' AND collprovider IN ('c', 'i') AND oid IN
                (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)"
    done
"""
# What PostgreSQL would ask there (src/backend/utils/adt/pg_locale.c, get_collation_actual_version).
_OFFER = r"""
import json, os, re, subprocess, sys
from ctypes import CDLL, POINTER, byref, c_char_p, c_int, c_uint8, c_void_p, create_string_buffer
postgres, *asked = sys.argv[1:]
linked = subprocess.run(["ldd", postgres], capture_output=True, text=True, check=True).stdout
def icu(locale):
    path, number = re.search(r"=> (\S+/libicui18n\.so\.(\d+))", linked).groups()
    library, common = CDLL(path), CDLL(path.replace("icui18n", "icuuc"))
    make = library["ucol_open_" + number]
    make.restype, make.argtypes = c_void_p, [c_char_p, POINTER(c_int)]
    status, version, text = c_int(0), (c_uint8 * 4)(), create_string_buffer(20)
    collator = c_void_p(make(locale.encode(), byref(status)))
    if status.value > 0:
        sys.exit(f"ICU does not support locale {locale}: error {status.value}")
    library["ucol_getVersion_" + number](collator, version)
    common["u_versionToString_" + number](version, text)
    return text.value.decode()
libc = os.confstr("CS_GNU_LIBC_VERSION").split()[-1]
print(json.dumps([libc if word[0] == "c" else icu(word[1:]) for word in asked]))
"""


@dataclass(frozen=True)
class Sorted:
    """What sorts in a database: by itself, or in some of its columns.

    provider: `c` or `i`. recorded: the library's version for which its indexes were made; actual:
    that of the library which is there. used: there is something that may be sorted.
    """

    database: str
    provider: str
    locale: str
    recorded: str
    actual: str
    used: bool = True


def ask_sorted(settings: Settings) -> Command:
    """A line for each; in the primary's container."""
    words = ("sh", "-c", _ASK, "sorting", str(settings.pgport), settings.postgres_user)
    return Command(session.privileged(*words), user="postgres")


def parse_sorted(text: str) -> tuple[Sorted, ...]:
    """The answer to `ask_sorted`. Raises ValueError."""
    return tuple(Sorted(*json.loads(line)) for line in text.splitlines())


def differing(found: Iterable[Sorted]) -> tuple[str, ...]:
    """Databases whose indexes were made for another version than the one that is there."""
    return tuple(dict.fromkeys(each.database for each in found if each.recorded != each.actual))


def ask_offered(provision: Provision, found: Iterable[Sorted]) -> Command:
    """Which versions the image has, in the same order: a helper container without volumes."""
    postgres = f"/usr/lib/postgresql/{provision.settings.postgres_version}/bin/postgres"
    asked = (each.provider + each.locale for each in found)
    return docker.run_helper(
        provision.image,
        ("python3", "-IS", "-c", _OFFER, postgres, *asked),
        labels={HELPER_LABEL: provision.topology.cluster},
        user="postgres",
    )


def harmed(offered: Mapping[Sorted, str]) -> Iterator[str]:
    """A sentence for each database that an image with these versions would sort in another way. One
    that is wrong already, and does not get worse, is `doctor`'s affair."""
    for each, version in offered.items():
        if version not in (each.recorded, each.actual):
            library = LIBRARIES[each.provider]
            yield (
                f"{each.database} uses collation version {each.recorded} of {library} "
                f"({each.locale}), but the new image has {version}."
            )


def offered_on(
    reach: Reach, provision: Provision, node: str, found: tuple[Sorted, ...]
) -> dict[Sorted, str]:
    """The version that the image on a node's host has for each of these."""
    if not found:
        return {}
    answer = reach.host(node).run(ask_offered(provision, found), timeout_s=DOCKER_S)
    return dict(zip(found, json.loads(answer.stdout), strict=True))


def sorted_otherwise(reach: Reach, provision: Provision, primary: str) -> tuple[str, ...]:
    """Return a sentence for each database whose indexes the new image would read wrongly."""
    told = reach.container(primary).run(ask_sorted(provision.settings), timeout_s=DOCKER_S)
    found = tuple(each for each in parse_sorted(told.stdout) if each.used)
    return tuple(harmed(offered_on(reach, provision, primary, found)))


def require_sorting(reach: Reach, provision: Provision, primary: str) -> None:
    """Raises Refused where databases would have indexes that are in another order than their new
    libraries' one. Nothing is changed."""
    if lines := sorted_otherwise(reach, provision, primary):
        raise Refused(
            "The new image has different collation versions, so the sort order would no longer "
            "match some databases' indexes and queries would miss rows. Nothing was changed.",
            next="see docs/reference/images.md on collation versions",
            details=lines,
        )
