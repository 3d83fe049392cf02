# Print the note if the lock is held. This shares the lock for a moment; lock.sh waits that out.
[ -f "$1" ] && [ ! -L "$1" ] && exec 9< "$1" || exit 0
flock -sn 9; [ $? != 1 ] || head -c 2000 <&9
