#!/usr/bin/env bash
# Makes the disk of an emulated board with Debian 12 as people have it: systemd, NetworkManager, Avahi, pure cgroup v2.
#
#   cross/system/root.sh DIRECTORY [PACKAGE…]     writes disk.img, vmlinuz and initrd.img
#
# The further packages' services are disabled until a scenario enables them. Needs root and mmdebstrap, on x86-64.
set -euo pipefail
directory=$1
shift
packages=(systemd-sysv udev dbus network-manager avahi-daemon nftables iproute2 curl linux-image-cloud-amd64 "$@")
stamp="${packages[*]} $(sha256sum < "$0")"
[ "$(cat "$directory/done" 2> /dev/null)" != "$stamp" ] || exit 0
rm -rf --one-file-system "$directory"
mkdir -p "$directory"
root=$directory/root

# Its mounts stay in a namespace. The initramfs is made once, at the end.
# shellcheck disable=SC2016 # mmdebstrap's shell expands them.
unshare --mount mmdebstrap --quiet --variant=apt --mode=root --include="${packages[*]}" \
  --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
  --setup-hook='mkdir -p "$1/etc/initramfs-tools/conf.d" "$1/etc/postgresql-common/createcluster.d"
    printf "MODULES=list\n" > "$1/etc/initramfs-tools/conf.d/small"
    echo "create_main_cluster = false" > "$1/etc/postgresql-common/createcluster.d/none.conf"' \
  --customize-hook='printf "virtio_pci\nvirtio_blk\next4\n" >> "$1/etc/initramfs-tools/modules"; chroot "$1" update-initramfs -u' \
  --customize-hook='[ ! -d "$1/usr/lib/postgresql" ] || chroot "$1" sh -ec "install -d -o postgres /srv/postgres
    setpriv --reuid postgres --regid postgres --clear-groups /usr/lib/postgresql/15/bin/initdb --no-sync --no-locale /srv/postgres" > /dev/null' \
  bookworm "$root"

for unit in docker.service docker.socket containerd.service firewalld.service postgresql.service apt-daily.timer apt-daily-upgrade.timer; do
  [ ! -e "$root/lib/systemd/system/$unit" ] || systemctl --quiet --root "$root" disable "$unit" 2> /dev/null
done
rm -f "$root"/etc/{hostname,resolv.conf} "$root/var/lib/dbus/machine-id"
: > "$root/etc/machine-id"
echo '127.0.0.1 localhost' > "$root/etc/hosts"
echo '/dev/vda / ext4 defaults 0 1' > "$root/etc/fstab"

# The tests' way in needs no network: each line on a serial port is a command in base64.
cat > "$root/usr/local/sbin/control" <<'SCRIPT'
#!/bin/sh
until [ -e /dev/virtio-ports/control ]; do sleep 3; done
exec 3<> /dev/virtio-ports/control
while read -r number command <&3; do
  echo "$command" | base64 -d > /run/command
  bash -e /run/command < /dev/null > /run/output 2>&1 3>&-
  echo "$number $? $(base64 -w 0 /run/output)" >&3
done
SCRIPT
chmod 755 "$root/usr/local/sbin/control"
cat > "$root/etc/systemd/system/control.service" <<'UNIT'
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/usr/local/sbin/control
Restart=always
[Install]
WantedBy=multi-user.target
UNIT
systemctl --quiet --root "$root" enable control.service

cp "$root"/boot/vmlinuz-* "$directory/vmlinuz"
cp "$root"/boot/initrd.img-* "$directory/initrd.img"
truncate --size 8G "$directory/disk.img"
mkfs.ext4 -q -d "$root" "$directory/disk.img"
rm -rf --one-file-system "$root"
echo "$stamp" > "$directory/done"
