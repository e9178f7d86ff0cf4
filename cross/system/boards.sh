# shellcheck shell=bash
# Emulated boards on one switch with a DHCP server. Needs $root (see root.sh) and $coracle, and a network and mount namespace.
# SYSTEM_ACCEL=kvm is much faster, but hangs in some virtual machines that have /dev/kvm.
: "${root:?}" "${coracle:?}"
. tests/applications/cluster.sh

CARD_GIB=8
PASSWORD=only-for-this-test
WAIT_SECONDS=${SYSTEM_WAIT_SECONDS:-1200}
# Options for the emulator, which a script may set before it powers a board on.
more_hardware=()
declare -A to_board from_board
request=0

passed() { echo "PASS $SECONDS s: $*"; }
failed() { fail "after $SECONDS s: $*"; }
diagnose() {
  local board
  for board in "${!to_board[@]}"; do
    echo "== pi$board" && tail -n 5 "$work/$board.console"
    on "$board" 'ip -br addr; journalctl -b -u coracle -n 40 -o cat; timeout 30 coracle status' 90 || true
  done
}

# await DESCRIPTION COMMAND…
await() {
  local end=$((SECONDS + WAIT_SECONDS))
  until "${@:2}" > "$work/last" 2>&1; do
    [ "$SECONDS" -lt "$end" ] || { cat "$work/last"; failed "$1"; }
    sleep 5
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

# Fills $work/dist like a release.
make_downloads() {
  mkdir "$work/dist"
  BINARY=$coracle INTO=$work/dist COMPRESSION=0 cross/package.sh x86_64 > /dev/null
  cross/downloads.sh "$work/dist" > /dev/null
}

# configure_ssh NAME BOARD USER [SETTING…]: `ssh NAME` and `scp` then use the key $work/key, and none of this machine's settings.
configure_ssh() {
  [ -e "$work/key" ] || prepare_ssh
  printf '%s\n' "Host $1" "${@:4}" "HostName $(address "$2")" "User $3" "IdentityFile $work/key" 'IdentityAgent none' 'BatchMode yes' \
    "UserKnownHostsFile $work/known_hosts" 'StrictHostKeyChecking accept-new' 'KexAlgorithms curve25519-sha256' 'LogLevel error' >> "$work/ssh_config"
}
prepare_ssh() {
  local program
  ssh-keygen -q -t ed25519 -N '' -C laptop -f "$work/key"
  for program in ssh scp; do
    printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(type -P $program)" "$work/ssh_config" | install -D /dev/stdin "$work/bin/$program"
  done
  PATH=$work/bin:$PATH
}

# Later commands find `coracle`, and a home directory without a kubeconfig.
become_laptop() {
  mkdir -p "$work"/{bin,home}
  ln -s "$coracle" "$work/bin/coracle"
  export HOME=$work/home no_proxy='*' NO_PROXY='*'
  unset KUBECONFIG
}

# start_dhcp FIRST: board N gets the address FIRST + N.
start_dhcp() {
  local board hosts=()
  first_address=$1
  for board in 1 2 3; do hosts+=("--dhcp-host=52:54:00:00:00:0$board,$(address "$board")"); done
  dnsmasq --keep-in-foreground --conf-file=/dev/null --pid-file= --port=0 --leasefile-ro --log-facility=/dev/null --interface=switch \
    --dhcp-authoritative --dhcp-range="$NET.0,static" "${hosts[@]}" &
  dhcp=$!
}
stop_dhcp() { [ -z "${dhcp:-}" ] || { { kill "$dhcp" && wait "$dhcp"; } || true; dhcp=; }; }
address() { echo "$NET.$((first_address + $1))"; }

# write_card BOARD [IMAGE]: the card is larger than the image.
write_card() {
  cp --sparse=always "${2:-$root/card.img}" "$work/$1.img"
  truncate --size ${CARD_GIB}G "$work/$1.img"
}
# copy_to_card BOARD FILE…, and read_card BOARD NAME: on the boot partition, as any computer can.
copy_to_card() { mcopy -o -i "$work/$1.img@@1M" "${@:2}" ::; }
read_card() { mtype -i "$work/$1.img@@1M" "::$2"; }

# write_card_with_login BOARD [SUDO_RULE]: as from Raspberry Pi Imager, with SSH for the user pi, by $work/key or $PASSWORD.
write_card_with_login() {
  cat > "$work/user-data" << END
#cloud-config
users: [{name: pi, sudo: ${2:-null}, lock_passwd: false, plain_text_passwd: $PASSWORD, ssh_authorized_keys: ["$(cat "$work/key.pub")"]}]
runcmd: [usermod --shell /bin/bash pi]
END
  touch "$work/ssh"
  write_card "$1"
  copy_to_card "$1" "$work"/{user-data,ssh}
}

# Like a Raspberry Pi, a board reads cmdline.txt at each boot, and has no memory cgroup unless that file enables it.
kernel_options() {
  local options
  options=$(read_card "$1" cmdline.txt) || return
  [[ " $options " = *' cgroup_enable=memory '* ]] || options="cgroup_disable=memory $options"
  # The others are for the slow emulation.
  echo "$options net.ifnames=0 quiet mitigations=off norandmaps no_timer_check cryptomgr.notests systemd.getty_auto=no systemd.ssh_auto=no" \
    systemd.mask={getty.target,{ldconfig,systemd-journal-catalog-update,e2scrub_reap}.service} \
    systemd.default_{device_timeout,timeout_start}_sec="$WAIT_SECONDS"
}

# The emulator ends at a reboot, so that the next one gets the new options.
run_board() {
  local board=$work/$1 options
  trap 'kill $!; wait; exit' TERM
  while options=$(kernel_options "$1"); do
    echo "Booting with $options" >> "$board.console"
    qemu-system-x86_64 -M q35,sata=off,smbus=off -accel "${SYSTEM_ACCEL:-tcg}" -cpu Nehalem -smp 1 -m 1G -nodefaults -display none -no-reboot \
      -chardev "file,id=console,path=$board.console,append=on" -serial chardev:console \
      -kernel "$root/vmlinuz" -initrd "$root/initrd.img" -append "$options" -drive "file=$board.img,format=raw,if=virtio,cache=unsafe" \
      -netdev "tap,id=lan,ifname=tap$1,script=no,downscript=no" -device "virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:00:00:0$1" \
      -device virtio-rng-pci -device virtio-serial-pci -chardev "pipe,id=control,path=$board" -device virtserialport,chardev=control,name=control \
      "${more_hardware[@]}" &
    wait $! || return
  done
}

power_on() {
  local board=$work/$1 descriptor
  ip tuntap add "tap$1" mode tap
  ip link set "tap$1" master switch up
  mkfifo "$board".{in,out}
  exec {descriptor}<> "$board.in" && to_board[$1]=$descriptor
  exec {descriptor}<> "$board.out" && from_board[$1]=$descriptor
  run_board "$1" 2>> "$board.console" &
}

# A request that has timed out still runs, so short timeouts would pile up on a slow board.
has_booted() {
  on "$1" "[ \$(cat /proc/sys/kernel/random/boot_id) != '${2:-}' ]
    if [ -e /usr/bin/cloud-init ]; then systemctl is-active cloud-init.target; else systemctl is-active multi-user.target; fi" 60
}

reboot_board() {
  local before
  before=$(on "$1" 'cat /proc/sys/kernel/random/boot_id')
  on "$1" 'systemctl --no-block reboot' 10 > /dev/null || true
  await "pi$1 does not finish its boot" has_booted "$1" "$before"
}
