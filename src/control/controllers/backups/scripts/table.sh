# shellcheck shell=sh disable=SC2154
# Prints backups with restic's columns. restic itself would sort them by date.

print_size() {
  if [ "$1" -lt 1024 ]; then
    printf '%s B' "$1"
    return
  fi

  scale=1
  for unit in KiB MiB GiB TiB; do
    scale=$((scale * 1024))
    [ "$1" -ge $((scale * 1024)) ] || break
  done
  thousandths=$((($1 * 1000 + scale / 2) / scale))
  printf '%d.%03d %s' $((thousandths / 1000)) $((thousandths % 1000)) "$unit"
}

unpack_labels() {
  unpack "$1"
  labels=$its_kind${its_volume:+,volume=$its_volume}${its_cluster:+,cluster=$its_cluster}
}

# Prints the records in its arguments in reverse.
print_table() {
  reversed='' width=4 rule=----------------------------------------
  for record; do
    unpack_labels "$record"
    [ ${#labels} -le "$width" ] || width=${#labels}
    reversed="$record $reversed"
  done

  printf "ID        Time                 Host     %-${width}s  Size\n%s\n" Tags $rule$rule
  for record in $reversed; do
    unpack_labels "$record"
    printf "%s  %s %s  coracle  %-${width}s  " "$its_id" "${its_time%T*}" "${its_time#*T}" "$labels"
    # Older versions of restic record no size, and their backups must not look empty.
    if [ "$its_bytes" != 0 ] || [ "$its_kind" = empty ]; then print_size "$its_bytes"; fi
    echo
  done
  printf '%s\n' $rule$rule "$# snapshots"
}
