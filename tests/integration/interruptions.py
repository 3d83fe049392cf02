"""Runs `grow` again and again, and presses Ctrl-C one stage later each time."""

import itertools
import re
from contextlib import suppress

from pgha import Cluster, Listener


class Interrupter(Listener):
    """It interrupts once after each step whose title matches."""

    def __init__(self, pattern):
        self.pattern, self.begun, self.passed = pattern, set(), set()

    def started(self, step):
        self.begun.add(step.title)

    def finished(self, done):
        if done.step.title not in self.passed and re.search(self.pattern, done.step.title):
            print("interrupted after:", done.step.title, flush=True)
            self.passed |= self.begun
            raise KeyboardInterrupt


def grow_with_interruptions(env, environ, hosts=(), pattern=""):
    """Return how often it was interrupted before the cluster was healthy."""
    listener = Interrupter(pattern)
    for count in itertools.count():
        loaded = Cluster.load(str(env), environ=environ, cwd=env.parent, listener=listener)
        with suppress(KeyboardInterrupt), loaded as cluster:
            cluster.grow(hosts, confirm=lambda _: True)
            return count
    return None
