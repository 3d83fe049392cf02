# Installs a host's pending updates. Run it as root, with the seconds to wait for apt's lock.
# apt runs in a session of its own, so that a lost SSH connection does not interrupt dpkg.
log=/var/log/pgha-update.log
export DEBIAN_FRONTEND=noninteractive
setsid --wait flock /run/pgha-update.lock sh -c '
    apt="apt-get -q -y -o DPkg::Lock::Timeout=$0"
    keep="-o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold"
    dpkg --configure --pending --force-confdef --force-confold
    $apt update --error-on=any && $apt $keep --no-remove --fix-broken --with-new-pkgs upgrade
' "$1" >> "$log" 2>&1 < /dev/null && exit
tail -n 15 "$log" >&2
exit 1
