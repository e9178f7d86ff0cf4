# shellcheck shell=sh disable=SC2154
# The argument is a backup's ID, or `latest` for the newest one that has files.
snapshot=$1

# restic fills a part of each hole in a sparse file, so only the files' full length is sure to fit. ext4 needs some more.
refuse_size() {
  restic stats "$snapshot" --no-lock --quiet --json > /cache/output
  read -r stats < /cache/output
  bytes=${stats#*\"total_size\":} files=${stats#*\"total_file_count\":}
  size=$(((${bytes%%[!0-9]*} * 9 / 8 + ${files%%[!0-9]*} * 16384) / 1048576 + 16))Mi
  fail 25 "No space left: the backup needs up to $size, because sparse files may lose their holes. Repeat the command with \`--size $size\`. A local claim needs that much free space on node $NODE instead."
}

open_repository
if [ "$snapshot" = latest ]; then
  read_backups
  [ -n "$good" ] || fail 1 "The repository has no complete backup with files. \`coracle volume backups\` lists the empty ones, which --snapshot restores."
  # An earlier release names no cluster, so its fork shows only by the volume.
  if [ "${ours:-$good}" != "$good" ] && { is_taken_over || [ "$ours_volume" != "$good_volume" ]; }; then
    fail 23 "The backups have forked. Choose this cluster's newest with \`--snapshot $ours\`, or the other cluster's with \`--snapshot $good\`."
  fi
  if [ -n "$stray" ] && [ "$last_cluster" != "${CLUSTER:-unknown}" ]; then
    fail 23 "A restored cluster that nobody has confirmed has made a newer backup. Choose it with \`--snapshot $stray\`, or, if that was a rehearsal, the original's newest with \`--snapshot $good\`."
  fi
  [ "$last_kind" = consistent ] || echo "The newest backup is empty, so an earlier one is restored."
  snapshot=$good
fi

code=0
restic restore "$snapshot" --no-lock --target / --sparse --verify 2> /cache/error || code=$?
while read -r line; do
  case $line in *"no space left on device"*) refuse_size ;; esac
done < /cache/error
show /cache/error >&2
[ "$code" = 0 ] || exit "$code"
sync -f /data
