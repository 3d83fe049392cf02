# Prints what a container gets from this engine, or Docker's error.
# $1: an image. $2: a label. Without an image, the host's own shell runs in an empty one.
image=$1 label=$2 empty='' container=''
trap '{ docker rm -f $container; [ -z "$empty" ] || docker image rm "$empty"; } 2> /dev/null' EXIT
exec 3>&1 > /dev/null < /dev/null
set --
if [ -z "$image" ]; then
    empty=$(head -c 1024 /dev/zero | docker import -) || exit 0
    image=$empty
    for each in /bin /lib /lib64 /usr; do
        [ ! -e $each ] || set -- "$@" --mount "type=bind,source=$each,target=$each,readonly"
    done
fi
container=$(docker run --detach --rm --pull never --network none --label "$label" "$@" \
    --entrypoint /bin/sh "$image" -c 'sleep 60 & kill -CONT $! || : > /denied; : > /done; wait') ||
    exit 0
docker exec "$container" /bin/sh -c '
    until [ -e /done ]; do sleep 0.05; done
    sed -n "s/^Max \(open files\|processes\)  *[0-9a-z]*  *\([0-9a-z]*\).*/\1=\2/p" /proc/1/limits
    for each in /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max; do
        [ ! -r $each ] || echo "processes=$(cat $each)"
    done
    sleep 1 > /dev/null &
    if [ ! -e /denied ] && kill $! && kill -CONT 1; then echo signals=1; else echo signals=0; fi
' >&3
exit 0
