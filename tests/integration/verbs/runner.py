"""Runs verbs and programs inside a node's container, for one JSON request per line.

Each request gets a forked process. That costs a fraction of a `docker exec` and a start of Python.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import traceback


def run_program(words, stdin):
    # Use files, since a process in the background would keep a pipe open.
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        code = subprocess.run(words, input=stdin.encode(), stdout=out, stderr=err).returncode
        out.seek(0)
        err.seek(0)
        return code, out.read().decode(), err.read().decode()


def run_verb(name, values, report):
    os.umask(0o077)
    return *verbs.run(name, values, report=report), ""


def answer(timeout_s, kind, *arguments):
    signal.alarm(timeout_s)
    try:
        return {"program": run_program, "verb": run_verb}[kind](*arguments)
    except Exception:
        return None, "", traceback.format_exc()


if __name__ == "__main__":
    sys.path.append("/usr/lib/pgha")
    from pgha.node.verbs import verbs

    for line in sys.stdin:
        if os.fork() == 0:
            print(json.dumps(answer(*json.loads(line))), end="", flush=True)
            os._exit(0)
        os.wait()
        print(flush=True)
