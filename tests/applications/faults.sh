# shellcheck shell=bash
# Faults for the nodes of cluster.sh. Each function takes the number of a node.
# shellcheck disable=SC2154

unplug() { ip link set "link$1" down; }
plug() { ip link set "link$1" up; }
stop() { kill "-$2" "${nodes[$1]}"; wait "${nodes[$1]}" 2> /dev/null || true; }

kill_processes() {
  local pids
  pids=$(pgrep -f "$work/$1/memory/run"; find /sys/fs/cgroup -path "*/cluster$$-$1/*" -name cgroup.procs -exec cat {} + 2> /dev/null) || true
  # shellcheck disable=SC2086 # One word for each process.
  [ -z "$pids" ] || { kill -KILL $pids 2> /dev/null; false; }
}

# Like a reboot, it leaves only the data directory.
power_off() {
  unplug "$1"
  stop "$1" KILL
  eventually 60 kill_processes "$1"
  findmnt --list --noheadings --output TARGET | { grep "^$work/$1/" || true; } | tac | xargs -r -n 1 umount --lazy
  rm -rf --one-file-system "$work/$1/memory/run"
  find /sys/fs/cgroup -depth -type d -path "*/cluster$$-$1/*" -delete
  ip link delete "link$1"
  ip netns delete "node$1"
}
