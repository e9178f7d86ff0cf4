# shellcheck shell=bash
# Makes the disk, kernel and initramfs for kernel.sh, with the functions of root.sh.

GUEST_PACKAGES=(apparmor bind9-dnsutils busybox-static curl e2fsprogs file iproute2 iptables kmod mtools nftables openssl procps runc skopeo)
# Only unpacked: the tests need their programs, but not their services.
GUEST_SERVERS=(docker-registry prometheus promtool)

# Runs in the new root, as does the next function. Installing the kernel's package would bring udev and build a large initramfs.
unpack_kernel() {
  apt-get -qq download "$(apt-cache depends linux-image-amd64 | awk '/Depends: linux-image/ { print $2 }')"
  # depmod would decompress these drivers, for which the machine has no devices.
  dpkg-deb --fsys-tarfile linux-image-*.deb |
    tar -x -C / --keep-directory-symlink --exclude='*/kernel/'{sound,drivers/{gpu,iio,infiniband,media,scsi,usb,net/{ethernet,wireless}}}
  depmod "$(ls /lib/modules)"
}

make_initramfs() {
  local module
  mkdir -p early/{dev,root}
  cd early || return
  cp /bin/busybox .
  echo '#!/busybox sh' > init
  for module in $(modprobe --set-version "$(ls /lib/modules)" --show-depends --all virtio_pci virtio_blk crc32c_generic ext4 |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
    busybox xzcat "$module" > "$(basename "$module" .xz)"
    echo "/busybox insmod /$(basename "$module" .xz)" >> init
  done
  cat >> init <<'INIT'
set -e
/busybox mount -t devtmpfs dev /dev
/busybox mount -t ext4 -o noinit_itable /dev/vda /root
/busybox mount -t ext4 -o noinit_itable /dev/vdb /root/srv
exec /busybox switch_root /root /srv/init
INIT
  chmod +x init
  find . | busybox cpio -o -H newc > /boot/initramfs
}

# make_system DIRECTORY: writes disk.img, vmlinuz and initramfs, unless they are cached.
make_system() (
  local root=$1/root recipe
  recipe=$(sha256sum < "${BASH_SOURCE[0]}")
  lock kernel
  ! is_cached "$1" "$recipe" || return 0

  echo "installing the kernel and the tests' tools in $1" >&2
  remove "$1"{,.recipe}
  mkdir "$1"
  new_root "$root"
  "${BASH_SOURCE[0]%/*}/enter.sh" "$root" root env DEBIAN_FRONTEND=noninteractive bash -euo pipefail -c "
    $(declare -f unpack_kernel make_initramfs)
    cd /tmp
    apt-get -qq update
    apt-get -qq install --no-install-recommends ${GUEST_PACKAGES[*]}
    apt-get -qq download ${GUEST_SERVERS[*]}
    for package in *.deb; do dpkg-deb --fsys-tarfile \$package | tar -x -C / ./usr/bin; done
    unpack_kernel
    make_initramfs" > /dev/null

  printf '127.0.0.1 localhost\n127.0.1.1 debian\n' > "$root/etc/hosts"
  : > "$root/etc/resolv.conf"
  tr -d - < /proc/sys/kernel/random/uuid > "$root/etc/machine-id"
  mv "$root"/boot/vmlinuz-* "$1/vmlinuz"
  mv "$root/boot/initramfs" "$1"
  remove "$root"/tmp/* "$root"/var/{cache,lib}/apt
  mkfs.ext4 -q -d "$root" "$1/disk.img" 32G > /dev/null
  remove "$root"
  echo "$recipe" > "$1.recipe"
)
