# Describes a host's pending updates, and changes nothing. With the argument `download`, it fetches
# the package lists into a temporary directory first. Prints:
#   apt                       the host has apt
#   downloaded                the lists are current
#   Inst …                    apt's own line for each package to install
#   reboot REASON
#   automatic docker|reboot   what unattended-upgrades may do
export LC_ALL=C
command -v apt-get > /dev/null || exit 0
echo apt

download=$1
set --
if [ -n "$download" ]; then
    own=$(mktemp -d)
    trap 'rm -rf "$own"' EXIT
    chmod 755 "$own"
    mkdir -p "$own/lists/partial"
    # With the host's lists as a start, apt downloads only what has changed.
    cp -p /var/lib/apt/lists/*_* "$own/lists" 2> /dev/null
    # Without the configuration's hooks, which would record a refresh that the host has not had.
    apt-config dump | grep -v '^APT::Update::' > "$own/apt.conf"
    echo 'Dir::Etc::Parts "/dev/null"; Dir::Etc::Main "/dev/null";' >> "$own/apt.conf"
    set -- -o "Dir::State::Lists=$own/lists" -o "Dir::Cache=$own"
    if APT_CONFIG=$own/apt.conf timeout 60 apt-get -qq "$@" -o Acquire::Languages=none \
        -o Acquire::Retries=0 -o Acquire::http::Timeout=10 update --error-on=any > /dev/null 2>&1
    then
        echo downloaded
    else
        set --
    fi
fi
apt-get "$@" --simulate --with-new-pkgs upgrade 2> /dev/null | grep '^Inst '
# An interrupted run of dpkg leaves packages that apt does not list.
dpkg-query -W -f '${db:Status-Status} ${Package}\n' |
    sed -En 's/^(half-[a-z]+|unpacked) (.*)/Inst \2 (? unfinished)/p'

running=$(uname -r)
newest=$(ls /boot/vmlinuz-* 2> /dev/null | sed 's/.*vmlinuz-//' | grep -e "-${running##*-}$" |
    sort -V | tail -n 1)
# A host whose provider supplies the kernel does not boot from /boot.
[ -e "/boot/vmlinuz-$running" ] || newest=
if [ -e /run/reboot-required ]; then
    echo "reboot its packages ask for one"
elif [ -n "$newest" ] && [ "$newest" != "$running" ]; then
    echo "reboot the kernel $newest is installed, but $running is running"
else
    # Debian's packages restart neither Docker nor the users of a library. Only root can see that.
    for pid in 1 $(pidof dockerd containerd); do
        if grep -Eqs ' /(usr|lib|bin|sbin)/.* \(deleted\)$' "/proc/$pid/maps"; then
            echo "reboot $(cat "/proc/$pid/comm") runs with files that have been replaced"
        fi
    done
fi

setting() {
    apt-config dump --no-empty --format '%v%n' "$1"
}
if PATH=$PATH:/usr/bin command -v unattended-upgrade > /dev/null &&
    setting APT::Periodic::Unattended-Upgrade | grep -qvx 0; then
    setting Unattended-Upgrade::Automatic-Reboot | grep -Eiqx 'true|1|yes|on' &&
        echo "automatic reboot"
    origins=$(setting Unattended-Upgrade::Origins-Pattern; setting Unattended-Upgrade::Allowed-Origins)
    packages="docker.io containerd"
    # By default, only the distribution's own packages are upgraded.
    echo "$origins" | grep -Eiq 'docker|\*' && packages="$packages docker-ce containerd.io"
    for package in $packages; do
        dpkg-query -W -f '${db:Status-Abbrev}' "$package" 2> /dev/null | grep -q '^ii' || continue
        setting Unattended-Upgrade::Package-Blacklist | sed 's/^/^/' |
            { ! grep -Eqf - /dev/fd/3; } 3<< END && echo "automatic docker"
$package
END
    done
fi
exit 0
