# shellcheck shell=sh disable=SC2034,SC2154
# The start of each script. They run with `sh -e` in dash or busybox, and may call only restic, timeout and sync.
printf %s "$CERTIFICATES" > /cache/ca.pem
[ ! -s /cache/repository ] || read -r RESTIC_REPOSITORY < /cache/repository

fail() {
  echo "$2" >&2
  exit "$1"
}

show() {
  while IFS= read -r line; do printf '%s\n' "$line"; done < "$1"
}

# The kubelet mounts its binary, which decides everything.
run_step() {
  exec /.coracle backup-step "$@"
}
