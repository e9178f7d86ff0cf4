# shellcheck shell=sh disable=SC2034,SC2154
# Puts a repository's backups in the order in which they were made. Their numbers decide, because dates may be wrong.
# A record is one word: NUMBER,ID,KIND,VOLUME,CLUSTER,TIME,BYTES,BRANCH.

unpack() {
  blanks=$IFS IFS=,
  # shellcheck disable=SC2086
  set -- $1
  IFS=$blanks
  its_number=$1 its_id=$2 its_kind=$3 its_volume=$4 its_cluster=$5 its_time=$6 its_bytes=$7 its_branch=${8:-}
}

# Sets `dated`: the records by date. `links`: PREDECESSOR:NUMBER for each tag `after`. `highest`: the highest number, and
# `settings`: the schedule of that backup. Backups by earlier releases lack tags, and may be empty in spite of their tag.
# A branch counts only for the generations in $LINEAGE. `stray`: the newest backup of another branch, if it is the newest of all.
parse_backups() {
  restic snapshots --no-lock --json --tag consistent --tag empty --tag branch-consistent --tag branch-empty > /cache/backups
  read -r backups < /cache/backups
  dated='' links='' highest=0 settings='' stray='' stray_number=0

  # `time` is the first field of each backup, and `short_id` the last.
  set -f
  blanks=$IFS IFS=',[]{}'
  for field in $backups; do
    field=${field%\"}
    case $field in
      '"time":'*) its_time=${field##*\"} its_number='' its_kind=consistent its_volume='' its_cluster='' its_bytes=0 its_settings='' its_branch='' predecessors='' ;;
      *' '* | '"number='*[!0-9]*) ;;
      '"number='[1-9]*) its_number=${field#*=} ;;
      '"after='*) predecessors=$predecessors${field#*=}, ;;
      '"volume='*) its_volume=${field#*=} ;;
      '"cluster='*) its_cluster=${field#*=} ;;
      '"settings='*) its_settings=${field#*=} ;;
      '"empty' | '"total_files_processed":0') its_kind=empty ;;
      '"branch-consistent') its_branch=branch ;;
      '"branch-empty') its_branch=branch its_kind=empty ;;
      '"total_bytes_processed":'*) its_bytes=${field#*:} ;;
      '"short_id":'*)
        if is_foreign_branch; then
          [ "$its_kind" = empty ] || [ "${its_number:-0}" -lt "$stray_number" ] || stray=${field##*\"} stray_number=${its_number:-0}
          continue
        fi
        dated="$dated $its_number,${field##*\"},$its_kind,$its_volume,$its_cluster,${its_time%"${its_time#????-??-??T??:??:??}"},$its_bytes,$its_branch"
        for id in $predecessors; do links="$links $id:${its_number:-1}"; done
        [ "${its_number:-0}" -le "$highest" ] || highest=$its_number settings=$its_settings
        ;;
    esac
  done
  IFS=$blanks
  set +f
  [ "$stray_number" -gt "$highest" ] || stray=''
}

is_foreign_branch() {
  [ -n "$its_branch" ] || return 1
  case " ${LINEAGE:-} " in *" ${its_cluster#*.} "*) return 1 ;; esac
}

# Sets `chain`: the records, newest first. An earlier release gives no number, also after a downgrade. Its backup follows
# those with earlier dates, but comes before each that names it as a predecessor.
sort_backups() {
  chain='' reached=0
  for record in $dated; do
    unpack "$record"
    if [ -z "$its_number" ]; then
      its_number=$reached
      for link in $links; do
        [ "${link%:*}" != "$its_id" ] || [ "${link#*:}" -gt "$its_number" ] || its_number=$((${link#*:} - 1))
      done
      record=$its_number$record
    fi

    if [ "$its_number" -ge "$reached" ]; then
      chain="$record $chain" reached=$its_number
      continue
    fi
    newer='' older=''
    for other in $chain; do
      if [ "${other%%,*}" -gt "$its_number" ]; then newer="$newer $other"; else older="$older $other"; fi
    done
    chain="$newer $record $older"
  done
}

# Sets `last`: the newest backup. `good`: the newest with files. `ours`: the newest with files that $CLUSTER has made.
# `own`: how many were made of $volume. `trunk`: the newest outside a branch.
read_backups() {
  parse_backups
  sort_backups
  last='' last_volume='' last_cluster='' last_kind='' good='' good_volume='' ours='' ours_volume='' own=0 trunk='' trunk_cluster=''
  for record in $chain; do
    unpack "$record"
    [ "$its_volume" != "$volume" ] || own=$((own + 1))
    [ -n "$last" ] || last=$its_id last_volume=$its_volume last_cluster=$its_cluster last_kind=$its_kind
    [ -n "$trunk$its_branch" ] || trunk=$its_id trunk_cluster=$its_cluster
    [ "$its_kind" = consistent ] || continue
    [ -n "$good" ] || good=$its_id good_volume=$its_volume
    [ -n "$ours" ] || [ "$its_cluster" != "${CLUSTER:-unknown}" ] || ours=$its_id ours_volume=$its_volume
  done
}

# Whether another cluster has continued the backups of this one.
is_taken_over() {
  [ -n "$ours" ] && [ -n "$last_cluster" ] && [ "$last_cluster" != "$CLUSTER" ]
}
