#!/usr/bin/env bash
# Three servers and an agent of a release are upgraded in turns, while clients write objects and ask a Service. Then they are upgraded
# once more with a webhook, which must stay silent. As root.
#
#   upgrade.sh RELEASE CORACLE
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
release=$(realpath "$1") coracle=$(realpath "$2")
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/cluster.sh"
diagnose() { kubectl get nodes,pods --all-namespaces -o wide; tail -n 25 "$work"/*.log; }

for node in 1 2 3 4; do cp "$release" "$work/coracle$node"; done
coracle=$work/coracle1 start_node 1 --load-balancer-addresses "$NET.100-$NET.100"
for node in 2 3; do coracle=$work/coracle$node join_node "$node" server; done
coracle=$work/coracle4 join_node 4 agent
kubectl create deployment web --image coracle.local/hello --replicas 4 > /dev/null
kubectl expose deployment web --port 80 --target-port 8080 --type LoadBalancer > /dev/null
kubectl rollout status deployment/web > /dev/null
# The overlay is in the node process, so a restart delays requests that cross it.
ask() { curl --silent --fail --noproxy '*' --max-time 10 --write-out '%{time_total}\n' --output /dev/null "http://$NET.100/"; }
eventually 60 ask
containers() { kubectl get pods -o 'jsonpath={..containerID}'; }
before=$(containers)

for ((number = 0; ; number++)); do
  kubectl --server "https://$NET.$((1 + number % 3)):6443" --request-timeout 5s create configmap "write$number" -o name 2> /dev/null || true
  sleep 0.2
done > "$work/acknowledged" &
load=($!)
while sleep 0.1; do ask || echo failed; done >> "$work/requests" &
load+=($!)

upgrade() {
  : > "$work/requests"
  in_node 1 "$work/coracle1" upgrade --cluster --binary "$1" --data-dir "$work/1/data" | tail -n 1
  for node in 1 2 3 4; do cmp "$1" "$work/coracle$node"; done
  ! grep -q failed "$work/requests" || fail "requests have failed"
  echo "$(wc -l < "$work/requests") requests to the Service; the slowest took $(sort -g "$work/requests" | tail -n 1) s"
}
upgrade "$coracle"
start_webhook
{ cat "$coracle"; echo another build; } > "$work/next"
upgrade "$work/next"
kill "${load[@]}"
[ "$(containers)" = "$before" ] || fail "a container was restarted"
sort "$work/acknowledged" > "$work/wanted"
for node in 1 2 3; do
  lost=$(kubectl --server "https://$NET.$node:6443" get configmaps -o name | sort | comm -13 - "$work/wanted")
  [ -z "$lost" ] || fail "node$node has lost $lost"
done
kubectl rollout restart deployment/web > /dev/null
kubectl rollout status deployment/web > /dev/null
eventually 60 "$coracle" status
[ ! -s "$work/calls" ] || fail "$(cat "$work/calls")"
echo "ok: each server has all $(wc -l < "$work/wanted") acknowledged writes; no container was restarted, and the webhook was not called"
