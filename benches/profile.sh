#!/usr/bin/env bash
# Where the machine's time goes while a command runs: by program, and for Coracle by crate or system call. As root, with linux-perf.
#
#   profile.sh COMMAND...      the nodes' binary needs its symbols: CARGO_PROFILE_RELEASE_STRIP=false
#   profile.sh --pid PID COMMAND...      only that process, in percent of its own time
set -euo pipefail
target=(--all-cpus)
if [ "$1" = --pid ]; then target=("$1" "$2") && shift 2; fi
samples=$(mktemp)
trap 'rm -f "$samples" "$samples.old"' EXIT
# perf ends the command, and then itself, by SIGTERM if the process ends first.
perf record --quiet "${target[@]}" --event cpu-clock --freq 999 -g --output "$samples" -- "$@" ||
  [[ $? = 143 && ${target[0]} = --pid ]]
perf script --input "$samples" --fields comm,ip,sym,dso --no-inline | c++filt | awk -v RS= -F '\n' '
  function symbol(frame) { sub(/^[ \t]*[0-9a-f]+ /, "", frame); sub(/ \([^ ]*\)$/, "", frame); return frame }
  function part(  frame, name, entry) {
    for (frame = 2; frame <= NF && $frame ~ /kernel/; frame++) {
      name = symbol($frame)
      if (name !~ /entry_SYS|do_syscall|sys_call/) entry = name
    }
    if ($frame !~ /\/coracle\)$/) return $1 ~ /^ *swapper/ ? "idle" : frame > NF ? "kernel threads" : "other programs"
    if (frame > 2) return "kernel " entry
    name = symbol($2)
    gsub(/\[[0-9a-f]+\]/, "", name)
    if (name ~ /malloc|free$|unlink_chunk|__rust_.*alloc|allocator/) return "allocator"
    if (name ~ /^(ring_core|_*aes|gcm)/) return "ring"
    if (name ~ /^<*(core|alloc|std|hashbrown|memchr)::/ || !match(name, /[a-z_0-9]+::/)) return "standard libraries"
    return substr(name, RSTART, RLENGTH - 2)
  }
  { count[part()]++ }
  END { for (name in count) if (count[name] >= NR / 200) printf "%5.1f %% %s\n", 100 * count[name] / NR, name }' | sort -rn
