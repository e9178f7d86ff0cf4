# shellcheck shell=sh disable=SC2154
# The last step makes the backup count, reads a part of the repository back, and only then removes older backups.
# The arguments are restic's --keep-* options.
read -r volume _ _ is_shared own_before < /cache/draft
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

# Sets `days`: how far the options reach back, and at least a month.
reach() {
  days=30
  for option; do
    case $option in
      --keep-daily=*) span=${option#*=} ;;
      --keep-weekly=*) span=$((${option#*=} * 7)) ;;
      --keep-monthly=*) span=$((${option#*=} * 31)) ;;
      *) span=0 ;;
    esac
    [ "$span" -le "$days" ] || days=$span
  done
}

if [ "$is_shared" = yes ]; then
  echo "Another host holds a lock, so reading back and removing older backups are left to the next backup."
else
  restic tag --quiet --retry-lock 10m --set "$kind,volume=$volume" "$snapshot"
  read_backups
  [ "$own" -gt "$own_before" ] || fail 1 "The backup could not be tagged as $kind."
  read_back

  if [ "$kind" = consistent ]; then
    # Backups of this volume never push out those of an earlier one. These go by their age, except for the newest.
    reach "$@"
    [ "$other_good" -le 1 ] || forget --tag consistent --keep-tag "volume=$volume" --keep-within "${days}d" --keep-last $((own_good + 1))
    forget --tag "consistent,volume=$volume" "$@"
  else
    echo "The claim has no files. This backup is restored only by its ID."
    forget --tag empty --keep-last 1
  fi
  forget --tag draft --unsafe-allow-remove-all --prune
fi
restic snapshots --no-lock --compact --latest 1 --tag "$kind,volume=$volume"
