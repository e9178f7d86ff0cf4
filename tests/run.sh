#!/usr/bin/env bash
# The steps of `./dev check` (quick), `./dev test` (all) and `./dev board` (board), which install what these need. docs/develop/testing.md describes them.
set -euo pipefail
cd "$(dirname "$0")/.."
logs=target/ci
rm -rf --one-file-system "$logs"
mkdir -p "$logs"

# Only tests with real nodes get a second try, and only this many in a run.
REPEATABLE=(api node cluster)
REPEATS_MAX=3
RUNNER=CARGO_TARGET_$(rustc --print host-tuple | tr a-z- A-Z_)_RUNNER

# step NAME COMMAND…: runs the command and records its wall and processor time. `set -e` has no effect in it, so commands
# are joined by `&&`.
step() {
  local name=$1 code=0
  shift
  printf '\n== %s (%s s)\n' "$name" "$SECONDS"
  TIMEFORMAT="%R %U %S $name"
  { time "$@" 2>&3; } 3>&2 2>>"$logs/times" || code=$?
  [ "$code" = 0 ] || echo "$name" >> "$logs/failed"
  return "$code"
}

# cargo_test SUITE ARGUMENT…: tests that are marked as ignored need root or a program, and have both here.
# The limit ends a test program that hangs; lib has one program for each crate.
cargo_test() {
  local target=(--test "$1") limit=60m
  [ "$1" != lib ] || { target=(--lib) && limit=15m; }
  env "$RUNNER=${!RUNNER:-} timeout --foreground --verbose --kill-after=1m $limit" \
    cargo test --locked --no-fail-fast "${target[@]}" -- --include-ignored "${@:2}" < /dev/null
}

