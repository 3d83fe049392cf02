"""The recorded seconds of each test file, which give a run its order and its expected time."""

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping
from pathlib import Path
from statistics import mean

FILE = Path(__file__).with_name("durations.json")
# By folder of tests/, in the order in which they run.
PARTS = {
    "unit": "simulation",
    "integration": "integration",
    "chaos": "faults",
    "applications": "applications",
    "stories": "stories",
    "lab": "hosts",
}


def part_of(test: str) -> str:
    return PARTS[test.split("/")[1]]


def recorded() -> dict[str, float]:
    return json.loads(FILE.read_text())


def record(seconds: Mapping[str, float]) -> None:
    """Add these files' durations to the record, and drop the files that are gone."""
    root = FILE.parents[2]
    kept = {f: round(s, 1) for f, s in (recorded() | seconds).items() if (root / f).exists()}
    FILE.write_text(json.dumps(kept, indent=0, sort_keys=True) + "\n")


def expected_s(file: str, known: Mapping[str, float]) -> float:
    """Return a file's recorded seconds, or else the mean of its part, or of all container tests."""
    if file in known:
        return known[file]
    similar = [s for other, s in known.items() if part_of(other) == part_of(file)]
    return mean(similar or [s for f, s in known.items() if "/unit/" not in f] or [0.0])


def estimate(files: Iterable[str], workers: int, known: Mapping[str, float]) -> str:
    """Describe how long these files take. A file runs on one worker, and so does the whole lab."""
    parts = defaultdict[str, list[str]](list)
    for file in files:
        parts[part_of(file)].append(file)
    lines, seconds = [], {}
    for part in (each for each in PARTS.values() if each in parts):
        seconds[part] = [expected_s(file, known) for file in parts[part]]
        guessed = sum(file not in known for file in parts[part])
        note = f" ({guessed} without a record)" * bool(guessed)
        count, took = len(parts[part]), in_minutes(sum(seconds[part]))
        lines.append(f"  {part}: {count} file{'s' * (count > 1)}{note}, {took} on one worker")
    unit_s = sum(seconds.pop("simulation", ())) / workers
    each_s = [file_s for part in seconds.values() for file_s in part]
    total_s = unit_s + max(sum(each_s) / workers, sum(seconds.get("hosts", ())), *each_s)
    return "\n".join((f"Their tests take about {in_minutes(total_s)}.", *lines))


def in_minutes(seconds: float) -> str:
    return f"{seconds / 60:.0f} min" if seconds >= 90 else f"{seconds:.0f} s"
