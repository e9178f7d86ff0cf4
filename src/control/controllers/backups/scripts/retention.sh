# shellcheck shell=sh disable=SC2154,SC2034
# Chooses the backups to remove. It counts along the chain, so a wrong date takes the place of one backup at most.

# Reads restic's --keep-* options. Sets `reach`: how many days they reach back, and at least a month.
read_policy() {
  keep_last=0 daily=0 weekly=0 monthly=0 is_custom=''
  for option; do
    case $option in
      *=*[!0-9]*) is_custom=yes ;;
      --keep-last=*) keep_last=${option#*=} ;;
      --keep-daily=*) daily=${option#*=} ;;
      --keep-weekly=*) weekly=${option#*=} ;;
      --keep-monthly=*) monthly=${option#*=} ;;
      *) is_custom=yes ;;
    esac
  done
  [ $# != 0 ] || is_custom=yes

  reach=30
  for span in "$daily" $((weekly * 7)) $((monthly * 31)); do
    [ "$span" -le "$reach" ] || reach=$span
  done
}

# Sets `day`, `week` and `month` to running numbers. Years begin in March, which puts leap days last, and weeks on Monday.
read_date() {
  date=${1%T*}
  month=${date#*-}
  month=$(((1${date%%-*} - 10000) * 12 + 1${month%-*} - 103))
  year=$((month / 12))
  day=$((year * 365 + year / 4 - year / 100 + year / 400 + (month % 12 * 153 + 2) / 5 + 1${date##*-} - 100))
  week=$(((day + 1) / 7))
}

# Keeps the backup if it is the newest of the period $1, and $2 periods are still wanted.
keep_for() {
  [ "$2" -gt 0 ] || return 1
  case $periods in *" $1 "*) return 1 ;; esac
  periods="$periods $1 " is_kept=yes
}

# On a branch, all backups of other clusters stay.
may_remove() {
  [ -z "${branch:-}" ] || [ "$its_cluster" = "$CLUSTER" ]
}

# Sets `expired`. The backup $number has just been made, and is never among them.
find_expired() {
  expired='' oldest='' periods='' has_other='' age=0 later_day=''
  for record in $chain; do
    unpack "$record"
    [ "$its_kind" = consistent ] || continue
    may_remove || continue

    # Monthly backups are two months apart at most. A longer gap may be a jump of the clock, and ages nothing.
    read_date "$its_time"
    gap=$((${later_day:-$day} - day)) later_day=$day
    [ $gap -lt 0 ] || [ $gap -gt 62 ] || age=$((age + gap))

    is_kept=''
    [ "$its_number" -lt "$number" ] || is_kept=yes
    if [ "$its_volume" != "$volume" ] || [ "${its_cluster:-$CLUSTER}" != "$CLUSTER" ]; then
      # Backups of this volume never push out those of another volume or cluster. These go by age, except for the newest.
      [ -n "$is_kept" ] || [ -z "$has_other" ] || [ $age -le "$reach" ] || expired="$expired $its_id"
      has_other=yes
      continue
    fi

    ! keep_for "$its_id" "$keep_last" || keep_last=$((keep_last - 1))
    ! keep_for "day$day" "$daily" || daily=$((daily - 1))
    ! keep_for "week$week" "$weekly" || weekly=$((weekly - 1))
    ! keep_for "month$month" "$monthly" || monthly=$((monthly - 1))
    expired="$expired${oldest:+ $oldest}" oldest=''
    [ -n "$is_kept$is_custom" ] || oldest=$its_id
  done

  # The oldest backup stands in for the periods that have none yet.
  [ $((daily + weekly + monthly)) -gt 0 ] || expired="$expired${oldest:+ $oldest}"
}

find_older_empty() {
  expired=''
  for record in $chain; do
    unpack "$record"
    may_remove || continue
    [ "$its_kind" != empty ] || [ "$its_number" -ge "$number" ] || expired="$expired $its_id"
  done
}
