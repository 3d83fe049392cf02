"""A signed apt repository in the lab's shared directory, served by one of its hosts."""

import contextlib
import shutil

from lab.layout import SHARED
from tests.client.engine import docker
from tests.integration.image import IMAGE
from tests.lab.cluster import CLIENTS_HOST, engine_of

PORT, HOST_PACKAGE = 8089, "pgha-test-host"
# The suite has Debian's pgBackRest under a higher version. The hosts' package restarts Docker, and
# on one of them asks for a reboot.
_CREATE = f"""
set -eu; cd /tmp
apt-get -qq update; apt-get -qq install -y --no-install-recommends gpg gpg-agent apt-utils
apt-get -qq download pgbackrest; dpkg-deb -R pgbackrest_*.deb new
sed -i '/^Source: /d; s/^Version: .*/&+test1/' new/DEBIAN/control
architecture=$(dpkg --print-architecture); index=dists/test-security/main/binary-$architecture
mkdir -p /srv/pool "/srv/$index" host/DEBIAN; dpkg-deb -Zgzip -b new /srv/pool
for version in 1 2; do
    printf '%s\\n' "Package: {HOST_PACKAGE}" "Version: $version" "Architecture: all" \\
        "Maintainer: nobody" "Description: a test" > host/DEBIAN/control
    [ $version = 1 ] && dpkg-deb -b host /srv/installed.deb && continue
    printf '%s\\n' '#!/bin/sh' 'systemctl restart docker' \\
        '[ "$(hostname)" != node-2 ] || touch /run/reboot-required' > host/DEBIAN/postinst
    chmod 755 host/DEBIAN/postinst; dpkg-deb -b host /srv/pool
done
cd /srv; apt-ftparchive packages pool > "$index/Packages"; cd dists/test-security
gpg --batch --passphrase '' --quick-generate-key test ed25519
apt-ftparchive -o APT::FTPArchive::Release::Suite=test-security \\
    -o APT::FTPArchive::Release::Components=main \\
    -o APT::FTPArchive::Release::Architectures="$architecture" release . > /tmp/Release
gpg --clearsign < /tmp/Release > InRelease; gpg --export > /srv/key.gpg; chmod -R a+rX /srv
"""


class Repository:
    """key, on_hosts: the key's file on this machine, and the directory on the lab's hosts."""

    def __init__(self, cluster):
        self._engine = engine_of(cluster.lab, CLIENTS_HOST)
        self._directory, self.on_hosts = cluster.lab.files.shared / "apt", f"{SHARED}/apt"
        self.key = self._directory / "key.gpg"
        self._place = f"http://{cluster.addresses[CLIENTS_HOST]}:{PORT} test-security main"

    def line(self, key=""):
        return f"deb {f'[signed-by={key}] ' * bool(key)}{self._place}"

    @contextlib.contextmanager
    def served(self):
        self._directory.mkdir()
        try:
            create = ("run", "--rm", f"--volume={self._directory}:/srv", "--entrypoint=sh", IMAGE)
            docker(*create, "-c", _CREATE, timeout_s=600)
            options = ("--name=apt", f"--publish={PORT}:80", f"--volume={self.on_hosts}:/srv")
            serve = ("--entrypoint=python3", IMAGE, "-m", "http.server", "-d", "/srv", "80")
            self._engine("run", "-d", *options, *serve)
            yield self
        finally:
            self._engine("rm", "-f", "apt", check=False)
            shutil.rmtree(self._directory)
