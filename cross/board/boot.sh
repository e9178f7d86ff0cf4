#!/usr/bin/env bash
# Boots an emulated board and runs a script on it:
#
#   cross/board/boot.sh BINARY SCRIPT [MEMORY]     memory as qemu reads it; default 512M, what a Pi Zero 2 W has
#
# The board has Debian's kernel, pure cgroup v2, an ext4 disk, two processors, a watchdog, no network device, and no modules loaded.
# BINARY is installed as /usr/local/bin/coracle. SCRIPT runs as root in busybox sh and can use the functions of words.sh. The output is
# the board's serial console. The exit code is SCRIPT's; 125 if SCRIPT did not finish; 124 after BOARD_SECONDS_MAX (default 900).
# A Debian package in place of BINARY is copied to /root/coracle.deb, for SCRIPT to install.
#
#   BOARD_ARCH       aarch64 (default: Cortex-A53), armv7 (Cortex-A7), or x86_64, to try a binary of this machine's own
#                    aarch64-16k has the processor and the 16 KiB pages of a Raspberry Pi 5
#   BOARD_MODEL      raspi3b: a Raspberry Pi 3 B, whose disk is its SD card; needs aarch64, and MEMORY 1G
#   BOARD_CORES      default 2; with x86_64, try 1 if the kernel reports soft lockups
#   BOARD_DISK       disk image; created if it does not exist
#   BOARD_DISK_SIZE  of a new disk; default 1G
#   BOARD_DISK_RATE  bytes a second that the disk writes; default: no limit
#   BOARD_FILES      directory with more files for a new disk
#   BOARD_WORD       argument for SCRIPT, as $1
#   BOARD_DEVICES    options for qemu instead of `-nic none`
#   BOARD_PID_FILE   file for qemu's process ID
#
# Needs apt, dpkg and cpio, no root. Software emulation: expect a tenth of a Pi's speed.
set -euo pipefail
binary=$(realpath "$1") script=$(realpath "$2") memory=${3:-512M}
arch=${BOARD_ARCH:-aarch64} console=ttyAMA0
case $arch in
  aarch64) machine=(qemu-system-aarch64 -M virt -cpu cortex-a53) ;;
  aarch64-16k) machine=(qemu-system-aarch64 -M virt -cpu cortex-a76) ;;
  # This kernel cannot address memory above 4 GiB.
  armv7) machine=(qemu-system-arm -M "virt,highmem=off" -cpu cortex-a7) ;;
  x86_64) machine=(qemu-system-x86_64 -M q35 -cpu max) console=ttyS0 ;;
  *) echo "BOARD_ARCH=$arch is not supported: use aarch64, aarch64-16k, armv7 or x86_64" >&2; exit 2 ;;
