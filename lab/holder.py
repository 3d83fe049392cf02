"""Delays the packets that arrive at a lab host: `python holder.py PID MS`, on this machine.

Each packet is delayed by half of MS, so MS is the round-trip time between two hosts that both have
this delay. PID is the host's first process: this script runs in its network namespace, and exits
with it. The host's firewall passes the packets to the netfilter queue numbered MS.

The script is not a process of the host, so it keeps running while the host is paused. The host's
kernel then still responds, with the delay.
"""

from __future__ import annotations

import ctypes
import errno
import os
import select
import socket
import struct
import sys
import time
from collections import deque

# linux/netfilter/nfnetlink.h, linux/netfilter/nfnetlink_queue.h
_NETFILTER, _REQUEST, _ERROR = 12, 1, 2
_PACKET, _CONFIGURE, _DECIDE_UP_TO = 0x300, 0x302, 0x303
_COMMAND, _COPY, _LENGTH, _MASK, _FLAGS = 1, 2, 3, 4, 5
_BIND, _NO_CONTENT, _WHOLE = 1, 1, 4
_VERDICT, _ACCEPT = 2, 1
# Options that Python's socket module does not define: socket(7), netlink(7).
_ANY_BUFFER, _NETLINK, _NO_ENOBUFS = 33, 270, 5
_SYS_PIDFD_OPEN = 434
# The queue's limits: more than arrives in a second. Any excess is dropped, as on a saturated link.
_PACKETS, _BYTES = 100_000, 64 * 1024**2


def delay_packets(first_process: int, round_trip_ms: int) -> None:
    """Delay each queued packet by half the round trip, until the host's first process exits."""
    # Otherwise, on a busy machine, packets would also wait for this process to be scheduled.
    os.nice(-20)
    end = _pidfd_open(first_process)
    queue = _open_queue(round_trip_ms)
    held: deque[tuple[float, int]] = deque()
    while True:
        wait_s = max(0.0, held[0][0] - time.monotonic()) if held else None
        ready, _, _ = select.select((queue.fileno(), end), (), (), wait_s)
        if end in ready:
            return
        now = time.monotonic()
        if queue.fileno() in ready and (packet := _packet_id(queue.recv(4096))) is not None:
            held.append((now + round_trip_ms / 2000, packet))
        due = None
        while held and held[0][0] <= now:
            _, due = held.popleft()
        if due is not None:
            verdict = struct.pack("!II", _ACCEPT, due)
            queue.send(_message(_DECIDE_UP_TO, round_trip_ms, (_VERDICT, verdict)))


def _pidfd_open(pid: int) -> int:
    """Call pidfd_open(2), which `os` lacks in portable builds of Python, such as conda's."""
    handle: int = ctypes.CDLL(None, use_errno=True).syscall(_SYS_PIDFD_OPEN, pid, 0)
    if handle < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return handle


def _open_queue(number: int) -> socket.socket:
    """Bind to a netfilter queue, so that the kernel sends each packet's ID but not its content."""
    queue = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETFILTER)
    # The kernel lists the queue with this PID, which is how the lab finds the process again.
    queue.bind((os.getpid(), 0))
    queue.setsockopt(socket.SOL_SOCKET, _ANY_BUFFER, _BYTES)
    queue.setsockopt(_NETLINK, _NO_ENOBUFS, 1)
    queue.send(_message(_CONFIGURE, number, (_COMMAND, struct.pack("!BxH", _BIND, 0))))
    settings = (
        (_COPY, struct.pack("!IB", 0, _NO_CONTENT)),
        (_LENGTH, struct.pack("!I", _PACKETS)),
        # Keep a large packet whole if its sender left the segmentation to the device (GSO).
        (_MASK, struct.pack("!I", _WHOLE)),
        (_FLAGS, struct.pack("!I", _WHOLE)),
    )
    queue.send(_message(_CONFIGURE, number, *settings))
    return queue


def _message(kind: int, queue: int, *attributes: tuple[int, bytes]) -> bytes:
    body = struct.pack("!BBH", socket.AF_UNSPEC, 0, queue)
    for number, value in attributes:
        body += struct.pack("=HH", 4 + len(value), number) + value + bytes(-len(value) % 4)
    return struct.pack("=IHHII", 16 + len(body), kind, _REQUEST, 0, 0) + body


def _packet_id(message: bytes) -> int | None:
    """Return the packet ID in a netlink message, after its header and its first attribute's.

    Return None if it says that a verdict found no packet. The kernel drops queued packets when a
    firewall hook or an interface is removed.
    """
    kind, error = struct.unpack_from("=4xH10xi", message)
    if (kind, error) == (_ERROR, -errno.ENOENT):
        return None
    if kind != _PACKET:
        raise OSError(f"netfilter answers {message.hex(' ')}")
    number: int = struct.unpack_from("!I", message, 24)[0]
    return number


if __name__ == "__main__":
    delay_packets(int(sys.argv[1]), int(sys.argv[2]))
