#!/usr/bin/env bash
# Builds the fuzz targets and runs them: fuzz/run.sh [--quick] [--no-run] [--jobs N] [SECONDS, default 10] [TARGET…]
# docs/develop/testing.md describes it.
set -euo pipefail
cd "$(dirname "$0")/.."

quick='' no_run='' jobs=$(nproc)
while [[ ${1:-} = --* ]]; do
  case $1 in
    --quick) quick=1 ;;
    --no-run) no_run=1 ;;
    --jobs) jobs=$2; shift ;;
    *) echo "unknown option $1" >&2; exit 2 ;;
  esac
  shift
done
seconds=${1:-10}
# For libFuzzer, 0 means no end.
[[ $seconds =~ ^[1-9][0-9]*$ ]] || { echo "$seconds is not a number of seconds" >&2; exit 2; }
targets=("${@:2}")

found=(/usr/lib/llvm-*/lib/clang/*/lib/linux/libclang_rt.fuzzer_no_main-"$(uname -m)".a)
libfuzzer=${LIBFUZZER:-${found[-1]}}
[ -f "$libfuzzer" ] || {
  echo "libFuzzer is missing: install libclang-rt-19-dev and g++, or set LIBFUZZER to libclang_rt.fuzzer_no_main*.a" >&2
  exit 2
}

# The libraries after libFuzzer are named again, because a static link resolves symbols in order.
flags=(-Clink-arg="$libfuzzer" '-Clink-arg=-Wl,-Bstatic,--start-group,-lstdc++,-lm,-lgcc_eh,-lgcc,-lc,--end-group')
# With --quick all crates come from the build of the tests, without counters.
[ -n "$quick" ] || export RUSTC_WORKSPACE_WRAPPER=$PWD/fuzz/instrument.sh
cargo rustc --locked -p coracle-fuzz --example fuzz --features libfuzzer -- "${flags[@]}"
[ -z "$no_run" ] || exit 0

build=${CARGO_TARGET_DIR:-target}
out=$build/fuzz
TMPDIR=$(mktemp -d)
export TMPDIR
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf --one-file-system "$TMPDIR"' EXIT
# A copy, so that another build does not change the program in the middle of a run.
program=$TMPDIR/fuzz
cp "$build/$(rustc --print host-tuple)/debug/examples/fuzz" "$program"
[ ${#targets[@]} -gt 0 ] || mapfile -t targets < <("$program")
limits=(-timeout=30 -rss_limit_mb=768)
# The check of a change must not depend on luck.
[ -z "$quick" ] || limits+=(-seed=1)

# Prints one line of figures, and what went wrong. Only a target that passes leaves a mark.
run() {
  local target=$1 log=$out/$1.log corpus=("$out/corpus/$1") length=() code=0 input
  mkdir -p "${corpus[0]}"
  [ ! -d "fuzz/seeds/$target" ] || corpus+=("fuzz/seeds/$target")
  # These read at most six steps of three bytes (mutation/mod.rs), and are too slow for inputs to grow that long.
  case $target in objects | pods | workloads | custom_objects) length=(-max_len=18 -len_control=0) ;; esac
  # libFuzzer's limits only cover inputs, not the target's preparation.
  timeout -s KILL $((seconds + 900)) "$program" "$target" "${corpus[@]}" "${limits[@]}" "${length[@]}" \
    -max_total_time="$seconds" -artifact_prefix="$out/$target-" > "$log" 2>&1 || code=$?
  awk -v target="$target" '/^#[0-9]+.* rss: / { runs = substr($1, 2); for (i = 1; i < NF; i++) figure[$i] = $(i + 1) }
    END { printf "%-16s %10d inputs %7d edges %7s\n", target, runs, figure["cov:"], figure["rss:"] }' "$log"
  if [ "$code" = 0 ] && grep -q '^Done [1-9]' "$log" && ! grep -q 'panicked at' "$log"; then
    touch "$TMPDIR/$target.passed"
    return
  fi
  echo "$target: failed with status $code, see $log"
  grep -av '^#[0-9]\|^INFO: \|NEW_FUNC' "$log" | tail -n 60
  input=$(sed -n 's/.*Test unit written to //p' "$log")
  [ -z "$input" ] || echo "to repeat it: FUZZ_TRACE=1 $build/*/debug/examples/fuzz $target ${limits[*]} $input"
}

for target in "${targets[@]}"; do
  while [ "$(jobs -pr | wc -l)" -ge "$jobs" ]; do wait -n || true; done
  run "$target" &
done
wait
failed=()
for target in "${targets[@]}"; do
  [ -e "$TMPDIR/$target.passed" ] || failed+=("$target")
done
[ ${#failed[@]} = 0 ] || { echo "failed: ${failed[*]}" >&2; exit 1; }
