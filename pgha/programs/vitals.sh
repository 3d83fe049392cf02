# Prints the host's clock, memory and disk space in one round trip. `date` comes first, so that the
# time that the rest takes does not count as clock skew. For a directory that does not exist yet,
# the file system of its nearest existing parent is reported.
echo "now $(date +%s.%N)"
echo "user $(id -un)"
echo "synchronised $(timedatectl show --property=NTPSynchronized --value 2>/dev/null)"
echo "systemd $(test -d /run/systemd/system && echo yes)"
echo "overcommit $(cat /proc/sys/vm/overcommit_memory)"
echo "swappiness $(cat /proc/sys/vm/swappiness)"
sed -n 's/^\(MemTotal\|MemAvailable\|SwapTotal\): *\([0-9]*\) kB$/\1 \2/p' /proc/meminfo
for path do
    above=$path
    while [ ! -e "$above" ]; do above=$(dirname "$above"); done
    kind=$(stat -f -c %T "$above")
    # ext2, ext3 and ext4 share a magic number, so only the table of mounts tells them apart.
    case $kind in ext*) kind=$(df -PT "$above" | sed -n '2s/^[^ ]* *\(ext[234]\) .*/\1/p') ;; esac
    echo "disk $(stat -f -c '%S|%a|%b|%c|%d' "$above")|${kind:-ext2/ext3/ext4}|$path"
done
