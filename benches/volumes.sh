#!/usr/bin/env bash
# A replicated claim beside a local one, on the same three nodes. Each has a card of its own: ext4 on a loop device. As root.
#
#   volumes.sh CORACLE [SECONDS [MILLISECONDS]]      of each timed load, default 5; and of each flush of a card, default 10
#
# The sequential write is repeated on cards of 20 MB/s, with half a core for each node.
set -euo pipefail
coracle=$(realpath "$1") seconds=${2:-5} flush_ms=${3:-10}
# shellcheck source=tests/applications/databases.sh
. "$(dirname "$0")/../tests/applications/databases.sh"
# shellcheck source=benches/gauge/spread.sh
. "$(dirname "$0")/gauge/spread.sh"

CLASSES=(coracle-local-path coracle-replicated)
ROUNDS=3

slow_down() { [ "$flush_ms" = 0 ] || "$(dirname "$0")/slow_flush.py" "$1" "$1" "$flush_ms"; }
for node in 1 2 3; do give_card "$node" slow_down; done
flushes() { awk '{print $16}' "/sys/block/${cards[$1]}/stat"; }
written() { awk '{printf "%.0f", $7 * 512}' "/sys/block/${cards[$1]}/stat"; }
in_pod() { kubectl exec "$class" -- sh -ec "$1"; }

rig_cgroups() { PYTHONPATH=$RIG python3 -B -c "import cgroups; cgroups.$1"; }

# limit_boards BYTES_PER_SECOND CPU_PERCENT: a node shares its CPU with the processes of its copies. 0 means no limit.
limit_boards() {
  local node pid
  for node in 1 2 3; do
    rig_cgroups "limit_writes('volumes$$-$node', '$(< "/sys/block/${cards[node]}/dev")', $1, 0)"
    for pid in $(pgrep -f "(volume-copy|--data-dir) $work/$node/"); do rig_cgroups "limit_cpu('volumes$$-$node', $pid, $2)"; done
  done
}

# measure NAME UNIT SCRIPT: the script prints a count and its seconds.
measure() {
  local before flushes_before count took
  sync --file-system "$work/1"
  before=$(written 1) flushes_before=$(flushes 1)
  read -r count took < <(in_pod "$3")
  sync --file-system "$work/1"
  echo "$count $took $(($(flushes 1) - flushes_before)) $(($(written 1) - before))" |
    awk -v OFS=';' -v name="$class;$1, $2" '{print name, $1 / $2, $3 / $1, $4 / $1 / 1024}' >> "$work/results"
}

# figures CLASS NAME COLUMN
figures() { grep "^$1;$2;" "$work/results" | cut -d ';' -f "$3"; }

print_results() {
  local name
  echo "Each flush takes $flush_ms ms. Flushes and KiB are those of the writer's card, for each commit or MiB."
  cut -d ';' -f 2 "$work/results" | sort -u | while read -r name; do
    echo "$name: ratio $(ratios <(figures "${CLASSES[1]}" "$name" 3) <(figures "${CLASSES[0]}" "$name" 3) | spread %.2f)"
    for class in "${CLASSES[@]}"; do
      echo "  $class: $(figures "$class" "$name" 3 | spread %.1f) a second," \
        "$(figures "$class" "$name" 4 | spread %.2f) flushes, $(figures "$class" "$name" 5 | spread %.1f) KiB"
    done
  done
}

commits() {
  echo "python3 -c \"import sqlite3, time
database = sqlite3.connect('/data/$1$round.db')
database.executescript('pragma journal_mode = $1; pragma synchronous = full; create table rows (content)')
count, began = 0, time.time()
while time.time() < began + $seconds:
    database.execute('insert into rows values (randomblob(100))')
    database.commit()
    count += 1
print(count, time.time() - began)\""
}
# Zeros would get no checksums.
bulk_write() {
  echo "python3 -c \"import os, time
block, began = os.urandom(1 << 20), time.time()
with open('/data/large$round', 'wb') as file:
    file.writelines([block] * 128)
    file.flush()
    os.fsync(file)
print(128, time.time() - began)\""
}
# shellcheck disable=SC2028 # The backslashes are for sed.
timed_dd() { echo "dd $1 bs=1M count=128 2>&1 | sed -n 's/.*copied, \([0-9.]*\) s.*/128 \1/p'"; }

