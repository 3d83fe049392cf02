# Builds Pgpool-II into /pgpool from Debian 13's newest source, security updates included, with
# pgha's patches (docs/reference/images.md). Tests set SANITIZE to compiler flags.
set -eu

# The fourth number of the version. It rises with each change of the patches or the C files.
revision=3
ours=$(dirname "$0")
. "$ours/../compile/shared.sh"
mkdir -p /pgpool/bin /tmp/pgpool/lists/partial
cd /tmp/pgpool

fail() {
    echo "Cannot build Pgpool-II: $1." >&2
    echo "$2" >&2
    exit 1
}

sources() {
    private_apt -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- "$@"
}

# The base may be another release than Debian 13. Its own mirrors come first.
add_suite() {
    for mirror in $(apt-get indextargets --format '$(REPO_URI)' "Label: $2" | uniq) "$3"; do
        echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" \
            >> sources.list
        sources update --error-on=any && return
        sed -i '$d' sources.list
    done
    fail "no mirror has the source index of $1" "Check that this host can reach $3."
}
add_suite trixie Debian http://deb.debian.org/debian
add_suite trixie-security Debian-Security http://security.debian.org/debian-security
sources source --download-only pgpool2 ||
    fail "its newest source could not be downloaded" "Check the mirror, and build again."
# Where doctor looks for a newer version. A mirror's URL may contain a password.
(umask 077 && sed 's/^deb-src/deb/' sources.list > /pgpool/sources.list)

version=$(sed -n '/^Version: /{s///p;q}' pgpool2_*.dsc)
if is_reusable /previous/pgpool bin/pgpool "$version"; then
    echo "pgha: Reuse the compiled Pgpool-II $version"
    cd /previous/pgpool
    cp -r bin COPYING warnings source-version cache-key /pgpool/
    exit 0
fi
install_compiler

dpkg-source --extract pgpool2_*.dsc source
cd source
cat "$ours"/*.patch | patch --silent --force -p1 --fuzz=0 ||
    fail "pgha's patches conflict with Debian's source $version" \
        "Upgrade pgha, and build again. Running nodes are unchanged."
mkdir src/include/pgha
cp "$ours"/*.c src/include/pgha/

# Debian patches configure.ac. gnu17: GCC 15 would read it as C23.
autoreconf --force --install --warnings=none
flags="-O1 -Wall -Wextra -std=gnu17 -fno-strict-aliasing -fwrapv -fstack-protector-strong"
./configure --quiet --with-openssl --disable-shared --disable-rpath --disable-dependency-tracking \
    --sysconfdir=/etc/pgpool2 CFLAGS="$flags ${SANITIZE:--D_FORTIFY_SOURCE=2 -s}" \
    LDFLAGS=-Wl,-z,relro,-z,now
sed -i -E "s/^(#define (PACKAGE_)?VERSION \"[0-9.]+)\"/\1.$revision\"/" src/include/config.h
# The pcp_* programs are one program that acts on its name. Only this one is linked with all files.
pcp=pcp_health_check_stats
pcp_names=$(sed -n 's/^\(pcp_[a-z_]*\)_SOURCES.*/\1/p' src/tools/pcp/Makefile.am)
sed -i "s/^PROGRAMS = .*/PROGRAMS = $pcp/" src/tools/pcp/Makefile
sed -i 's/^SUBDIRS = .*/SUBDIRS = pcp pgmd5 pgenc/' src/tools/Makefile
if ! make -s -j "$jobs" -C src LIBTOOLFLAGS=--silent 2> compiler.log; then
    grep -iE 'error|undefined' compiler.log | tail -n 8 >&2
    fail "Debian's source $version did not compile with pgha's patches" \
        "Check disk space and memory; otherwise upgrade pgha, and build again."
fi
# A test wants this file empty. -Werror would let a newer compiler block a security update.
sed -n '/pgha\/.*warning:/p' compiler.log > /pgpool/warnings

cp src/pgpool src/tools/pgenc/pg_enc src/tools/pgmd5/pg_md5 /pgpool/bin/
for name in $pcp_names; do
    cp "src/tools/pcp/$pcp" "/pgpool/bin/$name"
done
cp COPYING /pgpool/
echo "$version" > /pgpool/source-version
cache_key /pgpool/bin/pgpool "$version" > /pgpool/cache-key
