"""Pgpool-II's configuration values, command lines and password files.

Pure. docs/reference/pgpool.md explains the choices made here.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePath, PurePosixPath

from pgha.commands.base import Command, Secret
from pgha.commands.scram import prepare_password

CONFIG_DIR = PurePosixPath("/etc/pgpool2")
RUN_DIR = PurePosixPath("/var/run/postgresql")
CONFIG_FILE = CONFIG_DIR / "pgpool.conf"
# Includes CONFIG_FILE, and adds what is only right with this image's log forwarder.
IMAGE_CONFIG_FILE = PurePosixPath("/etc/pgha-pgpool.conf")
HBA_FILE = CONFIG_DIR / "pool_hba.conf"
PCP_FILE = CONFIG_DIR / "pcp.conf"
PASSWD_FILE = CONFIG_DIR / "pool_passwd"
KEY_FILE = CONFIG_DIR / "pgpoolkey"
PCPPASS_FILE = CONFIG_DIR / "pcppass"
PID_FILE = RUN_DIR / "pgpool.pid"
STATUS_FILE = RUN_DIR / "pgpool_status"

# The output of `pgpool --version`, saved when the image was built.
VERSION_FILE = PurePosixPath("/etc/pgpool-version")

PCP_PORT = 9898

# PostgreSQL 17, "Identifiers and Key Words": NAMEDATALEN - 1. Pgpool-II allows longer names.
MAX_USER_BYTES = 63
# Pgpool-II reads 128 characters of an entry: "AES" and the base64 of at most 80 bytes, of which
# AES-256-CBC's padding is at least one. Logins with 79 bytes work, with 80 they do not.
MAX_PASSWORD_BYTES = 79


@dataclass(frozen=True)
class PgpoolNode:
    """A data node as a backend in Pgpool-II's configuration.

    index: the N in backend_hostnameN, which is the same in every node's Pgpool-II.
    name: the node's name.
    address: an IP address, never a host name, which Pgpool-II would resolve for each connection.
    weight: the backend's share of balanced reads.
    """

    index: int
    name: str
    address: str
    weight: int = 1


@dataclass(frozen=True)
class PgpoolConfig:
    """The values that templates/pgpool.conf.j2 reads from `config`.

    nodes: the backends.
    port: the port that clients connect to.
    backend_port: PostgreSQL's port on every node.
    replication_user: the cluster's replication role.
    pcp_user: the user who may run PCP commands.
    num_init_children: how many clients Pgpool-II serves at a time.
    max_pool: how many backend connections each child process caches.
    read_balance: reads may go to standbys.
    pcp_port: the port for PCP commands.
    certificate: the file with this node's certificate and key; "" for no TLS to clients.
    authority: the file with the CA certificate for verifying backends; "" for no verification.
    hosts: the subnets whose clients may connect without TLS, unless `requires_tls` is set.
    requires_tls: every client on the network must use TLS.
    """

    nodes: tuple[PgpoolNode, ...]
    port: int
    backend_port: int
    replication_user: str
    pcp_user: str
    num_init_children: int
    max_pool: int = 1
    read_balance: bool = False
    pcp_port: int = PCP_PORT
    certificate: str = ""
    authority: str = ""
    hosts: tuple[str, ...] = ("all",)
    requires_tls: bool = False

    @property
    def host(self) -> str:
        """The record type for network connections in pool_hba.conf: `hostssl` or `host`."""
        return "hostssl" if self.requires_tls else "host"

    @property
    def run_dir(self) -> str:
        return str(RUN_DIR)

    @property
    def passwd_file(self) -> str:
        return str(PASSWD_FILE)


def start() -> Command:
    """Run Pgpool-II in the foreground, logging to stderr.

    It reads the initial state of its backends from the status file.
    """
    return Command(
        (
            *("pgpool", "-n", "-f", str(IMAGE_CONFIG_FILE), "-F", str(PCP_FILE)),
            *("-a", str(HBA_FILE), "-k", str(KEY_FILE)),
        ),
        user="postgres",
    )


def node_info(user: str, port: int = PCP_PORT) -> Command:
    """Print Pgpool-II's recorded state of all backends, without contacting any of them.

    `parse_node_info` parses the output.
    """
    return _pcp_command("pcp_node_info", user, port, "-a")


def attach_node(index: int, user: str, port: int = PCP_PORT) -> Command:
    """Attach a backend, so that new sessions use it.

    The command returns once the request is queued, not once it is done.
    """
    return _pcp_command("pcp_attach_node", user, port, "-n", str(index))


def detach_node(index: int, user: str, port: int = PCP_PORT) -> Command:
    """Detach a backend without waiting for its sessions.

    The command returns once the request is queued, not once it is done.
    """
    return _pcp_command("pcp_detach_node", user, port, "-n", str(index))


def encrypt_passwords(*passwords: Secret, key: PurePath = KEY_FILE) -> Command:
    """Encrypt passwords with pg_enc; `parse_encrypted` parses the output.

    pg_enc reads "name:password" lines from a file, here its standard input, because its prompt
    silently drops everything beyond 127 bytes. Clients and PostgreSQL apply SASLprep before they
    hash a password, but Pgpool-II 4.6 and 4.7 do not, so it is applied here.
    """
    lines = b"".join(b"x:" + prepare_password(password.reveal()) + b"\n" for password in passwords)
    return Command(
        ("pg_enc", "-k", str(key), "-i", "/dev/stdin"),
        stdin=Secret(lines.decode()),
        user="postgres",
    )


def _pcp_command(program: str, user: str, port: int, *arguments: str) -> Command:
    # -w never prompts. The password comes from the file that PCPPASSFILE names.
    return Command(
        (program, "-h", str(RUN_DIR), "-p", str(port), "-U", user, "-w", *arguments),
        user="postgres",
    )


def parse_node_info(output: str, names: Mapping[int, str]) -> tuple[Backend, ...]:
    """Parse the output of `pcp_node_info -a`.

    Raises ValueError for a malformed line. Each line has the address, port, status (1 or 2:
    attached; 3: detached), weight, status name, PostgreSQL's status, and role (Pgpool-II 4.6,
    "pcp_node_info").

    names: the node names, by backend index.
    """
    status = {"1": "up", "2": "up", "3": "down"}
    backends = []
    for index, line in enumerate(output.splitlines()):
        fields = line.split()
        if len(fields) < 8:
            raise ValueError(f"unexpected output from pcp_node_info: {line!r}")
        name = names.get(index, fields[0])
        backends.append(Backend(name, status.get(fields[2], "unused"), fields[6]))
    return tuple(backends)


def parse_version(output: str) -> str:
    """Return the version number in the output of `pgpool --version`, or an empty string.

    For example, "pgpool-II version 4.7.3 (tasukiboshi)" gives "4.7.3".
    """
    found = re.search(r" version ([0-9][0-9.]*)", output)
    return found[1] if found else ""


def is_pgha_build(version: str) -> bool:
    """Tell whether pgha built this Pgpool-II: "4.6.1.1" has a fourth number, "4.7.3" has none."""
    return version.count(".") == 3


def parse_encrypted(output: str, count: int) -> tuple[str, ...]:
    """Return the encrypted passwords ("AES" plus base64) in pg_enc's output, in order.

    Raises ValueError unless there are exactly `count`.
    """
    begin = "pool_passwd string: "
    lines = (line for line in output.splitlines() if line.startswith(f"{begin}AES"))
    found = tuple(line.removeprefix(begin) for line in lines)
    if len(found) != count:
        raise ValueError(f"pg_enc encrypted {len(found)} of {count} passwords")
    return found


def parse_config(text: str) -> dict[str, str]:
    """Parse a pgpool.conf that pgha rendered, with one `name = value` setting per line."""
    settings = {}
    for line in text.splitlines():
        name, found, value = line.partition("=")
        if found and not name.lstrip().startswith("#"):
            settings[name.strip()] = value.strip().strip("'")
    return settings


def backend_names(settings: Mapping[str, str]) -> dict[int, str]:
    """Return the node names by backend index, given the result of `parse_config`."""
    prefix = "backend_application_name"
    return {
        int(key.removeprefix(prefix)): value
        for key, value in settings.items()
        if key.startswith(prefix)
    }


def status_file(attached: int, count: int) -> str:
    """Return a pgpool_status file in which only one of `count` backends is attached.

    Pgpool-II reads that file when it starts.
    """
    return "".join("up\n" if index == attached else "down\n" for index in range(count))


def pcp_conf(user: str, password: Secret) -> Secret:
    """Return the content of pcp.conf, which lists the user who may run PCP commands.

    The file supports no better hash than MD5 (Pgpool-II manual, "pcp.conf").
    """
    digest = hashlib.md5(password.reveal().encode()).hexdigest()
    return Secret(f"{user}:{digest}\n")


def pcppass(user: str, password: Secret) -> Secret:
    """Return the content of the PCPPASSFILE, which has the format of libpq's .pgpass."""
    return Secret(f"*:*:{_escape_field(user)}:{_escape_field(password.reveal())}\n")


