# shellcheck shell=sh disable=SC2154
# Prints the records in its arguments in reverse, with restic's columns. restic itself would sort them by date.
print_table() {
  rows='' width=4 rule=----------------------------------------
  for record; do
    unpack "$record"
    labels=$its_kind${its_volume:+,volume=$its_volume}${its_cluster:+,cluster=$its_cluster}
    [ ${#labels} -le "$width" ] || width=${#labels}
    rows="$its_id ${its_time%T*} ${its_time#*T} $labels $(((its_bytes + 1023) / 1024)) $rows"
  done

  printf "ID        Time                 Host     %-${width}s  Size\n%s\n" Tags $rule$rule
  # shellcheck disable=SC2086
  [ $# = 0 ] || printf "%s  %s %s  coracle  %-${width}s  %s KiB\n" $rows
  printf '%s\n' $rule$rule "$# snapshots"
}
