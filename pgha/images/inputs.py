"""The inputs of the node image: its Dockerfile, files and name.

Runs no commands.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import re
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from pgha import __version__
from pgha.hosts.account import expand_home
from pgha.messages.errors import Refused, Usage
from pgha.messages.plain_text import InvalidText, decode_text
from pgha.protocol import paths
from pgha.protocol.paths import POOLER_RESOLVER
from pgha.provision.templating import read_template, render
from pgha.settings import extensions
from pgha.settings.load import Settings
from pgha.settings.locales import image_locales
from pgha.settings.variables import UNOWNED_IMAGE
from pgha.status.advisories import ADVISORIES, fixed_version

BASE_NAME = "pgha-base"
BUILD_LABEL = "io.pgha.build"
BASE_LABEL = "io.pgha.base"

# The Debian suite that ships each major version of PostgreSQL.
STABLE = "trixie"
SUITES = {17: STABLE, 18: "forky"}
# With PGPOOL_SUITE=auto, Pgpool-II is built from these files in templates/pgpool.
AUTO = "auto"
_PGPOOL_SOURCES = (
    *("build.sh", "hooks.patch", "balancing.patch", "safety.patch"),
    *("statement_cancel.patch", "tls_required.patch"),
    *("startup.c", "login.c", "relay.c"),
)
_PGBOUNCER_SOURCES = ("build.sh", "CVE-2026-145683.patch", "hooks.patch", "hold.c", "hold.h")
_COMPILE_SOURCES = ("all.sh", "shared.sh")
# pgBackRest's release notes: support for PostgreSQL 19 begins with this version.
_PGBACKREST_FOR_19 = "2.59"

# These `status` modules are not in the image, so changing them does not force a rebuild.
_NOT_ON_NODES = ("sessions", "view", "listing", "listing_view")

# The uid and gid of postgres in the image, and therefore the owner of the files on the hosts.
POSTGRES_UID = 999

# `-I -S` ignores the environment and site-packages, which also halves the startup time.
_LAUNCHER = '#!/usr/bin/python3 -IS\nimport sys\nsys.path.append("/usr/lib/pgha")\n'
_LAUNCHER_MODULES = {
    "bin/pgha-main": "node.agent.main",
    "bin/pgha-node": "node.verbs.cli",
    "bin/pgha-pooler": "node.pooler.main",
    "bin/pgha-proxy": "node.proxy.start",
    # Pgpool-II runs this for a password that is not ASCII (templates/pgpool/login.c).
    "lib/pgpool/saslprep": "commands.scram",
}


@dataclass(frozen=True)
class File:
    """A file in the Docker build context.

    path: the path within the context.
    mode: the permission bits.
    """

    path: str
    content: bytes
    mode: int = 0o644


@dataclass(frozen=True)
class Build:
    """All inputs of an image build.

    Equal inputs give equal bytes, and so the same digest.
    """

    tag: str
    base: str
    dockerfile: str
    files: tuple[File, ...]
    context: bytes = field(repr=False)

    @property
    def digest(self) -> str:
        """The hash of the build context, stored in the image's `io.pgha.build` label."""
        return hashlib.sha256(self.context).hexdigest()


def is_pulled(settings: Settings) -> bool:
    """Tell whether the hosts pull the image instead of building it.

    The default name is never pulled, because anyone could publish an image under it.
    """
    return settings.docker_hub_image and settings.docker_hub_image_name != UNOWNED_IMAGE


def image_name(settings: Settings) -> str:
    """Return the name of the nodes' image: the published one, or the one that `build` creates.

    A built image has its own tag, so a published image is never mistaken for it. If
    DOCKER_HUB_IMAGE is set but the image is built anyway (see `is_pulled`), it gets the published
    name, under which hosts may already have it.
    """
    if settings.docker_hub_image:
        return f"{settings.docker_hub_image_name}:{settings.docker_hub_image_version}"
    # Clusters on one host may be built from different sources, so each variant gets its own tag.
    # Newer variables count only if they are set, so images built by released versions keep their
    # names.
    source = settings.base_image + "\n" + settings.apt_source.strip()
    if settings.pgdg:
        source += "\npgdg"
    if settings.pgpool_suite != AUTO:
        source += f"\npgpool {settings.pgpool_suite}"
    if len(locales := image_locales(settings.locales)) > 1:
        source += f"\nlocales {' '.join(each.name for each in locales)}"
    if packages := added_packages(settings):
        source += f"\npackages {' '.join(packages)}"
    if trusted := extensions.marked_as_trusted(settings.extensions):
        source += f"\ntrusted {' '.join(trusted)}"
    variant = "-" + hashlib.sha256(source.encode()).hexdigest()[:8] if source.strip() else ""
    return f"{settings.docker_hub_image_name}:built-{settings.postgres_version}{variant}"


def added_packages(settings: Settings) -> list[str]:
    named = extensions.packages(settings.extensions, settings.postgres_version)
    return sorted({*named, *settings.extra_packages})


