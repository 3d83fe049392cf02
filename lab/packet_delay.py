"""Builds the commands that start, stop and inspect a packet delay between lab hosts.

Pure. A firewall rule on each host passes packets from the lab's network to a process on this
machine, `lab/holder.py`. Without that process, the rule lets everything pass. The kernel's own
mechanism, netem, is missing in some kernels.
"""

from __future__ import annotations

import re
import sys
from dataclasses import dataclass
from ipaddress import IPv4Network
from pathlib import Path

from pgha.commands.base import Command
from pgha.messages.errors import Usage

MAX_DELAY_MS = 10_000
_HOLDER = Path(__file__).with_name("holder.py")
# Each line describes a queue: its number, its owner, and seven more numbers. The file may not exist
# if there has been no queue since the boot.
_LIST = "/proc/net/netfilter/nfnetlink_queue"
_QUEUE = re.compile(r"^ *(\d+) +(\d+)(?: +\d+){7}$", re.MULTILINE)
# Runs in the background, so that the caller can exit.
_BEGIN = 'setsid -f nsenter -t "$1" -n "$2" -I "$3" "$1" "$4" < /dev/null > "$5" 2>&1'


@dataclass(frozen=True)
class Delay:
    """An active packet delay on a host.

    round_trip_ms: the round-trip time to another host that has the same delay.
    holder: the ID of the process that holds the packets.
    """

    round_trip_ms: int
    holder: int


def validate_delay(round_trip_ms: int) -> int:
    """Return the delay if it is within the allowed range.

    Raises Usage otherwise.
    """
    if not 1 <= round_trip_ms <= MAX_DELAY_MS:
        raise Usage(f"A delay is 1 to {MAX_DELAY_MS} ms, not {round_trip_ms}.")
    return round_trip_ms


def list_queues() -> Command:
    """Return the command that prints a host's packet queues, for `parse_delay`."""
    return Command(("sh", "-c", f"[ ! -e {_LIST} ] || cat {_LIST}"))


def parse_delay(text: str) -> Delay | None:
    """Parse a host's list of packet queues into its delay; None if it has no delay."""
    found = _QUEUE.search(text)
    return Delay(int(found[1]), int(found[2])) if found else None


def add_queue_rule(lab: IPv4Network, round_trip_ms: int) -> Command:
    """Return the host command that queues packets from the lab's network for the holder process."""
    # Queue before connection tracking, because a new connection's second packet may arrive while
    # the first is held.
    return Command(("iptables", "-t", "raw", "-A", *_queue_rule(lab, round_trip_ms)))


def remove_queue_rule(lab: IPv4Network, round_trip_ms: int) -> Command:
    """Return the host command that removes the queueing rule."""
    return Command(("iptables", "-t", "raw", "-D", *_queue_rule(lab, round_trip_ms)))


def _queue_rule(lab: IPv4Network, round_trip_ms: int) -> tuple[str, ...]:
    queue = ("-j", "NFQUEUE", "--queue-num", str(round_trip_ms), "--queue-bypass")
    return ("PREROUTING", "-s", str(lab), *queue)


def start_holder(first_process: int, round_trip_ms: int, log: Path) -> Command:
    """Return the local command that starts the holder for the host with this first process."""
    words = (str(first_process), sys.executable, str(_HOLDER), str(round_trip_ms), str(log))
    return Command(("sh", "-c", _BEGIN, "sh", *words))


def stop_holder(delay: Delay) -> Command:
    """Return the local command that stops the holder.

    Packets that it is holding are lost.
    """
    return Command(("kill", str(delay.holder)))


def describe_delay(delay: Delay | None) -> str:
    """Describe a delay for the lab's status; "" if there is none."""
    return f"{delay.round_trip_ms} ms away" if delay else ""
