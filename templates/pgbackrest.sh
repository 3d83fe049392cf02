#!/bin/sh
# pgBackRest. With an SFTP repository, it runs behind pgha/node/backup/sftp_relay.py.
for word; do
    case $word in --config=*) config=${word#--config=} ;; esac
done
grep -qsx repo1-type=sftp "${config:-/dev/null}" || exec /usr/bin/pgbackrest "$@"
exec python3 -IS -c '
import sys
sys.path.append("/usr/lib/pgha")
from pgha.node.backup.sftp_relay import main
main(sys.argv[1:])' "$@"
