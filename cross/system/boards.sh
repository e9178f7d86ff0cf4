# shellcheck shell=bash
# Emulated boards on one switch with a DHCP server, for test.sh. It sets `root` (see root.sh), `work` and `package`.
: "${root:?}" "${work:?}" "${package:?}"

LAN=192.168.50
WAIT_SECONDS=${SYSTEM_WAIT_SECONDS:-600}
declare -A to_board from_board
request=0

passed() { echo "PASS $SECONDS s: $*"; }
failed() {
  local board
  echo "FAIL $SECONDS s: $*"
  for board in "${!to_board[@]}"; do
    echo "== pi$board" && tail -n 5 "$work/$board.console"
    on "$board" 'ip -br addr; journalctl -b -u coracle -n 40 -o cat; timeout 30 coracle status' || true
  done
  exit 1
}

# await DESCRIPTION COMMAND…
await() {
  local end=$((SECONDS + WAIT_SECONDS))
  until "${@:2}" > "$work/last" 2>&1; do
    [ "$SECONDS" -lt "$end" ] || { cat "$work/last"; failed "$1"; }
    sleep 1
  done
}

# on BOARD SCRIPT [SECONDS]: runs it as root, and passes on its output and exit code.
on() {
  local number code output own=$BASHPID.$((++request))
  echo "$own $(base64 -w 0 <<< "$2")" >&"${to_board[$1]}"
  while read -r -t "${3:-$WAIT_SECONDS}" -u "${from_board[$1]}" number code output; do
    [ "$number" = "$own" ] || continue
    base64 -d <<< "$output"
    return "$code"
  done
  return 124
}
must() { on "$@" > "$work/last" || { cat "$work/last"; failed "pi$1: $2"; }; }

make_switch() {
  ip link set lo up
  ip link add lan type bridge
  ip addr add $LAN.254/24 dev lan
  ip link set lan up
}

# start_dhcp FIRST: board N gets the address FIRST + N.
start_dhcp() {
  first_address=$1
  dnsmasq --keep-in-foreground --conf-file=/dev/null --pid-file= --port=0 --leasefile-ro --log-facility=/dev/null --interface=lan \
    --dhcp-authoritative --dhcp-range=$LAN.0,static --dhcp-host="52:54:00:00:00:01,$(address 1)" --dhcp-host="52:54:00:00:00:02,$(address 2)" &
  dhcp=$!
}
stop_dhcp() { [ -z "${dhcp:-}" ] || { { kill "$dhcp" && wait "$dhcp"; } || true; dhcp=; }; }
address() { echo "$LAN.$((first_address + $1))"; }

# The disk's changes last until the emulator ends. The package is the second disk.
power_on() {
  local board=$work/$1 descriptor
  ip tuntap add "tap$1" mode tap
  ip link set "tap$1" master lan up
  mkfifo "$board".{in,out}
  exec {descriptor}<> "$board.in" && to_board[$1]=$descriptor
  exec {descriptor}<> "$board.out" && from_board[$1]=$descriptor
  tar -C "${package%/*}" -cf "$board.tar" "${package##*/}"
  TMPDIR=$work qemu-system-x86_64 -M q35 -accel "${SYSTEM_ACCEL:-tcg}" -cpu Nehalem -smp 1 -m 1G -nodefaults -display none -serial "file:$board.console" \
    -kernel "$root/vmlinuz" -initrd "$root/initrd.img" -append "root=/dev/vda rw console=ttyS0 quiet mitigations=off systemd.hostname=pi$1" \
    -drive "file=$root/disk.img,format=raw,if=virtio,snapshot=on" -drive "file=$board.tar,format=raw,if=virtio,readonly=on" \
    -netdev "tap,id=lan,ifname=tap$1,script=no,downscript=no" -device "virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:00:00:0$1" \
    -device virtio-rng-pci -device virtio-serial-pci -chardev "pipe,id=control,path=$board" -device virtserialport,chardev=control,name=control \
    2> "$board.emulator" &
}

# A request that has timed out still runs, so short timeouts would pile up on a slow board.
has_booted() { on "$1" "[ \$(cat /proc/sys/kernel/random/boot_id) != '${2:-}' ] && systemctl is-active multi-user.target" 60; }

reboot_board() {
  local before
  before=$(on "$1" 'cat /proc/sys/kernel/random/boot_id')
  on "$1" 'systemctl --no-block reboot' 10 > /dev/null || true
  await "pi$1 does not finish its boot" has_booted "$1" "$before"
}
