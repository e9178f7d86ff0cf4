# shellcheck shell=sh disable=SC2154,SC2034
# Says in its last line whether the volume is the one that was backed up. It writes nothing.
volume=${VOLUME:-unknown}${VOLUME_RECREATED:++$VOLUME_RECREATED}
open_repository
read_backups

if [ -z "$good" ]; then
  echo no-backup
elif is_forked && has_files /data; then
  echo fork
elif ! continues_backups; then
  echo new-volume
elif [ "$last_kind" = consistent ] && ! has_files /data; then
  echo empty-volume
else
  echo intact
fi