def base_name(settings: Settings) -> str:
    """Return the name of the base image on which the node image is built.

    Raises Refused if BASE_IMAGE is not set and no Debian suite is known for POSTGRES_VERSION.
    """
    return settings.base_image or f"{BASE_NAME}:{base_suite(settings)}"


def base_suite(settings: Settings) -> str:
    """Return the Debian suite for a base image that pgha builds.

    Raises Refused if unknown.
    """
    version = settings.postgres_version
    if settings.pgdg:
        return STABLE
    if version not in SUITES:
        raise Refused(
            f"No known Debian release ships PostgreSQL {version}. Set PGDG=on, set BASE_IMAGE to "
            "an image that provides it, or set POSTGRES_VERSION to "
            f"{' or '.join(map(str, SUITES))}.",
            details=_untested_version_warning(settings),
        )
    return SUITES[version]


def source_warnings(settings: Settings) -> tuple[str, ...]:
    """Return the warnings about the PostgreSQL that these settings select."""
    return *_untested_version_warning(settings), *debian_testing_warning(settings)


def _untested_version_warning(settings: Settings) -> tuple[str, ...]:
    """Return a warning if pgha's tests do not run this PostgreSQL, or an empty tuple."""
    if settings.postgres_version in SUITES:
        return ()
    return (
        f"PostgreSQL {settings.postgres_version} is untested with pgha. Try a failover, a backup "
        "and a restore before you rely on it.",
    )


def _is_based_on_testing(settings: Settings) -> bool:
    suite = STABLE if settings.pgdg else SUITES.get(settings.postgres_version, "")
    tag = settings.base_image.rpartition(":")[2] or suite
    return tag.partition("-")[0] in ("forky", "testing", "sid", "unstable")


def debian_testing_warning(settings: Settings) -> tuple[str, ...]:
    """Return a warning if the image is based on Debian testing, or an empty tuple."""
    if is_pulled(settings) or not _is_based_on_testing(settings):
        return ()
    return (
        f"The image for PostgreSQL {settings.postgres_version} is based on Debian testing, which "
        "gets security fixes late and changes its C library often. For stable Debian, set PGDG=on"
        f"{' and remove BASE_IMAGE' if settings.base_image else ''}.",
    )


def build_inputs(settings: Settings, node_files: Mapping[str, bytes]) -> Build:
    """Return all inputs for building the image.

    node_files: the contents of pgha's own files, keyed by their path within the package.
    """
    base, apt_files = base_name(settings), _apt_files(settings)
    pgpool_stage, pgpool_files = _pgpool_stage(settings)
    pgvector, pgvector_files = _pgvector(settings)
    dockerfile = render(
        "Dockerfile.j2",
        base=base,
        version=settings.postgres_version,
        apt_source=bool(apt_files),
        apt_key=len(apt_files) > 1,
        pgdg=settings.pgdg,
        uid=POSTGRES_UID,
        pgpool_stage=pgpool_stage,
        locales=image_locales(settings.locales),
        pgvector=pgvector,
        packages=added_packages(settings),
        trusted=extensions.marked_as_trusted(settings.extensions),
        **_package_checks(settings),
    )
    resolver = "nameserver {}:{}\n".format(*POOLER_RESOLVER)
    package = {"__init__.py": b"", **node_files}
    files = (
        File("Dockerfile", dockerfile.encode()),
        *apt_files,
        File("packages.sh", read_template("packages.sh").encode()),
        *((File("pgdg.sh", read_template("pgdg.sh").encode()),) if settings.pgdg else ()),
        *pgpool_files,
        *pgvector_files,
        *_source_files("pgbouncer", _PGBOUNCER_SOURCES),
        *_source_files("pgha_commit", ("build.sh", "pgha_commit.c", "prove.sh")),
        *_source_files("compile", _COMPILE_SOURCES),
        *(_launcher_script(path, module) for path, module in _LAUNCHER_MODULES.items()),
        File("rootfs/usr/local/bin/pgbackrest", read_template("pgbackrest.sh").encode(), 0o755),
        File("rootfs/usr/lib/pgha/pooler-resolv.conf", resolver.encode()),
        File(f"rootfs{paths.RELEASE}", f"{__version__}\n".encode()),
        *(File(f"rootfs/usr/lib/pgha/pgha/{path}", package[path]) for path in sorted(package)),
    )
    return Build(image_name(settings), base, dockerfile, files, _build_tar_archive(files))


def _package_checks(settings: Settings) -> dict[str, object]:
    """Return the Dockerfile's variables with which the build stops if a package is missing."""
    version = settings.postgres_version
    own_sources = not (settings.base_image or settings.apt_source.strip())
    if settings.pgdg:
        advice = "check POSTGRES_VERSION, EXTENSIONS and EXTRA_PACKAGES"
    else:
        advice = f"set PGDG=on{' and remove BASE_IMAGE' if settings.base_image else ''}"
    return {
        "advice": f"{advice} in the env file, then inv build",
        "advisories": hashlib.sha256(repr(ADVISORIES).encode()).hexdigest()[:8],
        "openssh": fixed_version("OpenSSH"),
        "pgbackrest": _PGBACKREST_FOR_19 if version >= 19 else "",
        "own_sources": own_sources,
        "for_server": sorted(extensions.packages(settings.extensions, version)),
        # Debian testing drops the extensions of a major version one by one.
        "needs_pgvector": "vector" in settings.extensions
        or (own_sources and _is_based_on_testing(settings)),
    }


