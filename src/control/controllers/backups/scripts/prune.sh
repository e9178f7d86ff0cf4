# shellcheck shell=sh disable=SC2154
# The last step makes the backup count, reads a part of the repository back, and only then removes older backups.
# The arguments are restic's --keep-* options.
read -r volume _ _ is_shared own_before number tags < /cache/draft
read -r kind snapshot < /cache/saved

read_back() {
  [ "$READ_BACK" != 0 ] || return 0
  restic check --quiet --retry-lock 10m --with-cache --read-data-subset "${READ_BACK:-32M}" > /cache/output 2>&1 && return
  code=$?
  show /cache/output
  while read -r line; do
    case $line in *"repository contains errors"*) fail 22 "The repository is damaged. Make a new one in another place." ;; esac
  done < /cache/output
  exit $code
}

forget() {
  restic forget --quiet --retry-lock 10m "$@"
}

[ "$is_shared" = yes ] || restic tag --quiet --retry-lock 10m --set "$branch$kind,$tags" "$snapshot"
read_backups
[ "$own" -gt "$own_before" ] || fail 1 "The backup could not be tagged as $kind."

if [ "$is_shared" = yes ]; then
  echo "Another host holds a lock, so reading back and removing older backups are left to the next backup."
else
  read_back

  if [ "$kind" = consistent ]; then
    read_policy "$@"
    find_expired
    # A person has put other options into the CronJob, which restic applies by date.
    [ -z "$is_custom" ] || [ $# = 0 ] || forget --tag "${branch}consistent,volume=$volume${branch:+,cluster=$CLUSTER}" --keep-tag "number=$number" "$@"
  else
    echo "The claim has no files. This backup is restored only by its ID."
    find_older_empty
  fi
  # shellcheck disable=SC2086
  [ -z "$expired" ] || forget $expired
  forget --tag "$draft" --unsafe-allow-remove-all --prune
fi

# shellcheck disable=SC2086
set -- $chain
print_table "$1"
