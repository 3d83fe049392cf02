"""Records what each release writes into node.json, fingerprint included, by running its code.

After a release, add it to `RELEASES` and run `python -m tests.unit.pinned.releases`.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.integration.compatibility.releases import check_out
from tests.unit.pinned.outputs import FOLDER, OPEN, REPO, TWO, env_file

RELEASES = (
    "721147317fbf",
    "d96b176f1f16",
    "6c21e23b49cc",
    "6a4403becb51",
    "25e1cd2087b7",
    "1931ff4513e5",
    "b1b3b1cb90e4",
)
RECORD = FOLDER / "releases.jsonl"
ENV_FILES = (
    env_file(),
    env_file("MODE=ha WITNESS_NODE= ELECTION_TIMEOUT=4 AUTO_FAILOVER=off READ_BALANCE=on"),
    env_file(OPEN, REPO, "TLS=required POOLER_PORT=6432 BACKUP_SCHEDULE=02:30 BACKUP_REHEARSE=7"),
    env_file(OPEN, "ALLOW=10.1.0.0/16 MONITOR_PORT=9187 STANDBY_2_NODE=n3 PREFER=n3,node-1"),
    env_file(TWO, "BACKUP_KEEP_YEARLY=2 TEMP_FILE_LIMIT_PERCENT=20 SYNCHRONOUS_SUBSCRIPTIONS=off"),
    env_file("LOCAL_PROXY=on COMMIT_MODULE=off NEVER_PRIMARY=node-1 STANDBY_2_NODE=n3 TLS=off"),
)


def written_by(commit):
    with tempfile.TemporaryDirectory() as place:
        done = subprocess.run(
            (sys.executable, "-W", "ignore", "-c", (FOLDER / "node_json.py").read_text()),
            cwd=check_out(commit, Path(place)),
            input=json.dumps(ENV_FILES),
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        )
    for text, files in zip(ENV_FILES, json.loads(done.stdout), strict=True):
        if files:
            yield {"release": commit, "env": text, "nodes": list(map(json.loads, files))}


if __name__ == "__main__":
    RECORD.write_text("".join(f"{json.dumps(row)}\n" for c in RELEASES for row in written_by(c)))
