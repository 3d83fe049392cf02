# Usage: serve.sh ADDRESS PORT
set -eu
ssh-keygen -q -t ed25519 -N '' -f /root/host_key
# pgBackRest's SFTP client prefers an ECDSA host key. sshd closes idle sessions, as hosted storage
# does.
ssh-keygen -q -t ecdsa -N '' -f /root/ecdsa_key
exec /usr/sbin/sshd -D -e -p "$2" -h /root/host_key -o "ListenAddress $1" -o "Subsystem sftp internal-sftp" \
    -h /root/ecdsa_key -o "ChannelTimeout session=6s" \
    -o "AuthorizedKeysFile /home/store/authorized_keys" -o "StrictModes no" -o "UsePAM no" -o "PidFile none"
