"""Provides a source of pgvector with the fixed version number, whatever the mirror serves."""

import os
from contextlib import contextmanager

from tests.client.engine import docker
from tests.integration.image import IMAGE, PREFIX

FIXED = "0.8.7"
# Exits with 0 if the source that the image's build has looked for can be downloaded.
MIRROR_HAS_IT = f"""
cd /tmp; set -- -o Dir::Etc::SourceList=/usr/lib/pgvector/sources.list -o Dir::Etc::SourceParts=-
apt-get "$@" update --error-on=any >&2
apt-get "$@" source --download-only pgvector >&2 || {{ echo no; exit; }}
dpkg --compare-versions "$(sed -n 's/^Version: //p' *.dsc | head -n 1)" ge {FIXED} && echo yes
"""
# Signs and serves Debian 13's source under the fixed number. It has none of the fixes.
STAND_IN = f"""
set -eu; cd /tmp
sed -n 's/^deb /deb-src /p' /etc/apt/sources.list > /etc/apt/sources.list.d/src.list
apt-get update; apt-get install -y --no-install-recommends gpg gpg-agent apt-utils dpkg-dev
apt-get source pgvector; mv pgvector-0.8.0 source; cd source; rm -r .pc debian/patches
sed -i 's/0\\.8\\.0/{FIXED}/' Makefile vector.control
sed -i '1s/(.*)/({FIXED}+test)/' debian/changelog
echo '3.0 (native)' > debian/source/format
touch sql/vector--0.8.0--{FIXED}.sql
mkdir -p /srv/dists/test/main/source /srv/dists/test/main/binary-all; cd /srv
dpkg-source --build /tmp/source
apt-ftparchive sources . > dists/test/main/source/Sources
cd dists/test; touch main/binary-all/Packages
gpg --batch --passphrase '' --quick-generate-key test ed25519
apt-ftparchive -o APT::FTPArchive::Release::Suite=test \\
    -o APT::FTPArchive::Release::Architectures=all release . > /tmp/Release
gpg --clearsign < /tmp/Release > InRelease
gpg --export > /srv/key.gpg
"""


def mirror_has_fixed_source():
    run = ("run", "--rm", "--entrypoint=sh", IMAGE, "-euc", MIRROR_HAS_IT)
    return docker(*run, timeout_s=600).strip() == "yes"


@contextmanager
def fixed_source(directory):
    """Yield the variables with which a build finds the source; none if the mirror has it."""
    if mirror_has_fixed_source():
        yield {}
        return
    name = f"{PREFIX}-pgvector-source-{os.getpid()}"
    try:
        serve = ("-m", "http.server", "-d", "/srv", "80")
        docker("run", "-d", "--name", name, "--entrypoint=python3", IMAGE, *serve)
        docker("exec", name, "sh", "-c", STAND_IN, timeout_s=600)
        docker("cp", f"{name}:/srv/key.gpg", str(directory))
        address = docker("exec", name, "hostname", "-i").strip()
        yield {
            "APT_SOURCE": f"deb [arch=all] http://{address} test main",
            "APT_SOURCE_KEY": str(directory / "key.gpg"),
        }
    finally:
        docker("rm", "-f", name)
