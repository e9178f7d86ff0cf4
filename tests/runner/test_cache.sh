#!/usr/bin/env bash
# Tests CI's cache with the real cargo and a toy project: what a new checkout compiles, and what it then runs.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
unset CARGO_TARGET_DIR RUSTC_WORKSPACE_WRAPPER
export CORACLE_CI_CACHE=$work/cache CARGO_TERM_COLOR=never

mkdir -p "$work"/{project,dependency}/src
cp --parents .ci/run .cargo/config.toml rust-toolchain.toml cross/*.patch tests/runner/{cache,tools}.sh "$work/project"
cd "$work"
touch dependency/src/lib.rs project/Cargo.lock
printf '[package]\nname = "dependency"\nedition = "2024"\n' > dependency/Cargo.toml
printf '[package]\nname = "coracle"\nedition = "2024"\n[dependencies]\ndependency.path = "../dependency"\n' > project/Cargo.toml
printf '#!/bin/sh\nrm Cargo.lock\ncargo run --offline\n' | install /dev/stdin project/dev

fail() { cat output; echo "FAILED: $*" >&2; exit 1; }

# expect DESCRIPTION COMPILED_CRATES: in a new checkout, whose sources look older than any build.
expect() {
  local checkout compiled
  checkout=$(mktemp -d checkout-XXX)
  cp -a project/. "$checkout"
  echo "fn main() { println!(\"this is $checkout\") }" > "$checkout/src/main.rs"
  touch --date 2001-01-01 "$checkout/src/main.rs"

  "$checkout/.ci/run" --basic > output 2>&1 || fail "$1: the run failed"
  grep -qx "this is $checkout" output || fail "$1: the program of another checkout ran"
  compiled=$(awk '$1 == "Compiling" { print $2 }' output | xargs)
  [ "$compiled" = "$2" ] || fail "$1: compiled '$compiled', not '$2'"
}

expect 'an empty cache' 'dependency coracle'
expect 'a filled cache' coracle
CORACLE_CI_CACHE='' expect 'no cache' 'dependency coracle'
CORACLE_CI_CACHE=/dev/null/cache expect 'a cache that cannot be written' 'dependency coracle'
{ flock 8; expect 'a cache that another run uses' 'dependency coracle'; } 8> cache/lock

truncate --size -1 cache/*/dependencies.tar
expect 'a damaged cache' 'dependency coracle'
expect 'the run after that' coracle

echo '# changed' >> project/Cargo.toml
expect 'other dependencies' 'dependency coracle'
caches=(cache/*/)
[ ${#caches[@]} = 1 ] || fail "an outdated cache has stayed"

echo 'exit 1' >> project/dev
! project/.ci/run > output 2>&1 || fail "saving the cache hides a failure"
echo "the cache of CI: ok"
