# shellcheck shell=sh disable=SC2034,SC2154
# Reads a repository. Nothing here takes a lock, so no lock can stop it.

# restic would wait a quarter of an hour for a server that is away.
read_config() {
  timeout 120 restic cat config --no-lock "$@" > /dev/null
}

is_missing() {
  read_config --repo "$1" 2> /dev/null && return 1
  [ $? = 10 ]
}

# Only a person creates a repository: later, one that is missing is a fault.
open_repository() {
  if [ -n "$FORMER_REPOSITORY" ] && is_missing "$RESTIC_REPOSITORY" && ! is_missing "$FORMER_REPOSITORY"; then
    RESTIC_REPOSITORY=$FORMER_REPOSITORY
    printf '%s\n' "$RESTIC_REPOSITORY" > /cache/repository
  fi

  : > /cache/init
  [ -z "$MAY_CREATE" ] || timeout 120 restic init > /cache/init 2>&1 || true
  read_config && return
  code=$?
  [ $code = 12 ] || show /cache/init
  fail $code "The repository cannot be opened."
}

# Sets `good`, `good_volume`: the newest backup with files. `last_volume`, `last_is_empty`: the newest, with or without.
# `own`: how many were made of $volume; `own_good`, `other_good`: how many with files of that and of other volumes.
# Backups by earlier releases name no volume, and may be empty in spite of their tag.
read_backups() {
  restic snapshots --no-lock --json --tag consistent --tag empty > /cache/backups
  read -r backups < /cache/backups
  good='' good_volume='' last_volume='' last_is_empty='' own=0 own_good=0 other_good=0
  its_volume='' is_empty=''

  # restic lists the oldest first, and `short_id` is the last field of each.
  set -f
  blanks=$IFS IFS=',[]{}'
  for field in $backups; do
    case $field in
      '"volume='*) field=${field#*=}; its_volume=${field%\"} ;;
      '"empty"' | '"total_files_processed":0') is_empty=yes ;;
      '"short_id":'*) field=${field%\"}; count_backup "${field##*\"}" ;;
    esac
  done
  IFS=$blanks
  set +f
}

count_backup() {
  [ "$its_volume" != "$volume" ] || own=$((own + 1))
  if [ -z "$is_empty" ]; then
    good=$1 good_volume=$its_volume
    if [ "$its_volume" = "$volume" ]; then own_good=$((own_good + 1)); else other_good=$((other_good + 1)); fi
  fi
  last_volume=$its_volume last_is_empty=$is_empty
  its_volume='' is_empty=''
}
