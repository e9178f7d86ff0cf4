#!/usr/bin/env bash
# Runs the black-box suites of earlier releases, unchanged, against today's debug build. Run it in the checkout's root.
#
#   earlier_suites.sh build                                builds the suites from this repository's history, once
#   earlier_suites.sh run BINARY [COMMIT [SUITE [FILTER]]]    as root; BINARY has coracle-witness beside it
#
# A test may fail only if earlier_exceptions.txt lists it.
set -euo pipefail
COMMITS=(5ca77fad 30f59470)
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
  local log=$STATE/$1-$2.log test unexpected=0
  # Tests that cannot run fail, so that none is skipped unseen.
  (cd "$STATE/$1" && CORACLE_TESTS_STRICT=1 RUST_LIB_BACKTRACE=0 "./$2-suite" --include-ignored "${@:3}") > "$log" 2>&1 < /dev/null || true
  echo "$1 $2: $(grep -a '^test result' "$log" || echo 'did not finish')"
  grep -aq '^test result.* [1-9][0-9]* passed' "$log" || return 1

  while read -r _ test _; do
    ! grep -Eq "^(all|$1) $2 $test " "$EXCEPTIONS" || continue
    echo "  $test has failed; see $log"
    unexpected=1
  done < <(grep -aE '^test [^ ]+ +\.\.\. FAILED' "$log")
  return $unexpected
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