# suite SUITE [ARGUMENT…]: runs a suite, and notes the failed tests that `repeat` may try again.
suite() {
  local name=$1 log=$logs/$1.log code=0 tests
  cargo_test "$@" > "$log" 2>&1 || code=$?
  cat "$log"
  if [ "$code" = 0 ]; then
    grep -q '^test result: ok\. [1-9]' "$log" || { echo "$name ran no test"; return 1; }
    return
  fi
  [[ " ${REPEATABLE[*]} " = *" $name "* ]] || return "$code"
  mapfile -t tests < <(sed -n '/^failures:$/,/^test result/s/^    \([a-z0-9_]*::[^ ]*\)$/\1/p' "$log" | sort -u)
  [ ${#tests[@]} -gt 0 ] || return "$code"
  printf '%s\n' "${tests[@]/#/$name }" >> "$logs/repeat"
}

repeat() {
  local name test code=0
  if [ "$(wc -l < "$logs/repeat")" -gt "$REPEATS_MAX" ]; then
    echo "more than $REPEATS_MAX tests failed:" && cat "$logs/repeat"
    return 1
  fi
  while read -r name test; do
    if cargo_test "$name" --exact "$test"; then
      echo "$name $test" >> "$logs/unsteady"
    else
      echo "$name $test" >> "$logs/failed"
      code=1
    fi
  done < "$logs/repeat"
  return "$code"
}

lint_scripts() {
  local python=target/tools/linters/bin/python
  local sources=(tests/endurance benches/slow_flush.py) rules=(--no-cache --config tests/endurance/ruff.toml)
  "$python" -m ruff format "${rules[@]}" --check "${sources[@]}" &&
    (cd tests/endurance && "../../$python" -m ruff check --no-cache --config ruff.toml . ../../benches/slow_flush.py) &&
    "$python" -m mypy --strict --cache-dir target/mypy "${sources[@]}" &&
    shellcheck --external-sources dev tests/run.sh tests/endurance/*.sh benches/volumes.sh &&
    shellcheck --shell sh src/cli/admin/volume/copy.sh src/controllers/backups/scripts/*.sh
}

# endurance SCENARIO OPTION…: runs it with the binary of the tests.
endurance() {
  local binary
  binary=${CARGO_TARGET_DIR:-target}/$(rustc --print host-tuple)/debug/coracle
  ${!RUNNER:+"${!RUNNER}"} timeout --foreground --verbose --kill-after=2m 15m \
    python3 -B tests/endurance "$1" "$binary" --logs "$logs/$1" "${@:2}"
}

short_storm() {
  local lacking=()
  [ -d /sys/fs/cgroup/blkio ] || lacking+=(--fast-cards)
  [ "$(uname -m)" = x86_64 ] || lacking+=(--same-clocks)
  if [ ${#lacking[@]} -gt 0 ]; then
    echo "test storm ... ignored in part: this machine needs ${lacking[*]}" > "$logs/storm.log"
  fi
  endurance storm --seed 42 --rounds 3 "${lacking[@]}"
}

arm_binary() {
  cross/build.sh --quick aarch64 &&
    ! file -b dist/coracle-aarch64 | grep 'dynamically linked' &&
    qemu-aarch64-static dist/coracle-aarch64 version &&
    qemu-aarch64-static dist/coracle-witness-aarch64 version &&
    # Some checks may fail on a build machine; here they only have to run.
    { qemu-aarch64-static dist/coracle-aarch64 doctor || true; } | tee "$logs/doctor.txt" &&
    grep -q cgroup "$logs/doctor.txt"
}

boards() {
  step "aarch64: a static binary that runs under emulation" arm_binary &&
    step "emulated board: pure cgroup v2, a node's life from a bare host and back" cross/board/test.sh &&
    step "emulated board: two power cuts" cross/board/power_cuts.sh 2
}

# beside NAME COMMAND…: runs it in the background; `join` prints its output.
declare -A background
beside() {
  { "${@:2}" && touch "$logs/$1.passed"; } > "$logs/$1.beside" 2>&1 &
  background[$1]=$!
}
join() {
  # Bash forgets the status of an ended job when a later child gets its process ID.
  wait "${background[$1]}" 2> /dev/null || true
  [ -e "$logs/$1.passed" ] || echo "$1" >> "$logs/failed"
  cat "$logs/$1.beside"
}
at_low_priority() {
  renice -n 19 "$BASHPID" > /dev/null
  "$@"
}
stop() {
  local child
  for child in $(pgrep -P "$1"); do stop "$child"; done
  kill "$1" 2> /dev/null || true
}
clean_up() {
  local job
  for job in $(jobs -p); do stop "$job"; done
  # The tests have installed these as root.
  [ -z "${uses_sudo:-}" ] || sudo -n chown -R "$UID" target/helm target/python "$logs" 2> /dev/null || true
}
trap clean_up EXIT

# Clippy compiles our own crates, so one build gives both the lints and the test programs.
deny_lints() {
  RUSTC_WORKSPACE_WRAPPER=$(rustc --print sysroot)/bin/clippy-driver
  export RUSTC_WORKSPACE_WRAPPER CLIPPY_ARGS=-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__
}

# Cargo runs as the user, and only the test programs as root.
run_tests_as_root() {
  [ "$EUID" != 0 ] || return 0
  echo "The tests start real containers, and run through sudo."
  sudo -v
  uses_sudo=1
  beside sudo bash -c 'while sleep 60; do sudo -n -v; done'
  export "$RUNNER=$PWD/tests/as_root.sh"
}

if [ "$1" = board ]; then
  boards
  exit
fi

step "format" cargo fmt --all --check
if [ "$1" = quick ]; then
  deny_lints
  step "lints and unit tests" cargo test --locked --no-fail-fast --lib
  exit
fi

run_tests_as_root
step "dependencies: licences, duplicates, sources" cargo-deny --locked check licenses bans sources
step "lints of Python and shell" lint_scripts
# It takes the processor time that the rest leaves: most suites wait more than they compute.
beside armv7 at_low_priority step "armv7: types" cross/build.sh --check armv7
deny_lints
step "lints and build" cargo test --locked --lib --tests --benches --no-run

# A failure from here on is reported at the end, after all other steps.
beside cluster step "tests: cluster" suite cluster
step "tests: lib" suite lib || true
step "tests: simulation, 100 seeds" suite simulation --seeds 100 || true
for name in store network runtime image api node; do
  step "tests: $name" suite "$name" || true
done
step "fuzz targets, 2 s each" fuzz/run.sh --quick 2 || true
join cluster
join armv7
# These have deadlines, so they wait until the other suites have ended.
step "storm, 3 rounds" short_storm || true
step "census, short form" endurance census --form short || true
[ ! -e "$logs/repeat" ] || step "second try" repeat || true

printf '\n== done in %s s; wall and processor time of each step, in seconds\n' "$SECONDS"
sort -rn "$logs/times" | awk '{ printf "%7.0f %7.0f ", $1, $2 + $3; $1 = $2 = $3 = ""; print }'
[ ! -e "$logs/unsteady" ] || sed 's/.*/DEFECT to mend: & passed only at the second try/' "$logs/unsteady"
if grep -h '^test .* \.\.\. ignored' "$logs"/*.log && [ -n "${CORACLE_TESTS_STRICT:-}" ]; then
  echo "the ignored tests above" >> "$logs/failed"
fi
if [ -e "$logs/failed" ]; then
  grep -h -A 3 "^thread .* panicked at" "$logs/lib.log" | cut -c 1-300 | tail -n 20 || true
  grep -h '^test .* \.\.\. FAILED' "$logs"/*.log || true
  sed 's/^/FAILED: /' "$logs/failed"
  exit 1
fi