# shellcheck disable=SC2119 # It needs no options.
start_cluster
for class in "${CLASSES[@]}"; do
  kubectl apply --filename - > /dev/null <<< "---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $class},
 spec: {storageClassName: $class, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: $class}, spec: {nodeSelector: {kubernetes.io/hostname: node1}, terminationGracePeriodSeconds: 1,
 securityContext: {runAsUser: $(chroot "$image/root" id -u postgres)}, volumes: [{name: data, persistentVolumeClaim: {claimName: $class}}],
 containers: [{name: main, image: 'test.local/programs:1', command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]}}"
  eventually 120 kubectl wait --for=condition=Ready "pod/$class"
done
are_whole() { [ "$("$coracle" volume ls | grep -c ' 2/2 ')" = "$1" ]; }
eventually 120 are_whole 1
pgbench="/usr/lib/postgresql/15/bin/pgbench -h /tmp"
for class in "${CLASSES[@]}"; do
  in_pod "initdb --no-sync /data/postgres; pg_ctl start -D /data/postgres -l /tmp/log -o '-k /tmp -c jit=off'
    $pgbench -i -s 2 postgres; sync -f /data" > /dev/null 2>&1
done
for round in $(seq "$ROUNDS"); do
  for class in "${CLASSES[@]}"; do
    measure "SQLite, rollback journal" commits "$(commits delete)"
    measure "SQLite, write-ahead log" commits "$(commits wal)"
    measure "pgbench, 2 clients" commits "$pgbench -c 2 -T $seconds postgres 2>&1 | sed -n 's/.*actually processed: \([0-9]*\).*/\1 $seconds/p'"
    measure "sequential write" MiB "$(bulk_write)"
    measure "sequential read" MiB "$(timed_dd "if=/data/large$round of=/dev/null iflag=direct")"
  done
done
for class in "${CLASSES[@]}"; do in_pod "pg_ctl stop -D /data/postgres" > /dev/null; done
print_results

# On cgroup v1 a pod's own writes escape the limit, so the card's rate stands for the local claim.
trap 'code=$?; limit_boards 0 0; (exit "$code") && finish || finish; rig_cgroups "remove(\"volumes$$-\")"' EXIT
limit_boards 20000000 50
class=${CLASSES[1]}
slow_rates=$(for round in $(seq "$ROUNDS"); do in_pod "$(bulk_write)"; done | awk '{print $1 * 1.048576 / $2}' | spread %.1f)
limit_boards 0 0
echo "replicated sequential write on cards of 20 MB/s, with half a core: $slow_rates MB/s"

for pid in $(pgrep -f "volume-copy $work"); do echo "process of a copy: $(grep -E '^(Pss|Anonymous):' "/proc/$pid/smaps_rollup" | xargs)"; done

kubectl cordon node1 > /dev/null
start_database sqlite coracle-replicated
kubectl uncordon node1 > /dev/null
eventually 120 are_whole 2
longest_gap() { tail -n "+$from" "$notes/sqlite" | awk 'NR > 1 && $3 - last > gap {gap = $3 - last} {last = $3} END {printf "%.1f s\n", gap}'; }
writer=$(tail -n 1 "$notes/sqlite" | sed 's/node\([0-9]*\).*/\1/') from=$(rows sqlite)
kill "${nodes[writer]}"
wait "${nodes[writer]}"
start_node "$writer" --fast-failover
await_rows sqlite
echo "longest time without a commit when the node process restarts: $(longest_gap)"
eventually 120 are_whole 2
from=$(rows sqlite)
ip link set "link$writer" down
await_rows sqlite
echo "longest time without a commit when the board dies: $(longest_gap)"