def _launcher_script(path: str, module: str) -> File:
    text = f"{_LAUNCHER}from pgha.{module} import main\nsys.exit(main())\n"
    return File(f"rootfs/usr/{path}", text.encode(), 0o755)


def node_files() -> dict[str, bytes]:
    """Return pgha's files that run in a container, including the monitor's `status` rules."""
    package = Path(__file__).parents[1]
    parts = ("node", "protocol", "commands", "messages")
    folders = (path for part in parts for path in (package / part).rglob("*.py"))
    rules = (p for p in package.glob("status/*.py") if p.stem not in _NOT_ON_NODES)
    names = ("__init__", "contents", "inspection", "ports", "requirements")
    splitter = ("load/__init__", "load/job", "load/splitter")
    programs = (f"programs/{name}" for name in (*names, *splitter))
    shared = ("time_scale", *programs)
    others = ("node/undo/undo.sql", "programs/versions.sh")
    below = (package / name for name in (*(f"{name}.py" for name in shared), *others))
    found = {p.relative_to(package).as_posix(): p.read_bytes() for p in (*folders, *rules, *below)}
    return dict(sorted({**found, "status/__init__.py": b""}.items()))


def _source_files(folder: str, names: tuple[str, ...]) -> tuple[File, ...]:
    return tuple(
        File(f"build/{folder}/{n}", read_template(f"{folder}/{n}").encode()) for n in names
    )


def _pgvector(settings: Settings) -> tuple[str, tuple[File, ...]]:
    """Return pgvector's package, and the files that compile a newer version if that is needed.

    Both are empty if EXTRA_PACKAGES names a version, to which apt would refuse to downgrade.
    """
    package = f"postgresql-{settings.postgres_version}-pgvector"
    if any(each.startswith(f"{package}=") for each in settings.extra_packages):
        return "", ()
    fixed = File("build/pgvector/fixed-version", fixed_version("pgvector").encode())
    return package, (*_source_files("pgvector", ("build.sh",)), fixed)


def _pgpool_stage(settings: Settings) -> tuple[str, tuple[File, ...]]:
    """Return the Dockerfile stage that provides Pgpool-II, and the files that it needs.

    Both are empty if the image uses the base image's package.
    """
    suite = settings.pgpool_suite
    if suite == AUTO:
        return "compiled", _source_files("pgpool", _PGPOOL_SOURCES)
    if not suite or (not settings.base_image and base_suite(settings) == suite):
        return "", ()
    script = render("pgpool_of_suite.sh.j2", suite=suite)
    return "pgpool", (File("pgpool_of_suite.sh", script.encode()),)


def _apt_files(settings: Settings) -> tuple[File, ...]:
    """Return the files for APT_SOURCE and its key, which is trusted only for that source.

    Raises Usage if the key is invalid.
    """
    if not (line := settings.apt_source.strip()):
        return ()
    keys = (_apt_key(settings.apt_source_key),) if settings.apt_source_key else ()
    for key in keys:
        parts = re.fullmatch(r"deb\s+(?:\[([^]]*)\])?\s*(.*)", line)
        assert parts is not None
        options = (each for each in (parts[1] or "").split() if not each.startswith("signed-by="))
        line = f"deb [{' '.join((*options, f'signed-by=/etc/apt/{key.path}'))}] {parts[2]}"
    # Only root may read the file, because a private source may contain a password.
    return File("apt/pgha.list", f"{line}\n".encode(), 0o600), *keys


def _apt_key(file: str) -> File:
    """Read the OpenPGP key file and name it by its format.

    Raises Usage.

    apt distinguishes binary from armored keys by the file extension.
    """
    try:
        key = expand_home(file).read_bytes()
    except OSError as error:
        raise Usage(f"APT_SOURCE_KEY={file} cannot be read: {error.strerror}.") from None
    # RFC 9580, "Packet Headers": the first byte of a public key packet.
    if key[:1] in (b"\x98", b"\x99", b"\x9a", b"\xc6"):
        return File("keyrings/pgha.gpg", key)
    with contextlib.suppress(InvalidText):
        if "-----BEGIN PGP PUBLIC KEY BLOCK-----" in (text := decode_text(key)):
            lines = text.removeprefix("\ufeff").splitlines()
            return File("keyrings/pgha.asc", "".join(f"{x.strip()}\n" for x in lines).encode())
    raise Usage(f"APT_SOURCE_KEY={file} is not an OpenPGP public key.")


def _build_tar_archive(files: tuple[File, ...]) -> bytes:
    """Return a reproducible tar archive of the files, without owners or timestamps."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for file in files:
            entry = tarfile.TarInfo(file.path)
            entry.size, entry.mode = len(file.content), file.mode
            archive.addfile(entry, io.BytesIO(file.content))
    return buffer.getvalue()
