#!/usr/bin/env bash
# Cuts an emulated board's power repeatedly while it writes, and checks that no acknowledged write is lost:
#
#   cross/board/power_cuts.sh [COUNT] [BINARY]     default: 20, dist/coracle-aarch64
#
# qemu is killed, so everything that the board's kernel has not sent to the disk is lost. Unlike on a real disk, nothing is lost from the disk's
# own cache.
set -euo pipefail
cd "$(dirname "$0")/../.."
count=${1:-20} binary=${2:-dist/coracle-aarch64}
[ -x "$binary" ] || { echo "there is no $binary; build it with cross/build.sh aarch64" >&2; exit 2; }
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
export BOARD_DISK=$work/disk.img BOARD_PID_FILE=$work/qemu.pid BOARD_WORD=none

number() { sed -n 's/^acknowledged \([0-9]*\)$/\1/p' "$work/console" | tail -n 1; }
for cut in $(seq 0 "$count"); do
  : > "$work/console"
  cross/board/boot.sh "$binary" cross/board/cuts.sh > "$work/console" 2>&1 &
  board=$!
  # Cut in the middle of a write, after a random number of them.
  wanted=$((1 + RANDOM % 12)) since=${BOARD_WORD/none/0}
  while [ "$(number || true)" = "" ] || [ $(($(number) - since)) -lt "$wanted" ]; do
    if ! kill -0 "$board" 2>/dev/null; then
      cat "$work/console"
      echo "power cuts: failed after $cut cuts" >&2
      exit 1
    fi
    sleep 0.2
  done
  sleep "0.$((RANDOM % 10))"
  kill -9 "$(cat "$BOARD_PID_FILE")"
  wait "$board" || true
  BOARD_WORD=$(number)
  echo "start $cut: $(grep -E '^(up after|kept all|the pod runs)' "$work/console" | tr '\n' ';') cut after write $BOARD_WORD"
done
echo "power cuts: $count, $BOARD_WORD acknowledged writes, 0 lost, in $SECONDS s"
