# Lists an image's Debian source packages, and Pgpool-II if it was compiled: NAME VERSION
set -eu
dpkg-query -W -f '${db:Status-Status} ${source:Package} ${source:Version}\n' |
    sed -n 's/^installed //p' | sort -u
[ ! -e /usr/lib/pgpool/source-version ] || echo "pgpool2 $(cat /usr/lib/pgpool/source-version)"
