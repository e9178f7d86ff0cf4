#!/usr/bin/env bash
# What a short pod writes to the cards of a server and an agent, as the block devices count it. As root.
#
#   wear.sh CORACLE [PODS [SECONDS]]      default: 30 pods, 60 s apart
#
# As a CronJob does, each round runs a Job and deletes the one before. The kernel traces the writes to the two cards, and their
# sectors say which file they were for.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") pods=${2:-30} seconds=${3:-60}
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/../tests/applications/cluster.sh"
# shellcheck source=benches/gauge/spread.sh
. "$(dirname "$0")/gauge/spread.sh"
diagnose() { kubectl get nodes,pods -o wide; tail -n 15 "$work"/*.log; }

round() {
  local end=$((SECONDS + seconds))
  kubectl create job "job$1" --image coracle.local/hello -- /coracle --version
  kubectl wait --for=condition=Complete --timeout 120s "job/job$1"
  kubectl delete --ignore-not-found "job/job$(($1 - 1))"
  sleep $((end > SECONDS ? end - SECONDS : 0))
  sync --file-system "$work"/[12]
} > /dev/null

# sectors NAME DIRECTORY: prints the first and last sector of each extent.
sectors() {
  [ ! -d "$2" ] || find "$2" -type f -exec filefrag -e -b512 {} + | awk -F '[:.]+' -v name="$1" '/^ *[0-9]+:/ {print "file", name, $4 + 0, $5 + 0}'
}

# account NUMBER ROLE
account() {
  {
    sectors log "$work/$1/data/store/log"
    sectors sled "$work/$1/data/store/db"
    sectors replica "$work/$1/data/replica"
    grep -F " $(tr : , < "/sys/block/${cards[$1]}/dev") " "$trace/trace" | sed 's/.*block_bio_queue: //'
  } | awk -v role="$2" -v pods="$pods" '
    $1 == "file" { name[++files] = $2; first[files] = $3; last[files] = $4; next }
    $2 ~ /W/ && $5 > 0 {
      what = $NF ~ /jbd2/ ? "journal" : $2 ~ /M/ ? "inodes and directories" : "other files"
      for (file = 1; file <= files && what == "other files"; file++) if (first[file] <= $3 && $3 <= last[file]) what = name[file]
      sum[what] += $5
    }
    END { for (what in sum) printf "%-7s %-24s %6.1f KiB\n", role, what, sum[what] / 2 / pods }' | sort
}
written() { awk '{sum += $7} END {print sum}' "/sys/block/${cards[1]}/stat" "/sys/block/${cards[2]}/stat"; }

give_card 1
give_card 2
start_node 1 --profile pi-4
join_node 2 agent --profile pi-4
kubectl cordon node1 > /dev/null
round 1

mountpoint -q /sys/kernel/tracing || mount -t tracefs none /sys/kernel/tracing
trace=$(mktemp -d /sys/kernel/tracing/instances/coracle.XXXX)
trap 'code=$?; rmdir "$trace"; (exit "$code") && finish || finish' EXIT
device() { awk -F : '{print $1 * 1048576 + $2}' "/sys/block/${cards[$1]}/dev"; }
echo "dev == $(device 1) || dev == $(device 2)" > "$trace/events/block/block_bio_queue/filter"
echo 1 > "$trace/events/block/block_bio_queue/enable"
before=$(written)
for pod in $(seq 2 $((pods + 1))); do
  previous=$(written)
  round "$pod"
  echo $((($(written) - previous) / 2)) >> "$work/rounds"
done
echo 0 > "$trace/tracing_on"
account 1 server
account 2 agent
echo "both cards, KiB for each pod: mean $((($(written) - before) / 2 / pods)), median $(spread %.0f < "$work/rounds")"
