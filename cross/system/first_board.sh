#!/usr/bin/env bash
# Runs the README's command for the first real board, as written, against an emulated one with the vendor's defaults (root.sh).
#
# Needs what readme.sh needs. The suite hil must be built, because the command gets no internet.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin:/sbin
root=$PWD/target/emulated-system/quick coracle=$PWD/dist/coracle-x86_64
if [ -z "${SYSTEM_ISOLATED:-}" ]; then
  cross/system/root.sh "$root"
  SYSTEM_ISOLATED=1 exec unshare --net --mount cross/system/first_board.sh
fi
. cross/system/boards.sh

REPORT=target/hil/report.md
command=$(grep -o '\./dev test-board [a-z@.]*' README.md) || failed "the README has no command for a real board"
grep -q $REPORT README.md || failed "the README does not name the report"

start_dhcp 10
configure_ssh "${command##*@}" 1 pi
write_card_with_login 1 '"ALL=(ALL) NOPASSWD:ALL"'
power_on 1
await "the board does not boot" has_booted 1
await "there is no login" ssh -n "${command##* }" true

must 1 'mkdir /var/lib/coracle'
! $command > "$work/refusal" 2>&1 || failed "the command has used a board with data"
grep 'is already a node' "$work/refusal" || failed "$(cat "$work/refusal")"
must 1 'rmdir /var/lib/coracle'
passed "a board with data is left alone"

rm -f $REPORT
$command || failed "$command"
grep -q '| uninstall | ok |' $REPORT || failed "the report lacks the results"
grep -q '^## board-1: report' $REPORT || failed "the report does not describe the board"
passed "$command"
