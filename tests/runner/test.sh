#!/usr/bin/env bash
# Tests the runner with toy steps and a toy test program: when a run fails, and whether its list of what did not run is true.
set -euo pipefail
RUNNER=$(realpath "$(dirname "$0")")
export RUNNER HOST_FEATURES=$'root needs root (no sudo)\nfuse \nloop needs loop (no device)'
unset CORACLE_TESTS_STRICT
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

rustc --test -o "$work/toy" - <<'RUST'
#[test] fn plain() {}
#[test] #[ignore = "needs fuse and sh"] fn mounts_too() {}
#[test] #[ignore = "needs fuse, loop and sh"] fn mounts() { panic!() }
#[test] #[ignore = "needs no-such-program"] fn calls() { panic!() }
RUST
cd "$work"

fail() { cat output; echo "FAILED: $*" >&2; exit 1; }
shows() { [[ $(< output) = *"$1"* ]] || fail "the output lacks: $1"; }

# expect DESCRIPTION EXIT_CODE STEPS
expect() {
  local code=0
  bash -euo pipefail -c ". \"\$RUNNER/steps.sh\"; trap stop_steps EXIT; begin_steps logs; $3; end_steps" > output 2>&1 || code=$?
  [ "$code" = "$2" ] || fail "$1: the exit code is $code, not $2"
}

toy="lane step toy \"\$RUNNER/program.sh\" 1m ./toy"
expect 'tests run if the host has their needs' 0 "$toy"
shows 'toy: ok (2 of 2 tests, 2 cannot run)'
shows $'  needs loop (no device)\n      toy: mounts\n  needs no-such-program\n      toy: calls\n\n'
CORACLE_TESTS_STRICT=1 expect 'a strict run needs all tests' 1 "$toy"
HOST_FEATURES=$'root none\nfuse \nloop ' expect 'an ignored test can fail' 1 "$toy"
shows 'test mounts ... FAILED'

expect 'a step that cannot run is listed' 0 "step_unless 'needs luck' one false"
shows $'  needs luck\n      one: all of it'
CORACLE_TESTS_STRICT=1 expect 'a strict run needs all steps' 1 "step_unless 'needs luck' one true"

expect 'a failure does not stop its lane' 1 'both() { step one false; step two true; }; lane both'
shows 'two: ok'
grep -Eq '^ +[0-9]+ +[0-9]+  two$' output || fail 'the table lacks the times of a step'
shows 'FAILED: one'
expect 'a lane that ends early fails' 1 'broken() { false; step one true; }; lane broken; lane true'
shows 'lane 0 was cut short'

echo "the test runner: ok"
