#!/usr/bin/env bash
# Tests the aarch64 binaries in dist/: they are static, run a node on an emulated board with pure cgroup v2, and lose no write
# in two power cuts. `./dev board` and `./dev release-check board` build them and call this.
set -euo pipefail
cd "$(dirname "$0")/../.."

echo "== static binaries that run under emulation"
for binary in dist/coracle{,-witness}-aarch64; do
  kind=$(file -b "$binary")
  [[ $kind = *aarch64*static* ]] || { echo "$binary is no static binary for aarch64: $kind" >&2; exit 1; }
done
qemu-aarch64-static dist/coracle-aarch64 version --client
qemu-aarch64-static dist/coracle-witness-aarch64 version

# The power cuts also run after a failure, so that one long build gives both results.
code=0
echo "== a node's life, from a bare host and back"
cross/board/test.sh || code=1

echo "== two power cuts"
cross/board/power_cuts.sh 2 || code=1
exit "$code"
