"""Counts the wake-ups, the CPU time and the new processes of containers, from the host."""

import contextlib
import re
import subprocess
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from tests.client.engine import docker


@dataclass(frozen=True)
class Usage:
    """A sample of some containers.

    wakeups, cpu_s: by PID and program. The CPU time includes that of finished children.
    last_pids: the sum of the containers' latest PIDs, which threads count towards too.
    """

    at: float
    wakeups: dict[tuple[int, str], int]
    cpu_s: dict[tuple[int, str], float]
    last_pids: int

    def per_second(self, earlier, name="wakeups"):
        """Return each program's rate since an earlier sample, for the processes in both."""
        rates, now, before = Counter(), getattr(self, name), getattr(earlier, name)
        for each in now.keys() & before.keys():
            rates[each[1]] += (now[each] - before[each]) / (self.at - earlier.at)
        return rates


def sample(containers):
    """Take a sample. That uses one PID in each container."""
    wakeups, cpu_s, last_pids = {}, {}, 0
    for name in containers:
        pids = docker("top", name, "-o", "pid").split()[1:]
        # After PIDs have wrapped around, the lowest may belong to a process that is about to exit.
        main = docker("inspect", "--format={{.State.Pid}}", name).strip()
        inside = ("nsenter", "-t", main, "-p", "sh", "-c", "echo $$")
        last_pids += int(subprocess.run(inside, capture_output=True, check=True).stdout)
        for pid in pids:
            with contextlib.suppress(OSError):  # It has exited, and its parent has its CPU time.
                stat = Path(f"/proc/{pid}/stat").read_text()
                key = int(pid), stat.partition("(")[2].rpartition(")")[0]
                threads = "".join(f.read_text() for f in Path(f"/proc/{pid}/task").glob("*/status"))
                counts = re.findall(r"^voluntary_ctxt_switches:\s+(\d+)", threads, re.MULTILINE)
                wakeups[key] = sum(map(int, counts))
                cpu_s[key] = sum(map(int, stat.rpartition(")")[2].split()[11:15])) / 100
    return Usage(time.monotonic(), wakeups, cpu_s, last_pids)
