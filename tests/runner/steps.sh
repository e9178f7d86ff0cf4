# shellcheck shell=bash
# Runs steps side by side, shows their progress, and reports on all at the end.
#
# A step NAME has files in the directory `logs`: NAME.log, NAME.running while it runs, and then NAME.passed or none.

PROGRESS_INTERVAL=30
# A CI service may keep only the end of the output.
FAILURE_LINES_MAX=120

shopt -s nullglob
lanes=()

note() { printf '[%2d:%02d] %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }

# begin_steps DIRECTORY
begin_steps() {
  logs=$1
  rm -rf --one-file-system "$logs"
  mkdir -p "$logs"
  touch "$logs"/{times,not-run}
  note "the logs are in $logs"
  show_progress &
}

# step NAME COMMAND…: `set -e` has no effect in the command, so join its parts by `&&`. A failure counts at the end.
step() {
  local name=$1 result=FAILED
  touch "$logs/$name.running"
  note "$name …"
  TIMEFORMAT="%R %U %S $name"
  # In a subshell, or the time would include background jobs that end meanwhile.
  if (time "${@:2}" < /dev/null > "$logs/$name.log" 2>&1) 2>> "$logs/times"; then
    touch "$logs/$name.passed"
    result=ok
  fi
  rm "$logs/$name.running"
  note "$name: $result$(progress_of "$name")"
}

passed() { [ -e "$logs/$1.passed" ]; }

# step_unless REASON NAME COMMAND…: a step that runs only if the reason against it is empty.
step_unless() {
  if [ -z "$1" ]; then step "${@:2}"; else printf '%s\t%s\n' "$1" "$2: all of it" >> "$logs/not-run"; fi
}

# lane COMMAND…: runs steps in the background.
lane() {
  # Bash forgets the status of an ended job when a later child gets its process ID, so a file holds it.
  { "$@"; touch "$logs/lane-${#lanes[@]}.ended"; } &
  lanes+=($!)
}

join_lanes() { [ ${#lanes[@]} = 0 ] || wait "${lanes[@]}" 2> /dev/null || true; }

# For builds: they have no deadlines, and take the time that the tests leave.
at_low_priority() {
  renice -n 19 "$BASHPID" > /dev/null
  "$@"
}

progress_of() {
  awk '/^ *(Compiling|Checking|Documenting) / { crates++ }
       /^running [0-9]+ test/ { all += $2 }
       /^test .* \.\.\. ok$|^ok$/ { ok++ }
       /^test .* \.\.\. FAILED$|^FAILED$/ { failed++ }
       /^test .* \.\.\. ignored/ { ignored++ }
       END { others = (failed ? ", " failed " FAILED" : "") (ignored ? ", " ignored " cannot run" : "")
             if (all || ignored) printf " (%d of %d tests%s)", ok, all, others
             else if (crates) printf " (%d crates)", crates }' "$logs/$1.log"
}

show_progress() {
  local file name line
  while sleep $PROGRESS_INTERVAL; do
    line=''
    for file in "$logs"/*.running; do
      name=$(basename "$file" .running)
      line+="${line:+, }$name$(progress_of "$name" || true)"
    done
    note "  running: $line"
  done 2> /dev/null
}

stop_tree() {
  local children child
  children=$(grep -ls "^PPid:\s*$1\$" /proc/[0-9]*/status | cut -d / -f 3) || true
  # The parent first, or it would start its next step.
  kill "$1" 2> /dev/null || true
  for child in $children; do stop_tree "$child"; done
}

stop_steps() {
  local job
  for job in $(jobs -pr); do stop_tree "$job"; done
}

show_failure() {
  local log=$logs/$1.log
  printf '\n== %s\n' "$log"
  { grep -a -A 16 -E '^thread .* panicked at|^the wait at .* timed out' "$log" || true; tail -n 40 "$log"; } |
    cut -c 1-240 | tail -n $FAILURE_LINES_MAX
}

# Waits for all lanes. Fails if a step has failed, or with CORACLE_TESTS_STRICT if anything did not run.
end_steps() {
  local number log name failed=()
  join_lanes
  for number in "${!lanes[@]}"; do
    [ -e "$logs/lane-$number.ended" ] || failed+=("lane $number was cut short")
  done

  printf '\n%7s %7s  %s\n' 'wall s' 'CPU s' step
  LC_ALL=C sort -rn "$logs/times" | awk '{ printf "%7.0f %7.0f  %s\n", $1, $2 + $3, $4 }'

  for log in "$logs"/*.log; do
    name=$(basename "$log" .log)
    # libtest prints "ignored, REASON", and libtest-mimic "ignored (REASON)".
    sed -En "s/^test ([^ ]*) +\.\.\. ignored(, (.*)| \((.*)\))?/\3\4\t$name: \1/p" "$log" >> "$logs/not-run"
    ! passed "$name" || continue
    show_failure "$name"
    failed+=("$name")
  done

  if [ -s "$logs/not-run" ]; then
    printf '\nThese did not run on this host:\n'
    LC_ALL=C sort "$logs/not-run" | awk -F '\t' '!seen[$1]++ { print "  " $1 } { print "      " $2 }'
    [ -z "${CORACLE_TESTS_STRICT:-}" ] || failed+=("CORACLE_TESTS_STRICT is set, and not everything ran")
  fi

  echo
  [ ${#failed[@]} != 0 ] || { note "all that ran has passed"; return; }
  grep -ah '^test .* \.\.\. FAILED' "$logs"/*.log || true
  printf 'FAILED: %s\n' "${failed[@]}"
  return 1
}
