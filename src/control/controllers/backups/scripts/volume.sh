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
  # A person has accepted a directory that a snapshot has brought back, and has then removed its node's note.
  [ "$last_volume" != "$volume+replaced" ] || return 0
  [ -z "$VOLUME_RECREATED" ] || return 1
  # After a downgrade, the first release has made backups of this volume that do not name it.
  [ -n "$last_volume" ] || [ "$own" = 0 ] || return 0
  case $VOLUME_ORIGIN in
    filled) [ "$own" = 0 ] ;;
    backed-up) [ -z "$last_volume" ] ;;
    *) return 1 ;;
  esac
}

# Whether the volume belongs to these backups, but the newest one comes from another volume or cluster.
is_forked() {
  if continues_backups; then
    is_taken_over
  else
    [ "$own" != 0 ] || [ "$VOLUME_ORIGIN$VOLUME_RECREATED" = backed-up ]
  fi
}

refuse_empty_volume() {
  fail 21 "The claim has no files any more, so no backup was made. Restore it with \`coracle volume restore CLAIM --replace\`, or go on with \`coracle volume backup CLAIM --accept-volume\`."
}

# Sets `snapshot`, and returns restic's exit code. A board's own clock may be wrong.
back_up() {
  code=0 snapshot=''
  TZ=UTC restic backup --host coracle --no-scan ${CLUSTER_TIME:+--time "$CLUSTER_TIME"} "$@" /data > /cache/output || code=$?
  show /cache/output
  while read -r first second third; do
    [ "$first $third" != "snapshot saved" ] || snapshot=$second
  done < /cache/output
  return $code
}
