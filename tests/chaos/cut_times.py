"""Chooses the moment of a power cut from a seed."""

from __future__ import annotations

import os
import random

SEED = int(os.environ.get("PGHA_SEED", "1"))
START_S, INIT_S = 0.5, 8.0


def random_cut_delay(name, took_s):
    """Pick a random delay for the power cut within a command's run time, plus Python's startup."""
    after_s = START_S + random.Random(f"{SEED} {name}").uniform(0, took_s)
    print(f"seed {SEED}: the power fails {after_s:.1f} s after the start of {name}")
    return after_s
