"""An application that logs in for every row that it writes: `NAME`. Runs in a container.

Each login reads /deployed.json, which has the URL and the roots. On SIGTERM it prints the rows
that were acknowledged, the logins that failed, and the long pauses between two rows.
"""

import json
import signal
import sys
import time
from pathlib import Path

import psycopg

name, deployed, roots = sys.argv[1], Path("/deployed.json"), Path("/tmp/roots.crt")
found = {"rows": [], "failed_logins": [], "failed_writes": [], "pauses": []}
signals, number, last = [], 0, None
signal.signal(signal.SIGTERM, lambda *_: signals.append(True))
while not signals:
    number += 1
    time.sleep(0.05)
    settings = json.loads(deployed.read_text())
    roots.write_text(settings.pop("roots"))
    try:
        session = psycopg.connect(**settings, sslmode="verify-full", sslrootcert=str(roots))
    except psycopg.Error as error:
        found["failed_logins"].append(f"{time.strftime('%X')} {error}")
        continue
    try:
        with session:
            session.execute("INSERT INTO logins VALUES (%s, %s)", (name, number))
    except psycopg.Error as error:
        found["failed_writes"].append(f"{time.strftime('%X')} {error}")
        continue
    found["rows"].append(number)
    if last and (pause_s := time.monotonic() - last) > 0.5:
        found["pauses"].append(f"{time.strftime('%X')} {pause_s:.1f} s")
    last = time.monotonic()
print(json.dumps(found))
