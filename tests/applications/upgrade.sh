#!/usr/bin/env bash
# Three servers and an agent of a release are upgraded in turns, while clients write objects and ask a Service, and an
# application from a release channel writes to a replicated claim. A webhook must stay silent through another upgrade, a rollback
# and the return from it. At last the channel's next release moves the application to the other copy of its claim. As root.
#
#   upgrade.sh RELEASE CORACLE
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
release=$(realpath "$1") coracle=$(realpath "$2")
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/cluster.sh"
# shellcheck source=tests/applications/channel.sh
. "$(dirname "$0")/channel.sh"

# publish_ledger NODE-SELECTOR: the pod notes each row on the host once the claim has it on disk.
publish_ledger() {
  cat > manifests/ledger.yaml << END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger, namespace: default}
spec: {storageClassName: coracle-replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger, namespace: default}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      nodeSelector: {$1}
      volumes: [{name: data, persistentVolumeClaim: {claimName: ledger}}, {name: notes, hostPath: {path: $work/rows}}]
      containers:
      - name: ledger
        image: test.local/ledger:1
        volumeMounts: [{name: data, mountPath: /data}, {name: notes, mountPath: /rows}]
        command:
        - /bin/busybox
        - sh
        - -ec
        - |
          while /bin/busybox sleep 0.2; do
            read -r row < /proc/sys/kernel/random/uuid
            echo \$row >> /data/rows
            /bin/busybox sync /data/rows
            echo \$row >> /rows
          done
END
  publish build manifests --image ledger.tar --stable-for 2 > /dev/null
}
has_two_copies() { "$coracle" volume ls | tee /dev/stderr | grep ' 2/2 '; }
has_rows() { [ "$(wc -l < rows)" -ge "$1" ]; }
await_more_rows() { eventually 120 has_rows $(($(wc -l < rows) + 5)); }
ledger_node() { kubectl get pods --selector app=ledger -o 'jsonpath={..nodeName}'; }

for node in 1 2 3 4; do cp "$release" "$work/coracle$node"; done
coracle=$work/coracle1 start_node 1 --load-balancer-addresses "$NET.100-$NET.100" "${follow[@]}"
for node in 2 3; do coracle=$work/coracle$node join_node "$node" server; done
coracle=$work/coracle4 join_node 4 agent
kubectl create deployment web --image coracle.local/hello --replicas 4 > /dev/null
kubectl expose deployment web --port 80 --target-port 8080 --type LoadBalancer > /dev/null
kubectl rollout status deployment/web > /dev/null
# The overlay is in the node process, so a restart delays requests that cross it.
ask() { curl --silent --fail --noproxy '*' --max-time 10 --write-out '%{time_total}\n' --output /dev/null "http://$NET.100/"; }
eventually 60 ask

touch rows
make_image ledger "$architecture" docker-archive:ledger.tar:test.local/ledger:1
coracle=$release publish_ledger ''
eventually 300 is_kept 1
coracle=$release eventually 120 has_two_copies
await_more_rows
containers() { kubectl get pods -o 'jsonpath={..containerID}'; }
before=$(containers)

for ((number = 0; ; number++)); do
  kubectl --server "https://$NET.$((1 + number % 3)):6443" --request-timeout 5s create configmap "write$number" -o name 2> /dev/null || true
  sleep 0.2
done > "$work/acknowledged" &
load=($!)
while sleep 0.1; do ask || echo failed; done >> "$work/requests" &
load+=($!)

dry_run() { in_node 1 "$coracle" upgrade --dry-run --data-dir "$work/1/data"; }
dry_run | grep 'No object stops the upgrade' || fail "the dry run does not clear the upgrade"

upgrade() {
  : > "$work/requests"
  in_node 1 "$work/coracle1" upgrade --cluster --binary "$1" --data-dir "$work/1/data" | tail -n 1
  for node in 1 2 3 4; do cmp "$1" "$work/coracle$node"; done
  await_more_rows
  ! grep -q failed "$work/requests" || fail "requests have failed"
  echo "$(wc -l < "$work/requests") requests to the Service; the slowest took $(sort -g "$work/requests" | tail -n 1) s"
}
upgrade "$coracle"
dry_run | grep 'No node is older' || fail "the dry run still finds an older node"
start_webhook
{ cat "$coracle"; echo another build; } > "$work/next"
upgrade "$work/next"
upgrade "$release"
upgrade "$coracle"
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

eventually 120 has_two_copies
other=$(printf '%s\n' ?/data/volumes/*/data | sed 's|\(.\).*|node\1|' | grep -vx "$(ledger_node)")
publish_ledger "kubernetes.io/hostname: $other"
eventually 300 is_kept 2
[ "$(ledger_node)" = "$other" ] || fail "the application has not moved to $other"
await_more_rows
sort rows > wanted
lost=$(kubectl exec deployment/ledger -- /bin/busybox cat /data/rows | sort | comm -13 - wanted)
[ -z "$lost" ] || fail "the claim has lost the rows $lost"
echo "ok: the site still follows its channel, and the other copy has all $(wc -l < wanted) acknowledged rows"
