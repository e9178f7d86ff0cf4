#!/usr/bin/env bash
# Lists the crates in a board's binary by size, the largest first:
#
#   cross/sizes.sh aarch64|armv7|armv6|riscv64|x86_64 [COUNT]     after cross/build.sh; default: 25
#
# Generic code counts for the crate that defines it, not for the one that uses it. Needs binutils (nm).
set -euo pipefail
cd "$(dirname "$0")/.."
case "${1:-}" in
  aarch64|armv7) triple="$1-*-musl*" ;;
  armv6) triple="arm-*" ;;
  riscv64) triple="riscv64gc-*" ;;
  x86_64) triple="x86_64-*-musl" ;;
  *) echo "usage: cross/sizes.sh aarch64|armv7|armv6|riscv64|x86_64 [COUNT]" >&2; exit 2 ;;
esac
# shellcheck disable=SC2206 # The triple is a pattern.
binaries=(target/$triple/release/coracle)
[ -e "${binaries[0]}" ] || { echo "there is no ${binaries[0]}: build it with cross/build.sh $1" >&2; exit 2; }
nm --print-size --demangle --radix=d "${binaries[0]}" |
  awk '$3 ~ /[tTwWrR]/ {
         name = $0; sub(/^[^ ]* [^ ]* [^ ]* /, "", name)
         # The crate is the first path in names like `<alloc::vec::Vec<T> as …>::push`.
         sub(/^([^A-Za-z_]|mut |dyn |const )*/, "", name); sub(/(::|<|[.(]).*/, "", name)
         bytes[/::/ ? name : "C and assembly"] += $2; all += $2 }
       END { for (name in bytes) printf "%9.0f KiB  %4.1f %%  %s\n", bytes[name] / 1024, 100 * bytes[name] / all, name }' |
  sort -rn | head -n "${2:-25}"
