# shellcheck shell=sh disable=SC2154
# The argument is a backup's ID.
open_repository
code=0
# An agent may have written the backup. A file outside the claim could replace a program of this pod, which has the credentials.
restic restore "$1" --no-lock --target / --include /data --sparse --verify 2> /cache/error || code=$?
while read -r line; do
  case $line in *"no space left on device"*)
    fail 25 "No space left: the backup needs up to ${NEEDED_SIZE:-the full length of its files}, because sparse files may lose their holes. Repeat the command with \`--size ${NEEDED_SIZE:-SIZE}\`. A local claim needs that much free space on node $NODE instead." ;;
  esac
done < /cache/error
show /cache/error >&2
[ "$code" = 0 ] || exit "$code"
sync -f /data
