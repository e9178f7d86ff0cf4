# shellcheck shell=sh disable=SC2034
# The start of each script. They run with `sh -e` in dash or busybox, and may call only restic, timeout and sync.
# Containers pass their results on in /cache.
printf %s "$CERTIFICATES" > /cache/ca.pem
[ ! -s /cache/repository ] || read -r RESTIC_REPOSITORY < /cache/repository

# A cluster that is restored but not confirmed backs up to a branch. Its tags differ, so the original ignores it.
branch='' draft=draft
use_branch() { branch=branch- draft=draft-$CLUSTER; }
[ ! -e /cache/branch ] || use_branch

fail() {
  echo "$2" >&2
  exit "$1"
}

show() {
  while IFS= read -r line; do printf '%s\n' "$line"; done < "$1"
}
