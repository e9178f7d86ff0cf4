#!/usr/bin/env bash
# start_engine.sh ROOT SHARED OPTION…: runs the Docker engine of a Debian root on a board, in a mount namespace of its own.
# The engine keeps its data on the board's card, and sees the directory SHARED under the same path.
set -euo pipefail
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --mount "$0" "$@"
root=$1 shared=$2

mount --bind "$root" "$root"
cd "$root"
mount -t proc proc proc
mount --rbind /sys sys
mount --rbind /dev dev
mount -t tmpfs none run
mount -t tmpfs none tmp
mount --bind /var/lib var/lib
mount --bind /etc/resolv.conf etc/resolv.conf
mkdir -p ".$shared"
mount --bind "$shared" ".$shared"

# After a mere chroot, `docker exec` would enter the wrong root.
pivot_root . mnt
export PATH=/usr/sbin:/usr/bin
hash -r
umount --lazy /mnt
exec dockerd "${@:3}"
