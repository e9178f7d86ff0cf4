# shellcheck shell=sh disable=SC2034,SC2154
# Reads the volume.

# Directories alone do not count: mkfs, subPath and applications make them in any new volume.
has_files() {
  for path in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    [ ! -L "$path" ] || continue
    if [ -f "$path" ] || { [ -d "$path" ] && has_files "$path"; }; then return 0; fi
  done
  return 1
}

continues_backups() {
  [ "$last_volume" != "$volume" ] || return 0
  [ -z "$VOLUME_RECREATED" ] || return 1
  case $VOLUME_ORIGIN in
    filled) [ "$own" = 0 ] ;;
    backed-up) [ -z "$last_volume" ] ;;
    *) return 1 ;;
  esac
}

refuse_empty_volume() {
  fail 21 "The claim has no files any more, so no backup was made. Restore it with \`coracle volume restore CLAIM --replace\`, or go on with \`coracle volume backup CLAIM --accept-volume\`."
}

# Sets `snapshot`, and returns restic's exit code. The time decides which backup is the newest, and a board's own clock may be wrong.
back_up() {
  code=0 snapshot=''
  TZ=UTC restic backup --host coracle --no-scan ${CLUSTER_TIME:+--time "$CLUSTER_TIME"} "$@" /data > /cache/output || code=$?
  show /cache/output
  while read -r first second third; do
    [ "$first $third" != "snapshot saved" ] || snapshot=$second
  done < /cache/output
  return $code
}
