#!/usr/bin/env bash
# What a pod that keeps failing costs its node's card in a day, as the block device counts it. As root; needs a static busybox.
#
#   failing_pods.sh CORACLE [WARM_UP [CYCLES]]      default: 750 s of warm-up, then one cycle; 28 minutes in all
#
# Each case is a Deployment of one pod behind a Service, in a cluster of one node with a card of its own. The node's log is on that
# card too. All back-offs reach their longest delay during the warm-up. Each case is then measured for whole cycles of that
# delay. Events expire after an hour, so only a WARM_UP of 4500 s includes their deletion.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") warm_up=${2:-750} cycles=${3:-1}
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/../tests/applications/cluster.sh"
diagnose() { tail -n 5 "$work"/*.log; }

BUDGET_MB=100
IMAGE=test.local/busybox:1

shell() { echo "command: [/busybox, sh, -c, '$1']"; }

# add_case CYCLE_SECONDS NAME EVIDENCE CONTAINER_FIELDS [POD_FIELDS]: the events must match EVIDENCE, or the pod has not failed as intended.
add_case() {
  local node=$((${#names[@]} + 1))
  seconds[node]=$(($1 * cycles)) names[node]=$2 evidence[node]=$3 specs[node]="containers: [{name: main, $4}], ${5:-}"
}

seconds=() names=() evidence=() specs=() measurements=()
sleeper="image: '$IMAGE', $(shell 'sleep 9999999')"
add_case 600 "is healthy" Started "$sleeper"
add_case 600 crashes "Back-off restarting" "image: '$IMAGE', $(shell 'sleep 2; exit 1')"
add_case 900 "is rejected" SysctlForbidden "$sleeper" "securityContext: {sysctls: [{name: net.ipv4.ip_forward, value: '1'}]}"
add_case 900 "is evicted" Evicted \
  "image: '$IMAGE', $(shell 'head -c 8192 /busybox > /data/file; sleep 9999999'), volumeMounts: [{name: data, mountPath: /data}]" \
  "volumes: [{name: data, emptyDir: {sizeLimit: 6Ki}}]"
add_case 600 "fails its readiness probe" "Readiness probe failed" \
  "$sleeper, readinessProbe: {periodSeconds: 1, timeoutSeconds: 30, exec: {$(shell 'date; exit 1')}}"
add_case 600 "flaps in its readiness" "Readiness probe failed" \
  "$sleeper, readinessProbe: {periodSeconds: 2, timeoutSeconds: 30, failureThreshold: 1, exec: {$(shell 'rmdir /dev/shm/up || ! mkdir /dev/shm/up')}}"
add_case 600 "fails its liveness probe" "failed liveness probe" \
  "$sleeper, livenessProbe: {periodSeconds: 1, timeoutSeconds: 30, exec: {$(shell 'date; exit 1')}}"
add_case 600 "cannot pull" ErrImagePull "image: '127.0.0.1:1/absent:1'"
add_case 600 "cannot mount" FailedMount "$sleeper, volumeMounts: [{name: data, mountPath: /data}]" "volumes: [{name: data, secret: {secretName: absent}}]"

build_image() (
  cd "$work"
  tar --create --file layer.tar --dereference --directory "$(dirname "$(command -v busybox)")" busybox
  echo "{\"architecture\": \"$(dpkg --print-architecture)\", \"os\": \"linux\",
    \"rootfs\": {\"type\": \"layers\", \"diff_ids\": [\"sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)\"]}}" > config.json
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$IMAGE\"], \"Layers\": [\"layer.tar\"]}]" > manifest.json
  tar --create --file image.tar manifest.json config.json layer.tar
)

use_cluster() { KUBECONFIG=$work/$1/data/admin.kubeconfig; }
sectors_written() { awk '{print $7}' "/sys/block/${cards[$1]}/stat"; }

# Prints a line for each run of a container so far, or for each pod without one.
attempts() {
  kubectl get pods -o 'jsonpath={range .items[*]}{.metadata.uid} {.status.containerStatuses[0].restartCount}{"\n"}{end}' |
    awk '{for (run = 0; run <= $2 + 0; run++) print $1, run}' | sort
}

# measure NODE: prints the row of its case, and fails above the budget.
measure() {
  local node=$1 earlier_attempts sectors daily_mb
  sleep "$warm_up"
  grep -q "${evidence[node]}" <<< "$(kubectl get events)" || fail "the pod that ${names[node]} has no event with '${evidence[node]}'"
  earlier_attempts=$(attempts)
  sectors=$(sectors_written "$node")

  sleep "${seconds[node]}"
  sectors=$(($(sectors_written "$node") - sectors))
  daily_mb=$((sectors * 512 * 86400 / seconds[node] / 1000000))
  row "${names[node]}" "${seconds[node]}" "$(comm -13 - <(attempts) <<< "$earlier_attempts" | wc -l)" $((sectors / 2)) "$daily_mb"
  [ "$daily_mb" -le "$BUDGET_MB" ]
}
row() { printf '%-28s %8s %8s %8s %9s\n' "$@"; }

build_image
for node in "${!names[@]}"; do
  give_card "$node"
  ln -s "$node/log" "$work/$node.log"
  launch_node "$node" --profile pi-4
done
for node in "${!names[@]}"; do
  use_cluster "$node"
  await_node "$node"
  eventually 60 "$coracle" image import "$work/image.tar" --node "node$node"
  kubectl create --validate=false -f - > /dev/null << END
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template: {metadata: {labels: {app: app}}, spec: {terminationGracePeriodSeconds: 1, ${specs[node]}}}
---
{apiVersion: v1, kind: Service, metadata: {name: app}, spec: {selector: {app: app}, ports: [{port: 80}]}}
END
  measure "$node" &
  measurements+=($!)
done

row "a pod that" seconds attempts KiB "MB a day"
misses=0
for measurement in "${measurements[@]}"; do wait "$measurement" || misses=$((misses + 1)); done
[ "$misses" = 0 ] || fail "$misses cases were not measured, or write more than $BUDGET_MB MB a day"
