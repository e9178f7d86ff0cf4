#!/usr/bin/env bash
# Runs the black-box suites of earlier releases, unchanged, against today's debug build. Run it in the checkout's root.
#
#   earlier_suites.sh build                                builds the suites from this repository's history, once
#   earlier_suites.sh run BINARY [COMMIT [SUITE [FILTER]]]    as root; BINARY has coracle-witness beside it
#
# The tests in earlier_exceptions.txt are left out, because one of them would wait for ever. All others must pass.
set -euo pipefail
COMMITS=(5ca77fad 30f59470 d63c067c)
SUITES=(api node cluster)
EXCEPTIONS=$PWD/tests/release/earlier_exceptions.txt
STATE=$PWD/target/release-check/earlier-suites

build() {
  local checkout=$STATE/$1 suite
  [ ! -e "$checkout/built" ] || return 0
  mkdir -p "$checkout"
  git archive "$1" | tar --extract --directory "$checkout"

  (cd "$checkout" && CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 cargo build --locked "${SUITES[@]/#/--test=}")
  for suite in "${SUITES[@]}"; do
    find "$checkout"/target/*/debug/deps -name "$suite-*" -executable -exec ln --force {} "$checkout/$suite-suite" \;
  done
  touch "$checkout/built"
}

# Some tests know only the path at which cargo has put their own release's binaries.
install_binaries() {
  local directory
  for directory in "$STATE/$1"/target/*/debug; do
    cp --remove-destination "$binary" "$directory/coracle"
    cp --remove-destination "$(dirname "$binary")/coracle-witness" "$directory/"
  done
}

# run COMMIT SUITE [FILTER]
run() {
  local log=$STATE/$1-$2.log skipped
  mapfile -t skipped < <(awk -v commit="$1" -v suite="$2" '(index($1, commit) || $1 == "all") && $2 == suite { print "--skip=" $3 }' "$EXCEPTIONS")

  # Tests that cannot run fail, so that none is skipped unseen.
  (cd "$STATE/$1" && CORACLE_TESTS_STRICT=1 RUST_LIB_BACKTRACE=0 "./$2-suite" --include-ignored "${skipped[@]}" "${@:3}") \
    > "$log" 2>&1 < /dev/null || true
  echo "$1 $2: $(grep -a '^test result' "$log" || echo 'did not finish')"
  ! grep -aq '^test result: ok\. [1-9]' "$log" || return 0

  grep -aE '^test [^ ]+ +\.\.\. FAILED' "$log" || true
  echo "see $log"
  return 1
}

case ${1:-} in
  build) for commit in "${COMMITS[@]}"; do build "$commit"; done ;;
  run)
    binary=$(realpath "$2") result=0
    for commit in ${3:-"${COMMITS[@]}"}; do
      install_binaries "$commit"
      for suite in ${4:-"${SUITES[@]}"}; do run "$commit" "$suite" "${@:5}" || result=1; done
    done
    exit $result
    ;;
  *) echo "usage: $0 build | run BINARY [COMMIT [SUITE [FILTER]]]" >&2 && exit 2 ;;
esac
