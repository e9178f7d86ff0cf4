#!/usr/bin/env bash
# Cuts an emulated board's power repeatedly while it writes objects and pulls an image. No acknowledged write may be
# lost, and the image or its predecessor must be whole:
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
# Slow enough that some cuts come before the image is synced.
export BOARD_DISK_RATE=1000000

number() { sed -n 's/^acknowledged \([0-9]*\)$/\1/p' "$work/console" | tail -n 1; }
image() { sed -n "s/^image \([0-9]*\) is $1\$/\1/p" "$work/console"; }
has_image() { [ -n "$(image "$1")" ]; }
has_written() { [ -n "$(number)" ] && [ "$(number)" -ge "$1" ]; }
failed() {
  cat "$work/console"
  echo "power cuts: failed after $cut cuts: $*" >&2
  exit 1
}
await() {
  until "$@"; do
    kill -0 "$board" 2>/dev/null || failed "the board has stopped"
    sleep 0.2
  done
}

kept_image=0
for cut in $(seq 0 "$count"); do
  : > "$work/console"
  cross/board/boot.sh "$binary" cross/board/cuts.sh > "$work/console" 2>&1 &
  board=$!

  # The cuts take turns: before the pulled image is synced, and after that in the middle of a write.
  await has_written $((${BOARD_WORD/none/0} + 1))
  if ((cut % 2)); then
    await has_image pulled
  else
    await has_image synced
    await has_written $(($(number) + 1 + RANDOM % 12))
  fi
  sleep "0.$((RANDOM % 10))"
  kill -9 "$(cat "$BOARD_PID_FILE")"
  wait "$board" || true

  [ "$cut" = 0 ] || [ "$(image whole)" -ge "$kept_image" ] || failed "the synced image $kept_image is lost"
  ! has_image synced || kept_image=$(image synced)
  BOARD_WORD=$(number)
  echo "start $cut: $(grep -E '^(up after|kept all|the pod runs|image )' "$work/console" | tr '\n' ';') cut after write $BOARD_WORD"
done
echo "power cuts: $count, $BOARD_WORD acknowledged writes, 0 lost, in $SECONDS s"