esac
here=$(cd "$(dirname "$0")" && pwd)
work=$(cd "$here/../.." && pwd)/target/emulated-board
"$here/fetch.sh" "$arch" "$work"
parts=$work/$arch
release=$(basename "$parts"/lib/modules/*)

case ${BOARD_MODEL:-} in
  '')
    machine+=(-smp "${BOARD_CORES:-2}" -device i6300esb)
    bus=virtio root_device=/dev/vda
    disk_modules=(virtio_pci virtio_blk) device_modules=(virtio_net i6300esb) ;;
  raspi3b)
    # The first serial port belongs to Bluetooth. qemu does not run the Pi's firmware, so it is given the device tree.
    machine=(qemu-system-aarch64 -M raspi3b -dtb "$parts/usr/lib/linux-image-$release/broadcom/bcm2837-rpi-3-b.dtb"
      -serial null -serial mon:stdio)
    bus=sd root_device='/dev/mmcblk?' console=ttyS1
    disk_modules=(bcm2835) device_modules=(phy-generic dwc2 cdc_ether bcm2835_thermal bcm2835_wdt bcm2835-rng) ;;
  *) echo "BOARD_MODEL=$BOARD_MODEL is not supported: use raspi3b" >&2; exit 2 ;;
esac

# Missing tools were unpacked by fetch.sh. The machine's own come first.
PATH=$PATH:/usr/sbin:/sbin:$work/tools/usr/bin:$work/tools/usr/sbin:$work/tools/sbin
with_tools() {
  local libraries=("$work"/tools/usr/lib/*-linux-gnu* "$work"/tools/lib/*-linux-gnu*)
  LD_LIBRARY_PATH=$(IFS=:; echo "${libraries[*]}") "$@"
}

run=$(mktemp -d -p "$work")
trap 'rm -rf --one-file-system "$run"' EXIT

# copy_modules INTO NAME…: copies these modules (or all in a directory below kernel/) with their dependencies.
copy_modules() {
  local into=$1/lib/modules/$release from=$parts/lib/modules/$release
  shift
  [ -e "$from/modules.dep" ] || with_tools depmod -b "$parts" "$release"
  mkdir -p "$into"
  cp "$from"/modules.{builtin,builtin.modinfo,order} "$into"
  awk -v wanted="$*" '
    BEGIN { count = split(wanted, names, " ") }
    { for (i = 1; i <= count; i++)
        if (index($1, "kernel/" names[i] "/") == 1 || $1 ~ "/" names[i] "[.]ko[.a-z]*:$") {
          sub(":", ""); for (field = 1; field <= NF; field++) print $field; next } }' "$from/modules.dep" |
    sort -u | (cd "$from" && cpio --quiet -pdm "$into")
  with_tools depmod -b "${into%/lib/modules/*}" "$release"
}

image=${BOARD_DISK:-$run/disk.img}
make_disk() {
  local disk=$run/disk
  mkdir -p "$disk"/{bin,dev,etc,lib,proc,root,run,sbin,sys,tmp,usr/bin,usr/lib,usr/local/bin,usr/sbin,var/lib}
  cp "$parts/bin/busybox" "$disk/bin/"
  cp "$parts"/usr/sbin/{nft,dropbear} "$disk/usr/sbin/"
  cp "$parts"/sbin/{debugfs,dumpe2fs,e2fsck,mkfs.ext4,resize2fs,tune2fs} "$disk/sbin/"
  cp "$parts/usr/bin/iperf3" "$disk/usr/bin/"
  cp -a "$parts"/lib/*-linux-gnu* "$disk/lib/"
  find "$parts/lib" -maxdepth 1 -name 'ld-linux*' -exec cp -a {} "$disk/lib/" \;
  cp -a "$parts"/usr/lib/*-linux-gnu* "$disk/usr/lib/"
  [ ! -d "$parts/lib64" ] || cp -a "$parts/lib64" "$disk/"
  if [[ $binary = *.deb ]]; then cp "$binary" "$disk/root/coracle.deb"; else cp "$binary" "$disk/usr/local/bin/coracle"; fi
  install -m 755 "$here/init" "$disk/sbin/init"
  cat "$here/words.sh" "$script" > "$disk/root/check"
  chmod 755 "$disk/root/check"
  echo board > "$disk/etc/hostname"
  echo 'root:x:0:0:root:/root:/bin/sh' > "$disk/etc/passwd"
  [ -z "${BOARD_FILES:-}" ] || cp -r "$BOARD_FILES/." "$disk/"
  copy_modules "$disk" "${device_modules[@]}" overlay veth bridge tun vxlan sch_ingress cls_bpf net/netfilter net/ipv4 net/ipv6 \
    crc32c_generic fs/nfs fs/nfsd fuse loop
  # A sparse file: only written blocks take space.
  truncate --size "${BOARD_DISK_SIZE:-1G}" "$image"
  with_tools mkfs.ext4 -q -L board -E root_owner=0:0 -d "$disk" "$image"
}
[ -s "$image" ] || make_disk

# The initramfs mounts the disk and switches to it, like Debian's. Containers need a real root, because pivot_root does not work in an initramfs.
early=$run/early
mkdir -p "$early"/{bin,dev,proc,root,sys}
cp "$parts/bin/busybox" "$early/bin/"
copy_modules "$early" "${disk_modules[@]}" ext4 crc32c_generic
cat > "$early/init" <<INIT
#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev && mount -t proc proc /proc && mount -t sysfs sys /sys
for module in ${disk_modules[*]} crc32c_generic ext4; do modprobe \$module; done
until [ -b $root_device ]; do sleep 1; done
mount -t ext4 $root_device /root && umount /proc /sys /dev && exec switch_root /root /sbin/init
INIT
chmod 755 "$early/init"
(cd "$early" && find . | cpio --quiet -o -H newc) | gzip -1 > "$run/initramfs.gz"

read -ra devices <<< "${BOARD_DEVICES:--nic none}"
# `timeout` ends a board that hangs; `panic=1` with -no-reboot ends one whose kernel has crashed.
with_tools timeout "${BOARD_SECONDS_MAX:-900}" "${machine[@]}" ${BOARD_PID_FILE:+-pidfile "$BOARD_PID_FILE"} \
  -m "$memory" "${devices[@]}" -nographic -no-reboot \
  -kernel "$parts/boot/vmlinuz-$release" -initrd "$run/initramfs.gz" \
  -append "console=$console maxcpus=${BOARD_CORES:-2} quiet panic=1 board.word=${BOARD_WORD:-none}" \
  -drive "file=$image,format=raw,if=$bus,throttling.bps-write=${BOARD_DISK_RATE:-0}" < /dev/null | sed -u 's|\r||g' | tee "$run/serial" ||
  { code=${PIPESTATUS[0]}; [ "$code" = 124 ] && exit 124; }
code=$(sed -n 's/^board: the script ended with \([0-9]*\)$/\1/p' "$run/serial" | tail -n 1)
exit "${code:-125}"
