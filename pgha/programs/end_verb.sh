# Kills the process that holds a node's lock, unless another verb has taken the lock meanwhile.
# Arguments: the lock's file, and the description of its holder.
set -eu

[ "$(cat "$1")" = "$2" ] || exit 0
# proc(5): the fifth field is the PID in this container, and the sixth ends with the inode.
awk -v inode="$(stat -c %i "$1")" \
    '$2 == "FLOCK" && $4 == "WRITE" && $5 > 0 && $6 ~ ":" inode "$" { print $5 }' /proc/locks |
    xargs -r kill -KILL
