"""New images for `update`: a sound one, and ones that fail in different ways."""

import subprocess
import uuid

from tests.integration.image import VERSION

_HOME = f"/usr/lib/postgresql/{VERSION}"
# A test restore runs in a container without a node's data.
_ON_A_NODE = '[ -e /var/lib/pgha/volume/pgdata ] && case "$*" in *-D*|"") true ;; *) false ;; esac'
_STARTUP_PROCESS = "$(grep -la 'startup recovering' /proc/[0-9]*/cmdline | cut -d/ -f3)"


def _before_postgres(script):
    """Return a Dockerfile line that makes `postgres` run a shell script first."""
    lines = ("#!/bin/sh", script, f'exec {_HOME}/real/postgres "$@"')
    text = "\n".join(lines).encode().hex()
    write = f"python3 -c \"print(bytes.fromhex('{text}').decode())\" > {_HOME}/bin/postgres"
    return f"RUN mkdir {_HOME}/real && cp {_HOME}/bin/postgres {_HOME}/real/ && {write}"


def _once_it_streams(fault, before="true"):
    wait = "until grep -qsa 'walreceiver stream[i]ng' /proc/[0-9]*/cmdline; do sleep 0.05; done"
    later = f"({wait}; {fault}) > /dev/null 2>&1 &"
    return _before_postgres(f"if {_ON_A_NODE}; then {before}; {later} fi")


SOUND = "RUN sed -i '/^Package: socat$/,/^$/s/^Version: .*/&+1/' /var/lib/dpkg/status"
OTHER_PROXY = "RUN echo other > /etc/pgha-proxy-version"
CANNOT_START = "RUN rm /usr/lib/*/libxml2.so.*"
CANNOT_RESTORE = _before_postgres(
    "if [ -e /etc/pgpool2/pgha/node.json ] && [ ! -e /var/lib/pgha/volume/pgdata ]; then "
    'case "$*" in *-D*) echo "FATAL:  could not read block 0" >&2; exit 1 ;; esac; fi'
)
CANNOT_READ_DATA = _before_postgres(
    f'if {_ON_A_NODE}; then set -- "$@" -c shared_preload_libraries=missing; fi'
)
CRASHES_IN_REPLAY = _once_it_streams(f"kill -SEGV {_STARTUP_PROCESS}")
# SIGSTOP would not last, because the node resumes a stopped process.
HANGS_IN_REPLAY = _once_it_streams(
    """echo "recovery_min_apply_delay = '1d'" >> /tmp/$$.conf; kill -HUP $$""",
    before=(
        """echo "include '/etc/pgpool2/pgha/postgresql.conf'" > /tmp/$$.conf; """
        'set -- "$@" -c config_file=/tmp/$$.conf'
    ),
)
# PostgreSQL works, but no statement that uses English text search does.
BREAKS_SEARCH = f"RUN rm /usr/share/postgresql/{VERSION}/tsearch_data/english.stop"
SEARCH = "SELECT to_tsvector('english', 'the shop')"


def offer(engine, name, *lines, base=None):
    """Give an image's name to a new image that is derived from it, as a build would."""
    text = "\n".join((f"FROM {base or name}", *lines, f"RUN echo {uuid.uuid4()} > /etc/candidate"))
    words = engine.words("build", "--quiet", "--tag", name, "-")
    done = subprocess.run(words, input=text, text=True, capture_output=True, timeout=600)
    assert done.returncode == 0, done.stderr
    return image_id(engine, name)


def image_id(engine, name):
    return engine("image", "inspect", "--format={{.Id}}", name).strip()


def running_images(cluster):
    """Return the image of each of the cluster's containers, by its name without the cluster's."""
    found = {}
    for engine in cluster.engines():
        names = engine("ps", "-aq", "--filter", f"label=io.pgha.cluster={cluster.name}").split()
        listed = engine("inspect", "--format={{.Name}} {{.Image}}", *names) if names else ""
        for name, image in map(str.split, listed.splitlines()):
            found[name.removeprefix(f"/{cluster.name}-")] = image
    return found
