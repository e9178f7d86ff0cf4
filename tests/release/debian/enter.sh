#!/usr/bin/env bash
# Runs a command in another root file system, with a new environment:
#
#   enter.sh ROOT USER COMMAND…
#
# Its mounts and processes end with it. It shares the host's network, devices and cgroups, so this is no sandbox.
set -euo pipefail
[ $$ = 1 ] || exec unshare --mount --propagation private --pid --fork --kill-child "$0" "$@"
root=$1 user=$2

mount --bind "$root" "$root"
mount -o remount,bind,suid,dev,exec "$root"
cd "$root"
mount -t proc proc proc
mount -t tmpfs -o mode=755 tmpfs run
mount --rbind /dev dev
mount --rbind /sys sys

# After chroot, the kernel would refuse user namespaces, and entering a mount namespace would lead to the host's root.
/sbin/pivot_root . mnt
PATH=/usr/local/bin:/usr/bin
umount --lazy /mnt
# As under systemd. The mounts were made private first, so nothing propagates to the host.
mount --make-rshared /

[ "$user" != root ] || PATH=/usr/sbin:$PATH
home=$(getent passwd "$user" | cut -d : -f 6)
mapfile -t settings < /etc/environment
cd "$home"

# No exec: as the first process, this shell reaps orphans.
env --ignore-environment "HOME=$home" "USER=$user" "PATH=$PATH" "TERM=${TERM:-dumb}" LANG=C.UTF-8 "${settings[@]}" \
  setpriv --reuid "$user" --regid "$user" --init-groups "${@:3}"
exit
