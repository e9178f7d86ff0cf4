#!/usr/bin/env bash
# Makes a stock SD card image for emulated x86-64 boards: Debian 13 with the defaults of Raspberry Pi OS.
#
#   cross/system/root.sh DIRECTORY [--download PACKAGE] [PACKAGE…]     writes card.img, vmlinuz and initrd.img
#
# --download only puts the package and what it lacks into /var/cache/downloads.
#
# Every board is called raspberrypi, swaps to zram, and grows its root at the first boot. It has no login and no SSH until cloud-init
# finds them on the boot partition, and sudo asks for a password. files/ has these settings.
# The further packages' services are disabled until a scenario enables them. Needs root, mmdebstrap, mtools and fdisk, on x86-64.
set -euo pipefail
umask 022
directory=$1
shift
download=''
[ "${1:-}" != --download ] || { download=$2; shift 2; }
files=$(dirname "$0")/files root=$directory/root card=$directory/card.img
packages=(systemd-sysv systemd-zram-generator udev dbus network-manager wpasupplicant avahi-daemon nftables iproute2 curl e2fsprogs
  cloud-init cloud-guest-utils netplan.io openssh-server login sudo iputils-ping wget linux-image-cloud-amd64 "$@")
BOOT_MIB=512
# Enough for cross/image.sh to add a debug build.
FREE_MIB=500

install_debian() {
  # Its mounts stay in a namespace. An initramfs with few modules boots sooner.
  # shellcheck disable=SC2016 # mmdebstrap's shell expands them.
  DOWNLOAD=$download unshare --mount mmdebstrap --quiet --variant=apt --mode=root --include="${packages[*]}" \
    --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
    --setup-hook='mkdir -p "$1/etc/initramfs-tools/conf.d" "$1/usr/share/initramfs-tools/modules.d" "$1/etc/postgresql-common/createcluster.d"
      printf "MODULES=list\nCOMPRESSLEVEL=1\nRESUME=none\n" > "$1/etc/initramfs-tools/conf.d/small"
      printf "virtio_pci\nvirtio_blk\next4\n" > "$1/usr/share/initramfs-tools/modules.d/card"
      echo "create_main_cluster = false" > "$1/etc/postgresql-common/createcluster.d/none.conf"' \
    --customize-hook='[ -z "$DOWNLOAD" ] || { mkdir "$1/var/cache/downloads"
      APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get install --yes --download-only -o "Dir::Cache::archives=$1/var/cache/downloads" "$DOWNLOAD"; }' \
    --customize-hook='chroot "$1" useradd --create-home --groups sudo --shell /usr/sbin/nologin pi' \
    --customize-hook='[ ! -d "$1/usr/lib/postgresql" ] || chroot "$1" sh -ec "install -d -o postgres /srv/postgres
      setpriv --reuid postgres --regid postgres --clear-groups /usr/lib/postgresql/17/bin/initdb --no-sync --no-locale /srv/postgres" > /dev/null' \
    trixie "$root"
}

configure() {
  local unit
  rm -f "$root"/etc/{resolv.conf,ssh/ssh_host_*} "$root/var/lib/dbus/machine-id"
  : > "$root/etc/machine-id"
  cp -r "$files/." "$root"
  chmod 600 "$root"/etc/netplan/*
  mkdir "$root/boot/firmware"

  for unit in {ssh,docker,containerd,postgresql}.service docker.socket apt-daily{,-upgrade}.timer; do
    [ ! -e "$root/lib/systemd/system/$unit" ] || systemctl --quiet --root "$root" disable "$unit" 2> /dev/null
  done
  systemctl --quiet --root "$root" enable {control,rpi-resize,sshswitch}.service
}

write_card() {
  local used boot=$card@@1M
  used=$(du -sm "$root" | cut -f 1)
  truncate --size $((1 + BOOT_MIB + used + FREE_MIB))M "$card"
  printf '1MiB,%sMiB,c\n,,83\n' $BOOT_MIB | sfdisk --quiet "$card"
  mkfs.ext4 -q -L rootfs -E offset=$(((1 + BOOT_MIB) << 20)) -d "$root" "$card" $((used + FREE_MIB))M

  mformat -F -i "$boot" -T $((BOOT_MIB * 2048)) -h 64 -s 32 -v bootfs
  echo 'console=ttyS0 root=/dev/vda2 rootfstype=ext4 rootwait' | mcopy -i "$boot" - ::cmdline.txt
  echo '[all]' | mcopy -i "$boot" - ::config.txt
  echo '{instance-id: stock, dsmode: local}' | mcopy -i "$boot" - ::meta-data
  echo '#cloud-config' | mcopy -i "$boot" - ::user-data
  echo '# No settings.' | mcopy -i "$boot" - ::network-config
}

stamp="${packages[*]} $download $(find "$0" "$files" -type f -exec sha256sum {} + | sort | sha256sum)"
[ "$(cat "$directory/done" 2> /dev/null)" != "$stamp" ] || exit 0
rm -rf --one-file-system "$directory"
mkdir -p "$directory"

install_debian
configure
mv "$root"/boot/vmlinuz-* "$directory/vmlinuz"
mv "$root"/boot/initrd.img-* "$directory/initrd.img"
write_card
rm -rf --one-file-system "$root"
echo "$stamp" > "$directory/done"
