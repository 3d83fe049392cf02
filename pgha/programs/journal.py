"""Appends an operator's event to a node's journal."""

import json
import sys
from datetime import UTC, datetime

path, by, event, text = sys.argv[1:]
now = datetime.now(UTC).isoformat(timespec="milliseconds")
with open(path, "a") as file:
    file.write(json.dumps({"at": now, "event": event, "by": by, "text": text}) + "\n")
