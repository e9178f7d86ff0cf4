#!/usr/bin/env bash
# Tests the aarch64 binary on an emulated board with pure cgroup v2: doctor, demo, a pod with limits, a Compose project, reset.
#
#   cross/board/test.sh [BINARY]     default: dist/coracle-aarch64, built by cross/build.sh aarch64
#
# Prints the board's console. Exits with 0 if all checks in checks.sh pass.
set -euo pipefail
cd "$(dirname "$0")/../.."
binary=${1:-dist/coracle-aarch64}
[ -x "$binary" ] || { echo "there is no $binary; build it with cross/build.sh aarch64" >&2; exit 2; }
if cross/board/boot.sh "$binary" cross/board/checks.sh; then
  echo "board: all checks passed in $SECONDS s"
else
  echo "board: failed (exit code $?) after $SECONDS s; see the last FAIL line above" >&2
  exit 1
fi
