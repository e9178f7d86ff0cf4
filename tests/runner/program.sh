#!/usr/bin/env bash
# Runs a test program with each ignored test that this host can run, and ends it if it hangs:
#
#   program.sh TIME PROGRAM [OPTION…]
#
# A test names its needs as in `#[ignore = "needs root, fuse and skopeo"]`. Each is a program, or a feature of host.sh.
# HOST_FEATURES has a line for each feature: its name, and the reason if the host lacks it.
set -euo pipefail
limit=$1 program=$2

declare -A lack
while read -r feature reason; do lack[$feature]=$reason; done <<< "$HOST_FEATURES"

# first_lack NEED…
first_lack() {
  local need reason
  for need; do
    reason=${lack[$need]-$(command -v "$need" > /dev/null || echo "needs $need")}
    [ -z "$reason" ] || { echo "$reason"; return; }
  done
}

skipped=()
mapfile -t ignored < <("$program" --list --ignored | sed -n 's/: test$//p')
for test in "${ignored[@]}"; do
  # Only a run prints the reason.
  read -ra needs <<< "$("$program" --exact "$test" | sed -n '/^test .* ignored, needs /{s///; s/, \| and / /g; p}')"
  reason=$(first_lack "${needs[@]}")
  [ -n "$reason" ] || continue
  echo "test $test ... ignored, $reason"
  skipped+=(--skip "$test")
done

privileges=()
[[ $EUID = 0 || -n ${lack[root]} ]] || privileges=("$(dirname "$0")/../as_root.sh")
exec "${privileges[@]}" timeout --foreground --verbose --kill-after=2m "$limit" \
  "$program" --include-ignored --exact "${skipped[@]}" "${@:3}" < /dev/null
