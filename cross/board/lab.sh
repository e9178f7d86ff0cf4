#!/usr/bin/env bash
# Emulated boards on one network, for tests/hil:
#
#   cross/board/lab.sh start [ARCH…]              default: aarch64 aarch64 armv7; prints the path of the inventory file
#   cross/board/lab.sh stop
#   cross/board/lab.sh on|off|plug|unplug NUMBER  switches one board's power, or its network cable
#   cross/board/lab.sh run NUMBER SCRIPT          runs it on that board, as root
#   cross/board/lab.sh forward NUMBER PORT        leads that port of 127.0.0.1 to the board, until its power is cut
#
# Each has BOARD_MEMORY (default 512M), its own disk, and an SSH server on a port of 127.0.0.1. Needs dist/coracle-<arch> and ssh-keygen.
# LAB_FILES is a directory with more files for the disks.
set -euo pipefail
cd "$(dirname "$0")/../.."
lab=$PWD/target/emulated-lab
ssh_port() { echo $((22000 + $1)); }
monitor_port() { echo $((22100 + $1)); }

on() {
  local board=$lab/$1 arch
  arch=$(cat "$board/arch")
  # An empty `romfile=` disables network boot, whose ROM may not be installed.
  export BOARD_ARCH=$arch BOARD_DISK=$board/disk.img BOARD_FILES=$lab/files BOARD_WORD=$1 BOARD_PID_FILE=$board/pid BOARD_SECONDS_MAX=7200
  BOARD_DEVICES="-netdev user,id=out,restrict=on,hostfwd=tcp:127.0.0.1:$(ssh_port "$1")-:22 -device virtio-net-pci,netdev=out,romfile= \
    -netdev socket,id=wire,mcast=230.0.0.77:22200,localaddr=127.0.0.1 -device virtio-net-pci,id=plug,netdev=wire,romfile=,mac=52:54:00:c0:ac:0$1 \
    -monitor tcp:127.0.0.1:$(monitor_port "$1"),server,nowait"
  export BOARD_DEVICES
  setsid flock --nonblock "$board/lock" cross/board/boot.sh "dist/coracle-$arch" cross/board/serve.sh "$(cat "$lab/memory")" \
    >> "$board/console" 2>&1 < /dev/null &
}

off() {
  local pid
  pid=$(cat "$lab/$1/pid" 2>/dev/null) || return 0
  kill -9 "$pid" 2>/dev/null || true
  # boot.sh outlives qemu, to remove its temporary files.
  flock --timeout 60 "$lab/$1/lock" true || { echo "lab: board $1 has not stopped within a minute" >&2; exit 1; }
  rm -f "$lab/$1/pid"
}

# monitor NUMBER COMMAND ARGUMENT…
monitor() {
  exec 3<> "/dev/tcp/127.0.0.1/$(monitor_port "$1")"
  echo "${*:2}" >&3
  # The monitor echoes the command once it has read it.
  timeout 5 grep -q -m 1 "$2" <&3
}

run() {
  ssh -q -p "$(ssh_port "$1")" -i "$lab/key" -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o ConnectTimeout=30 \
    -o ServerAliveInterval=30 root@127.0.0.1 "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin; $2"
}

stop() {
  local board
  for board in "$lab"/[0-9]; do [ ! -d "$board" ] || off "${board##*/}"; done
}

start() {
  [ $# -gt 0 ] || set -- aarch64 aarch64 armv7
  [ $# -le 9 ] || { echo "lab: nine boards at most" >&2; exit 2; }
  local arch number=0
  for arch in "$@"; do
    [ -x "dist/coracle-$arch" ] || { echo "lab: there is no dist/coracle-$arch; build it with cross/build.sh $arch" >&2; exit 2; }
    cross/board/fetch.sh "$arch"
  done
  stop
  rm -rf --one-file-system "$lab"
  mkdir -p "$lab/files/root/.ssh"
  [ -z "${LAB_FILES:-}" ] || cp -a "$LAB_FILES/." "$lab/files"
  ssh-keygen -q -t ed25519 -N '' -C lab -f "$lab/key"
  cp "$lab/key.pub" "$lab/files/root/.ssh/authorized_keys"
  echo "${BOARD_MEMORY:-512M}" > "$lab/memory"
  for arch in "$@"; do
    number=$((number + 1))
    mkdir "$lab/$number"
    echo "$arch" > "$lab/$number/arch"
    cat >> "$lab/boards.toml" <<BOARD
[[board]]
name = "$arch-$number"
ssh = ["-p", "$(ssh_port $number)", "-i", "$lab/key", "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "root@127.0.0.1"]
address = "10.99.0.$number"
power-off = "$PWD/cross/board/lab.sh off $number"
power-on = "$PWD/cross/board/lab.sh on $number"
cable-out = "$PWD/cross/board/lab.sh unplug $number"
cable-in = "$PWD/cross/board/lab.sh plug $number"
console = "tail -n 40 $lab/$number/console"

BOARD
    on $number
  done
  echo "$lab/boards.toml"
}

case "${1:-} $#" in
  start\ *) shift; start "$@" ;;
  stop\ 1) stop ;;
  on\ 2) on "$2" ;;
  off\ 2) off "$2" ;;
  plug\ 2) monitor "$2" set_link plug on ;;
  unplug\ 2) monitor "$2" set_link plug off ;;
  forward\ 3) monitor "$2" hostfwd_add out "tcp:127.0.0.1:$3-:$3" ;;
  run\ 3) run "$2" "$3" ;;
  *) sed -n '2,/^set/s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
