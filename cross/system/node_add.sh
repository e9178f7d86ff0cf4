#!/usr/bin/env bash
# Makes a cluster of two blank emulated boards (root.sh) with `coracle node add`, through interruptions and refusals:
#
#   cross/system/node_add.sh [BINARY]     default: dist/coracle-x86_64
#
# Needs what readme.sh needs.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin:/sbin
root=$PWD/target/emulated-system/quick coracle=$(realpath "${1:-dist/coracle-x86_64}")
if [ -z "${SYSTEM_ISOLATED:-}" ]; then
  cross/system/root.sh "$root"
  SYSTEM_ISOLATED=1 exec unshare --net --mount cross/system/node_add.sh "$@"
fi
. cross/system/boards.sh

URL=http://$NET.254:8000
ADD=(coracle node add --timeout "${WAIT_SECONDS}s")

# add HOST SOURCE ARGUMENT…: on a terminal.
add() { cross/system/terminal.py $PASSWORD "${ADD[@]}" "$1" --from "${@:2}" < /dev/null | tee -a "$work/screens" | tee "$work/screen"; }
says() { grep -q -- "$1" "$work/screen" || failed "the output lacks '$1'"; }

# refused MESSAGE HOST ARGUMENT…: as in a script.
refused() {
  ! setsid --wait "${ADD[@]}" "$2" --from "$work/dist" "${@:3}" < /dev/null > "$work/screen" 2>&1 || failed "$2 was added with ${*:3}"
  cat "$work/screen"
  says "$1"
}

# interrupt_at MESSAGE HOST ARGUMENT…: kills the command and its ssh.
interrupt_at() {
  local adding
  : > "$work/screen"
  setsid "${ADD[@]}" "$2" --from "$work/dist" "${@:3}" < /dev/null > "$work/screen" 2>&1 &
  adding=$!
  until grep -q "$1" "$work/screen"; do
    kill -0 $adding || failed "the command has ended early: $(cat "$work/screen")"
    sleep 0.1
  done
  kill -KILL -- -$adding
  wait $adding || true
  tee -a "$work/screens" < "$work/screen"
}

# state BOARD: changes with a reboot, a restart, and a write to the program or its settings.
state() {
  on "$1" 'cat /proc/sys/kernel/random/boot_id; systemctl show --property MainPID coracle
    stat -c "%n %i %y" /usr/bin/coracle /etc/coracle/options /boot/firmware/cmdline.txt 2>&1 || true'
}
# unchanged BOARD COMMAND…
unchanged() {
  local before
  before=$(state "$1")
  "${@:2}" || failed "${*:2}"
  [ "$(state "$1")" = "$before" ] || failed "pi$1 was changed by ${*:2}"
}

# is_ready BOARD NODE: at once, because the command has waited.
is_ready() {
  coracle wait --for=condition=Ready --timeout 0 "node/$2" || failed "$2 is not ready"
  must "$1" 'grep -w memory /sys/fs/cgroup/cgroup.controllers; ! ls -d /var/cache/coracle-*'
}

start_boards() {
  start_dhcp 10
  configure_ssh pi1 1 pi
  configure_ssh pi2 2 pi
  configure_ssh stranger 2 pi 'BatchMode no' 'PubkeyAuthentication no' 'StrictHostKeyChecking ask' "UserKnownHostsFile $work/no_hosts"
  write_card_with_login 1 '"ALL=(ALL) NOPASSWD:ALL"'
  write_card_with_login 2
  power_on 1
  power_on 2

  make_downloads
  python3 -m http.server --bind "$NET.254" --directory "$work/dist" 8000 2> /dev/null &
  become_laptop
  for board in 1 2; do
    await "pi$board does not boot" has_booted $board
    await "pi$board has no login" ssh -n "pi$board" true
  done
}

refusals_on_blank_boards() {
  unchanged 2 refused 'needs a terminal' pi2
  unchanged 1 refused 'Confirm with --new-cluster' pi1 --kubeconfig "$work/mistyped"
  # shellcheck disable=SC2016 # It must stay text.
  unchanged 1 refused 'cannot pass on' pi1 -- --node-name '$(reboot)'
  passed "a script is not asked, and a flag stays text"
}

first_board() {
  interrupt_at 'Sending coracle' pi1
  interrupt_at 'waiting for the node' pi1
  [ ! -e ~/.kube/config ] || failed "the interruption came too late"

  add pi1 "$work/dist" || failed "the first board was not added"
  says Rebooting
  is_ready 1 raspberrypi
  [ "$(stat -c %a ~/.kube/config)" = 600 ] || failed "the kubeconfig is not private"
  passed "after two interruptions, the first board has rebooted and has a cluster"
}

second_board() {
  local token
  add stranger "$URL" --role agent -- --node-label room=barn || failed "the second board was not added"
  says Rebooting
  [ "$(grep -c "continue connecting\|'s password:\|password for pi" "$work/screen")" = 3 ] || failed "ssh and sudo did not ask once each"
  is_ready 2 raspberrypi-000002
  coracle get nodes -l 'room=barn,!node-role.kubernetes.io/control-plane' | grep 000002 || failed "the flags have not arrived"
  passed "the second board has joined from a URL, with a new host key and two passwords"

  token=$(on 2 'sed -n "s/^CORACLE_TOKEN=.*\.//p" /etc/coracle/options' | grep .) || failed "the board has no token"
  ! grep -F "$token" "$work/screens" || failed "the token was shown"
  must 2 "journalctl > /run/log; grep -q 'COMMAND=.*coracle' /run/log; ! grep -rF $token /run/log /var/log /home /root"
  coracle get secrets -n kube-system -o name > "$work/secrets"
  ! grep join-token "$work/secrets" || failed "the token was not revoked"
  passed "the token is revoked, and in no log"
}

repeats() {
  cp ~/.kube/config "$work/saved"
  unchanged 1 add pi1 "$work/dist"
  unchanged 2 add pi2 "$work/dist" --role agent -- --node-label room=barn
  passed "a repeat changes nothing"
}

other_clusters() {
  KUBECONFIG=$work/1/data/admin.kubeconfig start_node 1
  unchanged 1 refused 'of another cluster' pi1 --kubeconfig "$work/1/data/admin.kubeconfig"
  unchanged 1 refused 'of a cluster already' pi1 --new-cluster --kubeconfig "$work/new"
  cmp ~/.kube/config "$work/saved" || failed "the kubeconfig was changed"
  passed "a board of another cluster is left alone"
}

after_a_reset() {
  local other=(--kubeconfig "$work/1/data/admin.kubeconfig")
  must 1 'systemctl stop coracle; coracle reset --yes'
  unchanged 1 refused "cannot join the kubeconfig's cluster" pi1
  unchanged 1 refused 'never replaces' pi1 --new-cluster
  passed "a cluster that does not answer is not replaced"

  interrupt_at 'already exists' pi1 "${other[@]}" -- --node-name node1
  add pi1 "$work/dist" "${other[@]}" || failed "the board has not joined the other cluster"
  ! grep Rebooting "$work/screen" || failed "the board needed no reboot"
  KUBECONFIG=${other[1]} is_ready 1 raspberrypi
  passed "after a reset and an interrupted join, the board is a server of the other cluster"
}

start_boards
refusals_on_blank_boards
first_board
second_board
repeats
other_clusters
after_a_reset
echo "node add: all checks passed in $SECONDS s"
