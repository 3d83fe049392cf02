# Prints facts about the host, one per line. apt and dpkg lock with fcntl(2), so /proc/locks shows
# which process holds their lock files.
PATH="$PATH:/usr/sbin:/sbin"
[ ! -r /etc/os-release ] || . /etc/os-release
echo "id $ID"; echo "version $VERSION_ID"; echo "title ${PRETTY_NAME:-$(uname -s)}"
echo "user $(id -un)"; echo "groups $(id -Gn)"
for each; do ! command -v "$each" > /dev/null || echo "program $each"; done
[ ! -d /run/systemd/system ] || echo "booted yes"
! docker compose version > /dev/null 2>&1 || echo "compose yes"
[ "$(dpkg-query -W -f '${db:Status-Status}' docker-ce-cli)" != installed ] || echo "docker-ce yes"
echo "machine $(uname -m)"
for at in /var/lib/docker /var/lib; do df -Pk $at && break; done |
    awk 'NR == 2 { print "free", $4 }'
stat -f -c 'inodes %c %d' /var/lib/docker /var/lib | head -n 1
echo "apparmor $(cat /sys/module/apparmor/parameters/enabled)"
dpkg-query -W -f '${db:Status-Status} ${Package}\n' |
    sed -n 's/^\(unpacked\|half-[a-z]*\|triggers-[a-z]*\) /unfinished /p'
dpkg-query -W -f '${db:Status-Eflag} ${binary:Package}\n' | sed -n 's/^reinstreq /damaged /p'
for inode in $(stat -c %i /var/lib/dpkg/lock-frontend /var/lib/dpkg/lock /var/lib/apt/lists/lock)
do
    while read -r _ kind _ _ pid file _; do
        [ "$kind ${file##*:}" != "POSIX $inode" ] || echo "apt $(cat /proc/$pid/comm) ($pid)"
    done < /proc/locks
done
exit 0
