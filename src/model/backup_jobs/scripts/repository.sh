# shellcheck shell=sh disable=SC2034,SC2154
# Opens a repository. Nothing here takes a lock, so no lock can stop it.

# Runs restic for at most $1 seconds. It would wait a quarter of an hour for a server that is away, that refuses the credentials
# or that lacks the bucket. After such an answer its next message finds the pipe closed, which ends it.
ask() {
  seconds=$1
  shift
  {
    code=0
    timeout "$seconds" restic "$@" --no-lock 2>&1 > /cache/answer || code=$?
    echo $code > /cache/code
  } | while IFS= read -r line; do
    printf '%s\n' "$line" >&2
    case $line in
      *bucket\ does\ not\ exist*) return "${NO_BUCKET_CODE:-1}" ;;
      *retrying*[Ss]ignature* | *retrying*[Aa]ccess\ [Kk]ey* | *retrying*[Aa]uthoriz* | *retrying*Forbidden* | *retrying*x509:*) break ;;
    esac
  done || return
  read -r code < /cache/code
  [ "$code" != 141 ] || code=1
  return "$code"
}

read_config() {
  ask "${OPEN_SECONDS:-120}" cat config "$@"
}

is_missing() {
  read_config --repo "$1" 2> /dev/null && return 1
  [ $? = 10 ]
}

# Only a person or a claim's first backup creates a repository: later, one that is missing is a fault.
open_repository() {
  case $RESTIC_REPOSITORY in /repository/_claims/*)
    [ -d /repository/_cluster ] || fail 10 "$DIRECTORY on node $NODE is not the cluster's repository. Is its disk mounted there?"
  esac
  if [ -n "$FORMER_REPOSITORY" ] && is_missing "$RESTIC_REPOSITORY" && ! is_missing "$FORMER_REPOSITORY"; then
    RESTIC_REPOSITORY=$FORMER_REPOSITORY
    printf '%s\n' "$RESTIC_REPOSITORY" > /cache/repository
  fi

  : > /cache/init
  [ -z "$MAY_CREATE" ] || timeout "${OPEN_SECONDS:-120}" restic init > /cache/init 2>&1 || true
  read_config && return
  code=$?
  [ $code = 12 ] || show /cache/init
  [ -z "$DIRECTORY" ] || fail $code "The repository $DIRECTORY${RESTIC_REPOSITORY#/repository} cannot be opened on node $NODE."
  fail $code "The repository cannot be opened from node $NODE."
}

# Each call of restic derives the key again, so the list that the step needs also serves to open the repository.
open_and_list() {
  if ask "${OPEN_SECONDS:-30}" snapshots --json 2> /cache/error && [ ! -s /cache/error ]; then
    : > /cache/listed
  else
    open_repository
  fi
}