def passwd_line(name: str, entry: str) -> str:
    """Return a pool_passwd line for a role and its encrypted password."""
    return f"{_escape_field(name)}:{entry}\n"


def with_users(passwd: str, entries: Mapping[str, str]) -> str:
    """Return pool_passwd with the entries of these roles added or replaced."""
    new = {_escape_field(name): passwd_line(name, entry) for name, entry in entries.items()}
    lines = [new.pop(_role_name_in_line(line), line) for line in _split_lines(passwd)]
    return "".join((*lines, *new.values()))


def without_user(passwd: str, name: str) -> str:
    """Return pool_passwd without the entry of one role."""
    start = f"{_escape_field(name)}:"
    return "".join(line for line in _split_lines(passwd) if not line.startswith(start))


def passwd_users(passwd: str) -> tuple[str, ...]:
    """Return the names of the roles in pool_passwd."""
    return tuple(re.sub(r"\\(.)", r"\1", _role_name_in_line(line)) for line in _split_lines(passwd))


def _role_name_in_line(line: str) -> str:
    """Return the role name at the start of a pool_passwd line, still escaped."""
    match = re.match(r"(?:\\.|[^:\\])*", line)
    return match[0] if match else ""


def name_problem(name: str) -> str:
    """Return a message if Pgpool-II cannot use this role name, else ""."""
    size = len(name.encode())
    if not name or any(ord(letter) < 32 or ord(letter) == 127 for letter in name):
        return "The role name is empty or contains control characters."
    if size > MAX_USER_BYTES:
        return f"The role name is {size} bytes long; PostgreSQL allows at most {MAX_USER_BYTES}."
    return ""


def password_problem(password: Secret) -> str:
    """Return a message if a password would not work through Pgpool-II, else ""."""
    text = password.reveal()
    if not text or "\0" in text or "\n" in text or "\r" in text:
        return "A password must not be empty or contain line breaks or NUL bytes."
    size = len(prepare_password(text))
    if size > MAX_PASSWORD_BYTES:
        return f"The password is {size} bytes in UTF-8; Pgpool-II's limit is {MAX_PASSWORD_BYTES}."
    return ""


def _split_lines(text: str) -> list[str]:
    """Split a file at line feeds only, as Pgpool-II does; str.splitlines knows ten more breaks."""
    return [line + "\n" for line in text.split("\n") if line]


def _escape_field(text: str) -> str:
    """Escape the colons and backslashes in a field of pool_passwd or .pgpass."""
    return text.replace("\\", "\\\\").replace(":", "\\:")


@dataclass(frozen=True)
class Backend:
    """A backend as one Pgpool-II reports it.

    name: the node's name.
    status: `up`, `down` or `unused`.
    role: `primary` or `standby`.
    """

    name: str
    status: str
    role: str
