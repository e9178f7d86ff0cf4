#!/usr/bin/env bash
# PostgreSQL commits rows to a local and a replicated claim while their node's data moves to another disk. The power is cut at each
# step of the command. Then the data moves again by hand, under running containers. As root; needs micromamba.
#
#   move.sh CORACLE
set -euo pipefail
coracle=$(realpath "$1")
# shellcheck source=tests/applications/databases.sh
. "$(dirname "$0")/databases.sh"
# `finish` unmounts what has this name.
data=$work/1/data ssd=$work/card0
KINDS=(postgres postgres-local)

cut_power() {
  local processes
  while processes=$(ip netns pids node1; find /sys/fs/cgroup/{,*/}"cluster$$-1" -name cgroup.procs -exec cat {} + 2> /dev/null || true)
    [ -n "$processes" ]; do
    xargs kill -KILL <<< "$processes" 2> /dev/null || true
    sleep 0.1
  done
  findmnt --list --noheadings --output TARGET | { grep -E "^($work/1|$ssd)/." || true; } | tac | xargs -rn1 umount --lazy
  rm -rf --one-file-system "$work/1/memory"
}

boot() {
  start_node 1 --fast-failover
  for kind in "${KINDS[@]}"; do await_rows "$kind"; done
}

# move_until STEP TARGET
move_until() {
  : > "$work/move"
  in_node 1 "$coracle" move-data "$2" --data-dir "$data" > "$work/move" 2>&1 &
  until grep -q "^$1" "$work/move"; do
    kill -0 $! || fail "$(cat "$work/move")"
    sleep 0.01
  done
  # Into the middle of the longer steps.
  [[ $1 = Switching || $1 = Starting ]] || sleep 0.5
  cut_power
}

truncate --size 6G "$work/disk"
mkfs.ext4 -q "$work/disk"
mount --mkdir -o loop "$work/disk" "$ssd"

start_cluster 2
kubectl cordon node2 > /dev/null
touch "$notes/postgres-local" && chmod a+w "$notes/postgres-local"
start_database postgres coracle-replicated
start_database postgres-local coracle-local-path
kubectl uncordon node2 > /dev/null
has_two_copies() { "$coracle" volume ls | grep 2/2; }
eventually 120 has_two_copies

for step in Stopping Copying Verifying Switching; do
  move_until "$step" "$ssd/first"
  boot
  echo "a power cut at \"$step\": the node runs from $(realpath "$data")"
done
move_until Starting "$ssd/second"
boot
[ "$(realpath "$data")" = "$ssd/second" ] || fail "the data has not moved"

kill "${nodes[1]}" && wait "${nodes[1]}"
cp --archive --one-file-system "$ssd/second" "$work/1/copy" 2> /dev/null || true
await_rows postgres-local
ln -sfn "$work/1/copy" "$data"
boot
eventually 120 has_two_copies

echo "ok: the databases have passed $(wc -l < "$notes/checks") checks, and have all of their $(rows postgres) and $(rows postgres-local) rows"
