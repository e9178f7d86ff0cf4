#!/usr/bin/env bash
# Follows the README's steps for a board on an emulated one with the vendor's defaults (root.sh), and then connects kubectl:
#
#   cross/system/readme.sh [BINARY]     default: dist/coracle-x86_64
#
# The commands come from README.md and docs/start/install.md. Only the builds are replaced.
# Needs what test.sh needs, kubectl and ssh.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin:/sbin
root=$PWD/target/emulated-system/quick coracle=$(realpath "${1:-dist/coracle-x86_64}")
if [ -z "${SYSTEM_ISOLATED:-}" ]; then
  cross/system/root.sh "$root"
  SYSTEM_ISOLATED=1 exec unshare --net --mount cross/system/readme.sh "$@"
fi
. cross/system/boards.sh

terminal=$PWD/cross/system/terminal.py

# shell_block FILE HEADING NUMBER: prints that block of the section, and fails if there is none.
shell_block() {
  awk -v heading="## $2" -v wanted="$3" '
    /^## / { in_section = $0 == heading }
    /^```/ { in_block = in_section && $0 == "```sh" && ++count == wanted; next }
    in_block' "$1" | grep .
}
readme_block() { shell_block README.md 'Install on a Raspberry Pi' "$1"; }

on_laptop() { (cd "$work" && "$terminal" $PASSWORD bash -ec "$1") < /dev/null | tee "$work/screen" || failed "$1"; }
serves_page() { curl -sS --fail --max-time 20 "http://$(address 1)/" | grep 'Hello from hello-'; }
node_process() { on 1 'systemctl show --value --property MainPID coracle'; }

readme_block 1 | grep -q './dev package' || failed "the README builds no package"
install=$(readme_block 2) || failed "the README has no second step"
deploy=$(readme_block 3) || failed "the README has no third step"
! readme_block 4 || failed "the README has a step that this test does not follow"
connect=$(shell_block docs/start/install.md 'Connect with kubectl' 1) || failed "the manual does not connect kubectl"

make_downloads
start_dhcp 10
configure_ssh raspberrypi.local 1 pi
become_laptop

write_card_with_login 1
power_on 1
await "the board does not boot" has_booted 1
await "there is no login" ssh -n raspberrypi.local true
must 1 'hostname | grep -x raspberrypi; grep zram /proc/swaps; grep -vw memory /sys/fs/cgroup/cgroup.controllers'
passed "the board has the stock name, zram and no memory cgroup"

on_laptop "$install"
grep -q 'password for pi' "$work/screen" || failed "sudo has not asked for the password"
must 1 'grep -w memory /sys/fs/cgroup/cgroup.controllers'
passed "one command gives a node"

on_laptop "$deploy"
await "the page is not served" serves_page
passed "the board's address serves the page"

on_laptop "$connect"
grep -q '^raspberrypi.* Ready ' "$work/screen" || failed "kubectl does not list the node"
passed "kubectl is connected"

before=$(node_process)
on_laptop "$install"
[ "$(node_process)" = "$before" ] || failed "the second installation has restarted the node"
serves_page || failed "the second installation has stopped the page"
await "the cluster has a problem" on 1 'coracle status'
passed "a second installation is harmless"
