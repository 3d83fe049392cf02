# Sends a signal ($1) to every process with a name ($2). The image has no pkill.
for process in /proc/[0-9]*; do
    if [ "$(cat "$process/comm" 2> /dev/null)" = "$2" ]; then
        kill "-$1" "${process#/proc/}" 2> /dev/null || [ ! -d "$process" ] || exit
    fi
done
