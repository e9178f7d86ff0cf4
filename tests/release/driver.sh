# shellcheck shell=bash
# Runs the steps of `./dev release-check`, remembers those that have passed, and prints the table.
#
# A step NAME is declared with `step`, and is the function `check_NAME`. The caller also defines `build INPUT`,
# `files_of INPUT`, which prints the paths of what was built, the main binary first, and `recipe_of INPUT`, which prints
# what the build depends on. Each runs under `set -e`.

# shellcheck source=tests/release/sources.sh
. "$(dirname "${BASH_SOURCE[0]}")/sources.sh"

STATE=target/release-check
steps=()
declare -A inputs_of summary_of paths_of

# step NAME INPUTS SUMMARY [PATH…]: the paths are those that it uses without naming them; see sources.sh.
# A step with neither inputs nor paths depends on the outside world, and is never skipped.
step() {
  steps+=("$1")
  inputs_of[$1]=$2 summary_of[$1]=$3 paths_of[$1]=${*:4}
}

sources_checksum() { checksum_without; }

# built_checksums INPUT…
built_checksums() {
  local input file
  for input; do
    files_of "$input" | while IFS= read -r file; do
      if [ -e "$file" ]; then sha256sum "$file"; else echo "absent $file"; fi
    done
  done
}

build_fingerprint() {
  recipe_of "$1"
  built_checksums "$1"
}

# step_fingerprint NAME INPUT…
step_fingerprint() {
  local paths unused
  read -ra paths <<< "${paths_of[$1]}"
  unused=$(unused_by "check_${1//-/_}" "${paths[@]}")
  read -ra paths <<< "$unused"
  checksum_without "${paths[@]}"
  built_checksums "${@:2}"
}

# is_recorded FILE FINGERPRINT
is_recorded() { [ -e "$1" ] && [ "$(< "$1")" = "$2" ]; }

# require_same FINGERPRINT COMMAND…
require_same() {
  local now
  now=$("${@:2}")
  [ "$now" = "$1" ] || { echo "the sources or a binary have changed during the check" >&2; exit 1; }
}

ensure_built() {
  local record=$STATE/$1.built now
  now=$(build_fingerprint "$1")
  ! is_recorded "$record" "$now" || return 0

  rm -f "$record"
  (build "$1")
  require_same "$sources" sources_checksum
  now=$(build_fingerprint "$1")
  ! grep '^absent ' <<< "$now" || exit 1
  echo "$now" > "$record"
}

# attempt NAME INPUT…: builds and checks. The fingerprint is left in NAME.tested.
attempt() {
  local input before
  require_same "$sources" sources_checksum
  for input in "${@:2}"; do ensure_built "$input"; done
  before=$(step_fingerprint "$@")
  tee "$STATE/$1.tested" <<< "$before"

  ("check_${1//-/_}")
  require_same "$sources" sources_checksum
  require_same "$before" step_fingerprint "$@"
}

# tested_binaries NAME INPUT…: the start of the checksum of each input's main binary.
tested_binaries() {
  local input files
  [[ $# -gt 1 && -e $STATE/$1.tested ]] || { echo -; return; }
  for input in "${@:2}"; do
    files=$(files_of "$input")
    grep -F -m 1 "  ${files%%$'\n'*}" "$STATE/$1.tested" | cut -c 1-12
  done | paste -sd ,
}

row() { printf '%-14s %-14s %8s  %-25s  %s\n' "$@"; }

# Adds a row to `table`. NAME.passed is written last, so a step that was killed has none.
run_step() {
  local name=$1 input inputs built now result='passed before' seconds log code began=$SECONDS
  read -ra inputs <<< "${inputs_of[$name]}"
  now=$(step_fingerprint "$name" "${inputs[@]}")
  for input in "${inputs[@]}"; do
    built=$(build_fingerprint "$input")
    is_recorded "$STATE/$input.built" "$built" || now=outdated
  done

  if [[ -n ${inputs_of[$name]}${paths_of[$name]} && -s $STATE/$name.passed ]] && is_recorded "$STATE/$name.tested" "$now"; then
    read -r seconds log < "$STATE/$name.passed"
  else
    rm -f "$STATE/$name".{passed,tested}
    log=$(mktemp "$STATE/$name-$(date -u +%Y%m%d-%H%M%S)-XXX.log")
    echo "$name: running; the log is $log" >&2

    # In a condition, or before `||`, the step would ignore `set -e`.
    set +e
    (set -e; attempt "$name" "${inputs[@]}") < /dev/null > "$log" 2>&1 9>&-
    code=$?
    set -e

    seconds=$((SECONDS - began))
    if [ "$code" = 0 ]; then
      result=passed
      echo "$seconds $log" > "$STATE/$name.passed"
    else
      result=FAILED failures=$((failures + 1))
      tail -n 20 "$log" >&2
    fi
  fi
  table+=("$(row "$name" "$result" "$seconds s" "$(tested_binaries "$name" "${inputs[@]}")" "$log")")
}

usage() {
  local name
  echo "usage: ./dev release-check [STEP…]     default: all"
  for name in "${steps[@]}"; do printf '  %-14s %s\n' "$name" "${summary_of[$name]}"; done
}

release_check() {
  local name sources table=() left_out=() failures=0
  shopt -s inherit_errexit
  trap 'exit 130' INT
  [ $# -gt 0 ] || set -- "${steps[@]}"
  for name; do
    [ "$name" != --help ] || { usage; return; }
    [ -n "${summary_of[$name]:-}" ] || { usage >&2; return 2; }
  done

  mkdir -p "$STATE"
  exec 9> "$STATE/lock"
  flock --nonblock 9 || { echo "another release check runs in this checkout" >&2; return 1; }

  sources=$(sources_checksum)
  for name; do run_step "$name"; done

  row step result time 'SHA-256 of the binary' log
  printf '%s\n' "${table[@]}"
  for name in "${steps[@]}"; do [[ " $* " = *" $name "* ]] || left_out+=("$name"); done
  [ ${#left_out[@]} = 0 ] || echo "A release also needs: ${left_out[*]}"
  [ "$failures" = 0 ]
}
