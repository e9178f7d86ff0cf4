#!/usr/bin/env bash
# SQLite and PostgreSQL on replicated volumes, while boards are killed and cut off. As root.
#
#   volumes.sh CORACLE [ROUNDS [SEED]]
#
# A killed board loses its processes and its cache of the volume, but not the host's cache of its card.
set -euo pipefail
coracle=$(realpath "$1") rounds=${2:-10}
# shellcheck source=tests/applications/databases.sh
. "$(dirname "$0")/databases.sh"
# shellcheck source=tests/applications/faults.sh
. "$here/faults.sh"
RANDOM=${3:-1}

node_of() { tail -n 1 "$notes/$1" | sed 's/node\([0-9]*\).*/\1/'; }
is_whole() { [ "$("$coracle" volume ls | grep -c ' 2/2  *node., node.  ')" = 2 ]; }
start() { launch_node "$1" --fast-failover; }

start_cluster 3
for kind in sqlite postgres; do start_database "$kind" coracle-replicated; done
faults=(cut cut cut cut kill kill kill kill short-cut short-kill kill-all kill-copy)
for round in $(seq "$rounds"); do
  eventually 300 is_whole
  fault=${faults[RANDOM % ${#faults[@]}]}
  # Mostly a board with a writer.
  victims=("$(node_of sqlite)" "$(node_of postgres)" $((RANDOM % 3 + 1)))
  victim=${victims[RANDOM % 3]} began=$SECONDS
  export KUBECONFIG=$work/$((victim % 3 + 1))/data/admin.kubeconfig
  case $fault in
    *cut) unplug "$victim" ;;
    *kill) power_off "$victim" ;;
    kill-all) for node in 1 2 3; do unplug "$node"; done; for node in 1 2 3; do power_off "$node"; done; for node in 1 2 3; do start "$node"; done ;;
    kill-copy) pkill -KILL -f "volume-copy $work/$victim/" || true ;;
  esac
  case $fault in
    # The board returns at any moment of the failover.
    short-*) sleep "$((RANDOM % 12)).$((RANDOM % 10))" ;;
    *) await_rows sqlite; await_rows postgres ;;
  esac
  case $fault in
    *cut) plug "$victim" ;;
    *kill) start "$victim" ;;
  esac
  await_rows sqlite
  await_rows postgres
  echo "round $round: $fault of node$victim, $((SECONDS - began)) s"
  for node in 1 2 3; do await_node "$node"; done
done

eventually 300 is_whole
kubectl delete pods --all > /dev/null
for kind in sqlite postgres; do await_rows "$kind"; done
kubectl delete statefulsets --all > /dev/null
is_unmounted() { [ "$("$coracle" volume ls | grep -c '<none>  *2/2  *node., node.  ')" = 2 ]; }
eventually 300 is_unmounted
for copy in "$work"/*/data/volumes/*/data; do e2fsck -fn "$copy" > "$work/said" 2>&1 || fail "$copy: $(cat "$work/said")"; done
[ "$(sha256sum "$work"/*/data/volumes/*/data | cut -d ' ' -f 1 | sort -u | wc -l)" = 2 ] || fail "the copies of a volume differ"
echo "ok: $(rows sqlite) rows of SQLite and $(rows postgres) of PostgreSQL, $(rows checks) checks of a database; e2fsck is clean"
