# shellcheck shell=sh
# Functions for the scripts that tests/hil runs on a board. Loaded after cross/board/words.sh.
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin
here=/var/tmp/coracle-hil
cd "$here" || exit 1
say_why() { echo "$*" >&2; exit 1; }

# The node's process ID. The pods' shims are called coracle too, so check for the subcommand `up`.
node_process() {
  for process in $(pidof coracle); do
    [ "$(tr '\0' '\n' < "/proc/$process/cmdline" | sed -n 2p)" != up ] || echo "$process"
  done
}

managed() { [ -d /run/systemd/system ] || command -v rc-service > /dev/null; }

# Starts the node with the board's service manager, or directly if it has none.
start_node() {
  if [ -d /run/systemd/system ]; then systemctl start --no-block coracle
  elif managed; then rc-service coracle start
  elif [ -z "$(node_process)" ]; then
    coracle doctor --fix > /dev/null
    # shellcheck source=/dev/null
    . /etc/coracle/options
    export CORACLE_TOKEN
    mkdir -p /var/log
    # shellcheck disable=SC2086 # One word for each option.
    setsid coracle up $CORACLE_OPTIONS >> /var/log/coracle.log 2>&1 < /dev/null &
  fi
}
stop_node() {
  if [ -d /run/systemd/system ]; then systemctl stop coracle
  elif managed; then rc-service coracle stop
  else node_process | xargs kill
  fi
  # shellcheck disable=SC2317 # `until_true` calls it.
  stopped() { [ -z "$(node_process)" ]; }
  until_true 60 stopped || say_why "the node does not stop"
}
node_log() {
  if [ -d /run/systemd/system ]; then journalctl -u coracle -n 40 --no-pager; else tail -n 40 /var/log/coracle.log; fi
}

# ready NODE SECONDS: waits until this board's API shows the node as Ready.
ready() {
  # shellcheck disable=SC2317 # `until_true` calls it.
  is_ready() { coracle get node "$1" --no-headers | grep -qw Ready; }
  until_true "$2" is_ready "$1" || { coracle get nodes >&2; node_log >&2; say_why "$1 is not Ready within $2 s"; }
}

# Lists everything that Coracle could leave on a host, one item per line.
traces() {
  find / -xdev \( -path "$here" -o -path /proc -o -path /sys \) -prune -o -name '*coracle*' -print
  find /sys/fs/cgroup -type d -name '*coracle*'
  grep coracle /proc/mounts
  ls /sys/class/net
  ip route
  nft list tables
  pidof coracle
  return 0
}

# Bytes written to the disk with the root file system since the board booted.
bytes_written() {
  device=$(awk '$5 == "/" { print $3; exit }' /proc/self/mountinfo)
  awk -v device="$device" '$1 ":" $2 == device { printf "%.0f\n", $10 * 512 }' /proc/diskstats
}
rss_kib() {
  for process in $(node_process); do sed -n 's/^VmRSS:[^0-9]*\([0-9]*\).*/\1/p' "/proc/$process/status"; done
}
