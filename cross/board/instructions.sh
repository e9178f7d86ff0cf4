#!/bin/sh
# Runs on the emulated board: counts the instructions of a started pod, a request and a second of idling. With these
# options the board's clock advances by a nanosecond for each instruction, also the kernel's, so CPU time counts them:
#
#   BOARD_DEVICES='-nic none -icount shift=0,sleep=off' cross/board/boot.sh dist/coracle-aarch64 cross/board/instructions.sh 256M
PODS=10 REQUESTS=500 IDLE_SECONDS=300
echo 0 > /sys/devices/system/cpu/cpu1/online

# In hundredths of a second, which are ten million instructions: of the node's process, and of the whole board.
ticks() {
  awk '{ printf "%d ", $14 + $15 }' "/proc/$node/stat"
  echo "$(cut -d' ' -f1 /proc/uptime) $(grep '^cpu0' /proc/stat)" | awk '{ print $1 * 100 - $6 - $7 }'
}

# measure WHAT COUNT COMMAND…
measure() {
  what=$1 count=$2 before=$(ticks)
  shift 2
  "$@" > /dev/null || failed "$what"
  echo "$before $(ticks)" | awk -v what="$what" -v count="$count" \
    '{ printf "%s: %.2f million instructions of the node, %.2f of the board\n", what, ($3 - $1) * 10 / count, ($4 - $2) * 10 / count }'
}

start_pods() {
  coracle create deployment "$1" --image=coracle.local/hello --replicas="$2" && coracle rollout status "deployment/$1" --timeout=300s
}

coracle doctor --fix > /dev/null
coracle up > /tmp/up.log 2>&1 &
node=$!
until_true 120 grep -q 'the node is up' /tmp/up.log || failed "the node is not up"
start_pods first 1 > /dev/null || failed "the first pod does not run"

measure "a pod, from its Deployment to ready" $PODS start_pods more $PODS
sleep 120
measure "a second of idling with $((PODS + 1)) pods" $IDLE_SECONDS sleep $IDLE_SECONDS

value=$(seq 1000 1255 | tr -d '\n')
for number in $(seq $REQUESTS); do
  printf -- '---\n{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "map-%s"}, "data": {"value": "%s"}}\n' "$number" "$value"
done > /tmp/maps.yaml
measure "a new ConfigMap of 1 KiB" $REQUESTS coracle create -f /tmp/maps.yaml
measure "a GET of it" $REQUESTS coracle get -f /tmp/maps.yaml -o name
grep -E '^(VmRSS|RssAnon)' "/proc/$node/status"
