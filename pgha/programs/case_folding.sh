# Lists the databases whose text search does not recognize non-ASCII letters.
# Each database is tested with a query, because the result also depends on PostgreSQL's version.
# PostgreSQL 18 folds their case, but still cannot tell them from punctuation.
ask() { PGDATABASE=$1 psql -XAtq -h /var/run/postgresql -p "$port" -U "$user" -c "$2" < /dev/null; }
port=$1 user=$2
ask template1 "SELECT datname FROM pg_database WHERE datallowconn AND datname <> 'template1'
    AND datctype IN ('C', 'POSIX') AND datlocprovider <> 'c'
    AND pg_encoding_to_char(encoding) = 'UTF8' ORDER BY oid LIMIT 20" |
    while IFS= read -r name; do
        ask "$name" "SELECT current_database()
            WHERE NOT to_tsvector('simple', '«Привет»') @@ to_tsquery('simple', 'привет')"
    done
