#!/usr/bin/env bash
# init.sh CARD COMMAND…: the first process of a board. It mounts the card, and prints a line. After a line on its input it
# keeps the command running. The board ends with that input, so it cannot outlive the test.
card=$1
shift

e2fsck -p "$card" >&2
mount -o noatime "$card" /var/lib || exit
for directory in /run /var/log /dev/shm; do
  mount -t tmpfs none "$directory" || exit
done
cat /proc/sys/kernel/random/uuid > /run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id || exit

# The card's limits hold only for the root of this hierarchy, so the node must not move pods out of it.
if mountpoint -q /sys/fs/cgroup/blkio; then
  echo $$ > /sys/fs/cgroup/blkio/cgroup.procs && umount /sys/fs/cgroup/blkio || exit
fi

echo mounted
read -r || exit

# /run/systemd exists only during a planned restart.
PATH=/run/systemd:$PATH
while :; do
  "$@" >&2 &
  echo $! > /run/node.pid
  wait $!
  echo "init: exit code $?" >&2
  rm -r /run/systemd 2> /dev/null || sleep 0.5
done &
read -r
