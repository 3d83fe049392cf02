# Prints pgBackRest's version and error if it cannot read a new cluster of PostgreSQL $1.
cd /tmp && "/usr/lib/postgresql/$1/bin/initdb" -D data --no-sync > /dev/null || exit
said=$(/usr/bin/pgbackrest --no-config --stanza=trial --pg1-path=/tmp/data --repo1-path=/tmp/repo \
    --lock-path=/tmp/lock --log-level-file=off --no-online stanza-create 2>&1) && exit
/usr/bin/pgbackrest version
echo "$said" | sed -n 's/.*ERROR: //p'
