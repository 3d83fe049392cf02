# Builds a package of pgvector into /pgvector, if the installed one is older than ./fixed-version.
# The source is the newest signed one of the image's repositories and Debian testing. If there is
# none, the image keeps its package (docs/reference/images.md).
set -eu

ours=$(dirname "$0")
. "$ours/../compile/shared.sh"
fixed=$(cat "$ours/fixed-version")
package=postgresql-$major-pgvector
mkdir -p /pgvector /tmp/pgvector/lists/partial
cd /tmp/pgvector

is_fixed() { dpkg --compare-versions "$1" ge "$fixed~"; }

reuse() {
    echo "pgha: Reuse the compiled pgvector $(cat /previous/pgvector/source-version)"
    cd /previous/pgvector
    cp pgvector.deb vector.so source-version cache-key /pgvector/
    exit 0
}

give_up() {
    echo "pgha: Cannot compile pgvector $fixed or later: $1."
    # PostgreSQL's minor releases are binary compatible, and a mirror's outage must not undo a fix.
    ! is_fixed "$(cat /previous/pgvector/source-version 2> /dev/null)" || reuse
    exit 0
}

! is_fixed "$(dpkg-query -W -f '${source:Version}' "$package" 2> /dev/null)" || exit 0

# A mirror's Release file of testing may have expired. A stale index may name an old version, or one
# whose files are gone. The image then keeps the vulnerable package, and `build` warns of that.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
options="signed-by=/usr/share/keyrings/debian-archive-keyring.gpg check-valid-until=no"
# `doctor` looks there for a newer version. A mirror's URL may contain a password.
(umask 077 && echo "deb-src [$options] ${mirror:-http://deb.debian.org/debian} forky main" \
    > /pgvector/sources.list)
list_image_sources
# apt refuses a repository that is listed twice with different options.
apt-get indextargets --format '$(CODENAME)' | grep -qx forky || cp /pgvector/sources.list parts/pgvector.list
image_sources update || echo "Some repositories have no source index; trying the others."
image_sources source --download-only --only-source pgvector || give_up "its source is unavailable"
version=$(sed -n '/^Version: /{s///p;q}' pgvector_*.dsc)
is_fixed "$version" || give_up "the newest source is $version"

! is_reusable /previous/pgvector vector.so "$version for $server_version" || reuse
install_compiler
install_server_headers || give_up "postgresql-server-dev-$major $server_version is unavailable"
dpkg-source --extract pgvector_*.dsc source
# OPTFLAGS would select the build host's CPU, which the other hosts may not have.
make -s -j "$jobs" -C source install DESTDIR="$PWD/root" OPTFLAGS= with_llvm=no CC=gcc \
    PG_CONFIG="/usr/lib/postgresql/$major/bin/pg_config" ||
    give_up "the source $version does not compile"
library=root/usr/lib/postgresql/$major/lib/vector.so
strip --strip-unneeded "$library"

# As a package, it replaces all files of the old version, and scanners see the right version.
install -D -m 644 source/debian/copyright "root/usr/share/doc/$package/copyright"
mkdir root/DEBIAN
cat > root/DEBIAN/control << END
Package: $package
Source: pgvector ($version)
Version: $version~pgha
Architecture: $(dpkg --print-architecture)
Depends: postgresql-$major
Maintainer: pgha
Description: pgvector, compiled from Debian's source
END
dpkg-deb --build root /pgvector/pgvector.deb
cp "$library" /pgvector/
echo "$version" > /pgvector/source-version
cache_key /pgvector/vector.so "$version for $server_version" > /pgvector/cache-key
