# Builds the commit module into /pgha_commit, with the headers of the installed PostgreSQL.
# The Dockerfile sets COMMIT_MODULE, and PGHA_SERVER_HEADERS=expected if pgha has chosen the
# repositories. Every script sees them, and make would take a variable such as HEADERS for its own.
set -eu

# The release that last fixed the module, for pgha/status/advisories.py.
version=0.7.0
ours=$(dirname "$0")
. "$ours/../compile/shared.sh"
mkdir -p /pgha_commit

# `status` reports commits-unprotected for an image without the module.
omit() {
    echo "pgha: The image will have no commit module: $1."
    rm -f /pgha_commit/*
    exit 0
}

fail() {
    [ "${COMMIT_MODULE:-on}" = on ] || omit "$1"
    echo "pgha-error: Cannot build the commit module: $1. -> $2"
    exit 1
}

if is_reusable /previous/pgha_commit pgha_commit.so "$server_version"; then
    echo "pgha: Reuse the compiled commit module for PostgreSQL $server_version"
    cd /previous/pgha_commit
    cp pgha_commit.so warnings source-version cache-key /pgha_commit/
    exit 0
fi
install_compiler

if ! install_server_headers; then
    why="postgresql-server-dev-$major $server_version is unavailable"
    [ "${PGHA_SERVER_HEADERS:-}" = expected ] || omit "$why"
    # The repository has moved on since Docker cached the packages.
    fail "$why" "inv build --fresh"
fi

# A test wants the warnings empty. A hook cannot choose its parameters.
if ! gcc -shared -fPIC -O2 -s -Wall -Wextra -Wno-unused-parameter -std=gnu17 -fwrapv \
    -fno-strict-aliasing -fstack-protector-strong -D_FORTIFY_SOURCE=2 -D_GNU_SOURCE \
    -Wl,-z,relro,-z,now -isystem "/usr/include/postgresql/$major/server" \
    -isystem /usr/include/mit-krb5 -o /pgha_commit/pgha_commit.so "$ours/pgha_commit.c" \
    2> /pgha_commit/warnings; then
    cat /pgha_commit/warnings >&2
    fail "it does not compile with PostgreSQL $server_version" \
        "upgrade pgha, or set COMMIT_MODULE=off (docs/reference/guarantees.md); then inv build"
fi
# The module relies on PostgreSQL's internals, and would still compile if they changed.
if ! runuser -u postgres -- sh -s "$major" /pgha_commit/pgha_commit.so < "$ours/prove.sh" >&2; then
    fail "it does not protect a cancelled commit in PostgreSQL $server_version" \
        "upgrade pgha, or set COMMIT_MODULE=off (docs/reference/guarantees.md); then inv build"
fi
echo "$version" > /pgha_commit/source-version
cache_key /pgha_commit/pgha_commit.so "$server_version" > /pgha_commit/cache-key
