#!/usr/bin/env bash
# The linker of cross/build.sh. It folds identical functions, which thin LTO leaves in every crate.
#
# `zig cc` knows the C library's files, but has no option for folding. So it links first, and its linker's command is
# repeated with that option. CORACLE_ZIG_LINKER names the variable in which cargo-zigbuild has put its own linker.
set -euo pipefail

output=$(ZIG_VERBOSE_LINK=1 "${!CORACLE_ZIG_LINKER}" "$@" 2>&1) || { echo "$output" >&2; exit 1; }
line=$(grep '^ld\.lld ' <<< "$output" | tail -n 1) || { echo "zig has not printed its linker's command: $output" >&2; exit 1; }

read -ra command <<< "$line"
exec python3 -m ziglang "${command[@]}" --icf=all
