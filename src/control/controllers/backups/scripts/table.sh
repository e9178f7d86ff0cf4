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

# Prints the records in its arguments in reverse.
print_table() {
  reversed='' rule=----------------------------------------
  for record; do reversed="$record $reversed"; done

  printf "ID        Time                 Host     Tags        Size\n%s\n" $rule$rule
  for record in $reversed; do
    unpack "$record"
    # Older versions of restic record no size, and their backups must not look empty.
    size=''
    if [ "$its_bytes" != 0 ] || [ "$its_kind" = empty ]; then size=$(print_size "$its_bytes"); fi
    labels=${its_volume:+,volume=$its_volume}${its_cluster:+,cluster=$its_cluster}${its_branch:+,branch}
    printf '%s  %s %s  coracle  %-10s  %s%s\n' "$its_id" "${its_time%T*}" "${its_time#*T}" "$its_kind" "$size" "${labels:+  ${labels#,}}"
  done
  printf '%s\n' $rule$rule "$# snapshots"
}
