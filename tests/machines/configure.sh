# Turns the new Debian in $1 into a rented server's image, and fills the apt repository in $2.
# disks.py runs it as a hook of mmdebstrap.
set -eu
root=$1
packages=$2

# What `setup` may install, with the dependencies that the system lacks.
rm -f "$root"/var/cache/apt/archives/*.deb
APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get install --yes --download-only --no-install-recommends \
    docker.io docker-cli docker-compose ca-certificates nftables
mkdir "$packages"
mv "$root"/var/cache/apt/archives/*.deb "$packages"
(cd "$packages" && dpkg-scanpackages . > Packages)
echo 'deb [trusted=yes] file:/srv/packages ./' > "$root/etc/apt/sources.list"

mkdir -p "$root/srv/packages" "$root/srv/registry"
cat > "$root/etc/fstab" << 'END'
LABEL=root / ext4 defaults 0 1
LABEL=packages /srv/packages ext4 ro,nofail,x-systemd.device-timeout=600 0 0
LABEL=registry /srv/registry ext4 ro,nofail,x-systemd.device-timeout=600 0 0
END
cat > "$root/etc/docker/registry/config.yml" << 'END'
version: 0.1
http: {addr: "127.0.0.1:5000"}
storage:
  filesystem: {rootdirectory: /srv/registry}
  maintenance: {uploadpurging: {enabled: false}, readonly: {enabled: true}}
END

# guest.py passes the rest as systemd's credentials: the addresses, the keys and the host's name.
chroot "$root" useradd --create-home --shell /bin/bash --password '*' ops
echo 'ops ALL=(ALL) NOPASSWD: ALL' > "$root/etc/sudoers.d/ops"
chmod 440 "$root/etc/sudoers.d/ops"
rm "$root"/etc/ssh/ssh_host_*
echo 'HostKey /etc/ssh/ssh_host_ed25519_key' > "$root/etc/ssh/sshd_config.d/guest.conf"
chroot "$root" systemctl enable systemd-networkd.service systemd-network-generator.service
# An emulated CPU has no time for housekeeping.
chroot "$root" systemctl mask apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer \
    dpkg-db-backup.timer fstrim.timer sshd-keygen.service
