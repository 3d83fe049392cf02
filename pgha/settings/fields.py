"""Helpers that declare env file variables as fields of `Settings`."""

from __future__ import annotations

from dataclasses import Field, dataclass, field
from enum import Enum, auto
from ipaddress import IPv4Address
from typing import cast

from pgha.protocol.releases import FIRST, Release
from pgha.settings import kinds
from pgha.settings.consequences import CONTENTS_STAY_BEHIND, Cost, Tradeoff
from pgha.settings.destination import MAYBE_DESTINATION, Destination
from pgha.settings.kinds import Kind

# The numbers of the additional standbys, whose variables begin with `STANDBY_2_` and so on.
EXTRA_STANDBYS = (2, 3, 4, 5)
# The contents of each of a node's directories.
_CONTENTS = {
    "etc/pgpool2": "Pgpool-II and node configuration",
    "etc/ssh": "SSH host keys",
    "root/ssh": "the container's /root/.ssh",
    "postgresql/ssh": "the SSH keys used between nodes",
    "postgresql/archive": "archived WAL (CLUSTER_ARCHIVE)",
    "postgresql/data": "PostgreSQL's data",
}


class Counted(Enum):
    """When a variable is part of the fingerprint, by which `status` detects unapplied changes.

    IF_SET: unless it has its default. This keeps the fingerprint of every existing cluster.
    ALWAYS: also with its default, because a release has counted it so. No new variable may.
    NEVER: it does not affect the nodes' files, or another command than `apply` also applies it.
    """

    IF_SET = auto()
    ALWAYS = auto()
    NEVER = auto()


class Written(Enum):
    """When a variable's value is written to node.json.

    IF_SET: unless it has its default. This keeps the file of every existing cluster.
    ALWAYS: also with its default, because a release has written it so.
    DERIVED: the key's value also depends on other things, so `provision/files.py` computes it.
    """

    IF_SET = auto()
    ALWAYS = auto()
    DERIVED = auto()


@dataclass(frozen=True)
class NodeKey:
    """A variable's key in node.json, which is also a field of `pgha.node.state.Node`.

    name: the key.
    cost: what a change of its value costs; None if only `init` can set it. With STOP, all nodes
        must agree on it at all times. With a lower cost, the agent restarts to read it.
    written: when the file has the key.
    absent: for a DERIVED key, the value that its absence stands for.
    label: what `apply` calls a change of the key, if not by the variable's name.
    """

    name: str
    cost: Cost | None = Cost.RELOAD
    written: Written = Written.IF_SET
    absent: object = None
    label: str = ""


def variable[T](
    kind: Kind[T],
    default: str,
    text: str,
    *,
    opens: str = "",
    masked: bool = False,
    local: bool = False,
    counted: Counted = Counted.IF_SET,
    needs: str = "",
    key: NodeKey | None = None,
    tradeoff: Tradeoff | None = None,
    since: Release = FIRST,
) -> T:
    """Declare a variable as a field of `Settings`.

    default: the default as written in an env file; `${VOLUME_ROOT}` is expanded.
    text: the explanation for env/*.env and the manual; "" if the previous variable's explanation
        covers this one too.
    opens: the title of the group of variables that starts with this one.
    masked: hide the value in all output, even though it is not a password and may be kept in git.
    local: it describes the operator's machine, and may differ among colleagues. The nodes never
        store it, so that an env file which is rebuilt from a host gets no command from there.
    counted: when it is part of the fingerprint. A password or a local variable never is.
    needs: the variable without which this one has no effect.
    key: its key in node.json, and the cost of changing that. For a variable that reaches the nodes
        otherwise, `apply` derives the cost from the files and the container options that change.
    tradeoff: what a change gives up.
    since: the first release whose image honours a value other than the default.
    """
    about = {
        "kind": kind,
        "default": default,
        "text": text,
        "opens": opens,
        "masked": masked or kind.hidden,
        "local": local,
        "counted": Counted.NEVER if local else counted,
        "needs": needs,
        "key": key,
        "tradeoff": tradeoff,
        "since": since,
    }
    return cast(T, field(repr=not masked, metadata=about))


def of_second_repository[T](first: T, counted: Counted = Counted.IF_SET) -> T:
    """Declare the BACKUP_2_ variable that corresponds to `first`, a field that `variable` made."""
    about = cast("Field[T]", first).metadata
    return variable(
        cast("Kind[T]", about["kind"]),
        about["default"],
        "",
        counted=counted,
        needs="BACKUP_2_REPO",
        tradeoff=about["tradeoff"],
        since=about["since"],
    )


def _directory(node: str, path: str, text: str) -> str:
    default = f"${{VOLUME_ROOT}}/{node}/{path}"
    return variable(
        kinds.HOST_DIRECTORY, default, text, counted=Counted.ALWAYS, tradeoff=CONTENTS_STAY_BEHIND
    )


def volume(node: str, path: str, contents: str = "") -> str:
    """Declare a variable for a host directory that is mounted into a node's container."""
    prefix = node.upper().replace("-", "_")
    text = f"{prefix}_NODE's host directory for {contents or _CONTENTS[path]}."
    return _directory(node, path, text)


def ssh(text: str) -> Destination:
    """Declare a variable for the SSH destination of a node's host."""
    return variable(MAYBE_DESTINATION, "", text, counted=Counted.NEVER)


# --- standbys beyond the first -------------------------------------------------------------------


def extra_standby_node(text: str = "", *, opens: str = "") -> str:
    """Declare STANDBY_n_NODE for an additional standby."""
    text = text or "Another standby; see STANDBY_2_NODE."
    return variable(kinds.MAYBE_HOST_NAME, "", text, opens=opens, counted=Counted.ALWAYS)


def extra_standby_ip(number: int, text: str = "") -> IPv4Address:
    """Declare STANDBY_n_IP.

    The default addresses follow the default of WITNESS_IP.
    """
    return variable(kinds.ADDRESS, f"10.0.0.{12 + number}", text, counted=Counted.ALWAYS)


def extra_standby_volume(number: int, path: str) -> str:
    """Declare one of the STANDBY_n_VOLUME_… variables."""
    return _directory(f"standby-{number}", path, "")
