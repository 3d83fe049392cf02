# Proves on a scratch server that the commit module keeps a cancelled commit waiting and invisible,
# and lets it succeed once the quorum is met. Arguments: the major version, and the module.
set -eu

PATH=/usr/lib/postgresql/$1/bin:$PATH
PGHOST=$(mktemp -d)
export PGHOST PGDATA="$PGHOST/data" PGDATABASE=postgres
cd "$PGHOST"
trap 'pg_ctl stop --silent --mode immediate; rm -rf "$PGHOST"' EXIT

ask() { psql --no-psqlrc --quiet --no-align --tuples-only --command "$1"; }

give_up() {
    # A failed build shows the lines that look like a compiler's errors.
    echo "prove.sh: error: $1"
    tail -n 5 server.log
    exit 1
}

await() {
    for _ in $(seq 1200); do
        [ "$(ask "$1")" != t ] || return 0
        sleep 0.05
    done
    give_up "Timed out waiting for: $1"
}

require_standbys() {
    ask "ALTER SYSTEM SET synchronous_standby_names = '$1'"
    pg_ctl reload --silent
}

initdb --no-sync --no-locale --auth trust > /dev/null
cat >> "$PGDATA/postgresql.conf" << END
shared_preload_libraries = '$2'
listen_addresses = ''
unix_socket_directories = '$PGHOST'
fsync = off
END
pg_ctl start --silent --log server.log || give_up "PostgreSQL does not start with the module."
ask "CREATE TABLE written (n int)"
require_standbys absent
pg_ctl restart --silent --log server.log

waiting="FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
ask "INSERT INTO written VALUES (1)" > client.log 2>&1 &
await "SELECT count(*) = 1 $waiting"
# Without the module, the cancel ends the wait within a few milliseconds.
ask "SELECT pg_cancel_backend(pid), pg_sleep(0.5) $waiting" > /dev/null
[ "$(ask "SELECT count(*) FROM written")" = 0 ] || give_up "A cancelled commit became visible."
await "SELECT count(*) = 1 $waiting"

require_standbys ''
await "SELECT count(*) = 1 FROM written"
wait $! && [ ! -s client.log ] || give_up "The commit did not succeed: $(cat client.log)"
