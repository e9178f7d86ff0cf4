# shellcheck shell=sh disable=SC2154
# The argument is a backup's ID, or `latest` for the newest one that has files.
snapshot=$1
open_repository
if [ "$snapshot" = latest ]; then
  read_backups
  [ -n "$good" ] || fail 1 "The repository has no complete backup with files. \`coracle volume backups\` lists the empty ones, which --snapshot restores."
  [ -z "$last_is_empty" ] || echo "The newest backup is empty, so an earlier one is restored."
  snapshot=$good
fi

restic restore "$snapshot" --no-lock --target / --sparse --verify
sync -f /data
