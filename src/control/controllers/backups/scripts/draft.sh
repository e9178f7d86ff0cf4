# shellcheck shell=sh disable=SC2154
# The first pass sends most of the data while the claim's pods run.
# The controller sets VOLUME, VOLUME_ORIGIN, CLUSTER, LINEAGE, UNCONFIRMED and SETTINGS. The kubelet sets VOLUME_RECREATED and
# CLUSTER_TIME, and a person ACCEPT_VOLUME.

# A stale lock is one of a dead process on this host, or one older than 30 minutes. Its process ID may be that of
# `restic unlock` itself, so one try is not enough. Returns 11 if a lock stays.
clear_locks() {
  for _ in 1 2 3; do
    restic forget --quiet --tag "$draft" --keep-last 1 2> /cache/error && return
    # Other errors show again in later steps, and must not stop the backup.
    [ $? = 11 ] || return 0
    restic unlock
  done
  return 11
}

# Prints an exclude pattern that matches the path.
pattern() {
  text=$1
  for special in "\\" '[' '$' "$newline"; do
    while [ "${text#*"$special"}" != "$text" ]; do text="${text%%"$special"*}?${text#*"$special"}"; done
  done
  # restic would trim white space.
  case $text in *[!a-zA-Z0-9]) text="$text*" ;; esac
  printf '%s\n' "$text"
}

list_written_files() {
  for path in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    [ ! -L "$path" ] || continue
    # shellcheck disable=SC3013 # dash and busybox have -nt.
    if [ -d "$path" ]; then
      list_written_files "$path"
    elif [ -f "$path" ] && ! [ /cache/start -nt "$path" ]; then
      pattern "$path"
    fi
  done
}

# Sets `number` and `tags`. The predecessors are the last backup, and those without a number whose date is still to come.
link_to_chain() {
  number=$((highest + 1))
  tags=volume=$volume,number=$number${last:+,after=$last}${CLUSTER:+,cluster=$CLUSTER}${SETTINGS:+,settings=$SETTINGS}
  for record in $dated; do
    unpack "$record"
    # shellcheck disable=SC3012 # dash and busybox compare strings.
    [ -n "$its_number" ] || [ "$its_id" = "$last" ] || [ "${its_time%T*} ${its_time#*T}" \< "$CLUSTER_TIME" ] || tags=$tags,after=$its_id
  done
}

newline='
'
volume=${VOLUME:-unknown}${VOLUME_RECREATED:++$VOLUME_RECREATED}
open_repository
read_backups
link_to_chain

if [ "${UNCONFIRMED:-no}" != no ] && [ -n "$trunk" ] && [ "$trunk_cluster" != "$CLUSTER" ]; then
  [ "$UNCONFIRMED" = branch ] || fail 24 "This cluster was restored on an empty board, and the original may still write to the repository, so no backup was made. If this cluster replaces it, run \`coracle snapshot confirm\`."
  : > /cache/branch
  use_branch
fi

may_be_empty=yes
if [ -n "$good" ] && [ -z "$ACCEPT_VOLUME" ]; then
  ! is_forked || fail 23 "The backups have forked: the newest, $last, was made of another volume or by another cluster, so no backup was made. Stop the other cluster's backups, if there is one. Then go on with \`coracle volume backup CLAIM --accept-volume\`, or take that data with \`coracle volume restore CLAIM --replace --snapshot $good\`."
  continues_backups || fail 20 "The earlier backups were made of another volume, so no backup was made. Restore the claim with \`coracle volume restore CLAIM --replace\`, or go on with \`coracle volume backup CLAIM --accept-volume\`."
  [ "$last_kind" = empty ] && [ "$last_volume" = "$volume" ] || may_be_empty=no
fi
[ $may_be_empty = yes ] || has_files /data || refuse_empty_volume

is_shared=no
clear_locks || is_shared=yes

# A write through a mapping changes a file's time only if the page was clean. After this sync, each write leaves a time
# that is not older than /cache/start.
echo > /cache/start
sync -f /data

# Only a good backup of this volume says which files are unchanged.
base=--force
[ "$good_volume" != "$volume" ] || base=--parent=$good
tries=${LOCK_TRIES:-70}
until back_up --tag "$draft" --retry-lock 30s "$base"; do
  # 3: files have vanished meanwhile.
  [ "$code" != 3 ] || break
  [ "$code" = 11 ] || exit "$code"
  tries=$((tries - 1))
  [ $tries -gt 0 ] || fail 11 "Another host has locked the repository. If its restic is dead, the lock ends 30 minutes after it was made."
  restic unlock
  ! clear_locks || is_shared=no
done

# Files that were written meanwhile may change again and keep their time. A parent without them makes the second pass read them.
list_written_files /data > /cache/written
if [ -s /cache/written ]; then
  restic rewrite --exclude-file /cache/written "$snapshot" > /cache/output
  while read -r first second third fourth; do
    [ "$first $second $third" != "saved new snapshot" ] || snapshot=$fourth
  done < /cache/output
fi
echo "$volume $snapshot $may_be_empty $is_shared $own $number $tags" > /cache/draft
