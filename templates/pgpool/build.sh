# Builds Pgpool-II from Debian 13's source with pgha's patches, into /pgpool.
# docs/reference/images.md says why. The checksum fixes the source, whichever place gives it.
set -eu

version=4.6.1
sha256=0f8805d93bc40002c8019dc40ae03a71a3d144bd39f3dffe6fa01f7fc19bb8e8
# The fourth number of the version. It rises with each change of these files.
revision=1
ours=$(dirname "$0")

export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get install -y --no-install-recommends \
    ca-certificates gcc make patch bison flex libc6-dev libcrypt-dev libpq-dev libssl-dev

file=pool/main/p/pgpool2/pgpool2_$version.orig.tar.gz
mirrors=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' | uniq)
for place in $(printf "%s$file " $mirrors http://deb.debian.org/debian/) \
    "https://www.pgpool.net/source/pgpool-II-$version.tar.gz" ""; do
    if [ -z "$place" ]; then
        echo "No mirror of the base has $file." >&2
        echo "PGPOOL_SUITE=forky takes Debian testing's Pgpool-II instead; docs/reference/images.md." >&2
        exit 1
    fi
    /usr/lib/apt/apt-helper download-file "$place" /tmp/source.tar.gz "SHA256:$sha256" && break
done

mkdir -p /tmp/source /pgpool/bin
cd /tmp/source
tar -xf /tmp/source.tar.gz --strip-components=1
cat "$ours"/*.patch | patch -p1 --fuzz=0
mkdir src/include/pgha
cp "$ours"/*.c src/include/pgha/

# gnu17: GCC 15 would read it as C23. Its configure does not ask for the order of bytes.
flags="-w -std=gnu17 -fno-strict-aliasing -fwrapv -fstack-protector-strong"
! gcc -dM -E - < /dev/null | grep -q '__BYTE_ORDER__ __ORDER_BIG' || flags="$flags -DWORDS_BIGENDIAN"
./configure --quiet --with-openssl --disable-shared --disable-rpath --disable-dependency-tracking \
    --sysconfdir=/etc/pgpool2 CFLAGS="-O1 $flags" CPPFLAGS=-D_FORTIFY_SOURCE=2 \
    LDFLAGS='-s -Wl,-z,relro,-z,now'
sed -i "s/VERSION \"$version\"/VERSION \"$version.$revision\"/" src/include/config.h
sed -i 's/^SUBDIRS = .*/SUBDIRS = pcp pgmd5 pgenc/' src/tools/Makefile
make -s -j "$(nproc)" -C src LIBTOOLFLAGS=--silent
cp src/pgpool src/tools/pgenc/pg_enc src/tools/pgmd5/pg_md5 /pgpool/bin/
for name in $(find src/tools/pcp -maxdepth 1 -name 'pcp_*' -type f -executable); do
    cp "$name" /pgpool/bin/
done
cp COPYING /pgpool/
