# Starts each program of an image that has no cluster yet. The argument is PostgreSQL's version.
# Prints the program that fails, and its last lines. An older image lacks some of the programs.
bin=/usr/lib/postgresql/$1/bin
data=$(mktemp -d)

try() {
    name=$1
    shift
    "$@" > "$data.out" 2>&1 && return
    echo "$name"
    tail -q -n 3 "$data.out" "$data.log" 2> /dev/null
    exit 1
}

if_present() {
    [ -z "$(PATH=$PATH:/usr/sbin command -v "$2")" ] || PATH=$PATH:/usr/sbin try "$@"
}

try PostgreSQL "$bin/postgres" --version
try PostgreSQL "$bin/initdb" --no-sync --auth=trust "$data"
try PostgreSQL "$bin/pg_ctl" start -s -D "$data" -l "$data.log" -o "-F -h '' -k $data"
try PostgreSQL "$bin/psql" -X -h "$data" -c 'CREATE TABLE t AS SELECT 1' postgres
try PostgreSQL "$bin/pg_ctl" stop -s -D "$data" -m immediate
rm "$data.log"
for each in pg_receivewal pg_rewind pg_basebackup pg_waldump; do
    try "$each" "$bin/$each" --version
done
try Pgpool-II pgpool --version
if_present PgBouncer pgbouncer --version
if_present PgBouncer /usr/lib/pgbouncer/pgbouncer --version
if_present HAProxy haproxy -v
if_present pgBackRest pgbackrest version
try Python python3 -I -c 'import hashlib, json, ssl'
