#!/usr/bin/env bash
# The steps of `./dev check` (quick) and `./dev test` (all), which install what these need. docs/develop/testing.md describes them.
set -euo pipefail
cd "$(dirname "$0")/.."
logs=target/ci
rm -rf --one-file-system "$logs"
mkdir -p "$logs"

SUITES=(cluster node api store network runtime image simulation)
BINARY=${CARGO_TARGET_DIR:-target}/$(rustc --print host-tuple)/debug/coracle
# Only these tests get a second try, and one that needs it is printed as a defect.
SECOND_TRY=(
  # An election has to end within a stall of seven seconds, which a busy machine can miss.
  replacing::a_leader_with_a_stalled_disk_is_replaced
  # In about one of 25 runs the repaired server takes over a minute to rejoin. The cause is not known.
  cards::a_server_of_three_gets_store_and_keys_from_the_others
)
RUNNER=CARGO_TARGET_$(rustc --print host-tuple | tr a-z- A-Z_)_RUNNER

# step NAME COMMAND…: runs the command and records its wall and processor time. `set -e` has no effect in it, so commands
# are joined by `&&`.
step() {
  local name=$1 code=0
  shift
  printf '\n== %s (%s s)\n' "$name" "$SECONDS"
  TIMEFORMAT="%R %U %S $name"
  # In a subshell, or the time would include background jobs that end meanwhile.
  (time "$@" 2>&3) 3>&2 2>>"$logs/times" || code=$?
  [ "$code" = 0 ] || echo "$name" >> "$logs/failed"
  return "$code"
}

# limited TIME COMMAND…: runs it as root, and ends it if it hangs.
limited() { ${!RUNNER:+"${!RUNNER}"} timeout --foreground --verbose --kill-after=2m "$@" < /dev/null; }

# logged NAME COMMAND…: runs tests, and fails also if there were none.
logged() {
  "${@:2}" 2>&1 | tee "$logs/$1.log" || return
  grep -q '^test result: ok\. [1-9]' "$logs/$1.log" || { echo "$1 ran no test"; return 1; }
}

build_suites() { cargo test --locked --color never --no-run "${SUITES[@]/#/--test=}" 2>&1 | tee "$logs/programs"; }

# run_suite SUITE [ARGUMENT…]: runs without cargo, which would wait for the builds beside it. Tests that are marked as ignored
# need root or a program, and have both here.
run_suite() {
  local program failed test
  program=$(sed -n "s|^ *Executable tests/$1/main.rs (\(.*\))\$|\1|p" "$logs/programs")
  ! logged "$1" limited 60m "$program" --include-ignored "${@:2}" || return 0

  mapfile -t failed < <(sed -n '/^failures:$/,/^test result/s/^    \([a-z0-9_]*::[^ ]*\)$/\1/p' "$logs/$1.log" | sort -u)
  [ ${#failed[@]} -gt 0 ] || return 1
  for test in "${failed[@]}"; do
    [[ " ${SECOND_TRY[*]} " = *" $test "* ]] && logged second-try limited 15m "$program" --exact "$test" || return
    echo "$1 $test" >> "$logs/unsteady"
  done
}
suite() { RUST_LIB_BACKTRACE=0 step "tests: $1" run_suite "$@" || true; }

# Each crate has a program, and a limit, of its own.
unit_tests() {
  logged lib env "$RUNNER=${!RUNNER:-} timeout --foreground --verbose --kill-after=1m 15m" \
    cargo test --locked --no-fail-fast --lib -- --include-ignored < /dev/null
}

# in_lab FOLDER COMMAND OPTION…: runs a suite in Python with the binary of the tests.
in_lab() { limited 15m python3 -B "tests/$1" "$2" "$BINARY" --logs "$logs/$2" "${@:3}"; }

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

clusters() {
  suite cluster
  step "census, short form" in_lab endurance census --form short || true
}

# The suites with nodes wait more than they compute, so this runs beside them. Only the build has no deadlines.
compute() {
  suite simulation --seeds 100
  (at_low_priority step "lints and build: unit tests, benches" cargo test --locked --lib --tests --benches --no-run) || return 0
  touch "$logs/built"

  beside fuzz step "fuzz targets, 2 s each" fuzz/run.sh --quick --jobs 1 2
  step "tests: lib" unit_tests || true
  join fuzz
}

# The documentation is built from what the check has compiled. It waits for the unit tests, which end the run and use less
# than one core.
cross_check() {
  step "armv7: types" cross/build.sh --check armv7 || return
  until [ -e "$logs/built" ] || [ -e "$logs/failed" ]; do sleep 1; done
  step "documentation of the crates" cross/build.sh --doc armv7
}

step "format" cargo fmt --all --check
if [ "$1" = quick ]; then
  deny_lints
  step "lints and unit tests" cargo test --locked --no-fail-fast --lib
  exit
fi

run_tests_as_root
step "dependencies: licences, duplicates, sources" cargo-deny --locked check licenses bans sources
step "lints of shell, Python and links" tests/lint.sh
step "the driver of the release check" tests/release/test.sh
beside armv7 at_low_priority cross_check
deny_lints
step "lints and build: the product and its suites" build_suites

# A failure from here on is reported at the end, after all other steps.
beside cluster clusters
beside compute compute
for name in node api store network runtime image; do suite "$name"; done
step "files and flags of earlier releases" in_lab compatibility check || true
step "status of spoiled applications" in_lab endurance spoil --cases 6 || true
join cluster
join compute
join armv7

printf '\n== done in %s s; wall and processor time of each step, in seconds\n' "$SECONDS"
sort -rn "$logs/times" | awk '{ printf "%7.0f %7.0f ", $1, $2 + $3; $1 = $2 = $3 = ""; print }'
[ ! -e "$logs/unsteady" ] || sed 's/.*/DEFECT to mend: & passed only at the second try/' "$logs/unsteady"
if grep -h '^test .* \.\.\. ignored' "$logs"/*.log && [ -n "${CORACLE_TESTS_STRICT:-}" ]; then
  echo "the ignored tests above" >> "$logs/failed"
fi
if [ -e "$logs/failed" ]; then
  # A CI service may keep only the end of the output.
  for log in "$logs"/*.log; do
    grep -q '^test result: FAILED' "$log" || continue
    grep -A 12 -E '^thread .* panicked at|^the wait at .* timed out' "$log" | cut -c 1-200 | tail -n 40 || true
  done
  grep -h '^test .* \.\.\. FAILED' "$logs"/*.log || true
  sed 's/^/FAILED: /' "$logs/failed"
  exit 1
fi
