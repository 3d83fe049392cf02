# Interrupts the program of a `docker exec` that has NAME=VALUE, the argument, in its environment.
# Its process group gets SIGINT, as from a terminal, and SIGKILL three seconds later.
# Such a program has no parent in the container. It may not have started yet.
pid=
for _ in $(seq 20); do
    for process in /proc/[0-9]*; do
        if grep -qsx 'PPid:.0' "$process/status" && grep -qzxs "$1" "$process/environ"; then
            pid=${process#/proc/}
        fi
    done
    [ -z "$pid" ] || break
    sleep 0.1
done
[ -n "$pid" ] && kill -INT "-$pid" || exit 0
for _ in $(seq 30); do kill -0 "$pid" 2> /dev/null || exit 0; sleep 0.1; done
kill -KILL "-$pid" || true
