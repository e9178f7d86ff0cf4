#!/bin/sh
# The linker, which orders the functions of an optimised `coracle` if there is Python: order.py.
set -eu
case $* in */release/deps/coracle-* | */board/deps/coracle-*)
  if command -v python3 > /dev/null; then
    script=$(mktemp --suffix .ld)
    trap 'rm -f "$script"' EXIT
    python3 "$(dirname "$0")/order.py" script "$@" > "$script"
    set -- "$@" "-Wl,-T,$script"
  fi
esac
cc "$@"
