#!/usr/bin/env bash
# The bytes on the wire of two idle agents, a usual and a metered one, behind a router. Each runs one pod. As root.
#
#   idle_agent.sh CORACLE [SECONDS [SERVERS [all|idle]]]      of each phase; default 660, 3 servers, and all phases
#
# The servers have a Service with pods. They are idle for three phases, then they run a Job every ten seconds, then they replace a pod of the Service as often.
# At last they run Jobs again, and check the cluster for a webhook.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") seconds=${2:-660} servers=${3:-3} phases=${4:-all}
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/../tests/applications/cluster.sh"
diagnose() { kubectl get nodes,pods -o wide; tail -n 15 "$work"/*.log; }

start_node 1
for node in $(seq 2 "$servers"); do join_node "$node" server; done
kubectl create deployment web --image coracle.local/hello --replicas 3 > /dev/null
kubectl expose deployment web --port 80 --target-port 8080 > /dev/null
echo 1 > /proc/sys/net/ipv4/ip_forward
for node in 8 9; do wire "$node" --subnet "10.98.24$node"; done
join_node 8 agent
join_node 9 agent --metered
kubectl cordon node8 node9 > /dev/null
for node in 8 9; do kubectl run "idle$node" --image coracle.local/hello --overrides "{\"spec\": {\"nodeName\": \"node$node\"}}" > /dev/null; done
eventually 120 kubectl wait --for=condition=Ready pods --all
# Until the connections that the start has needed are closed.
sleep 250

# With Ethernet's headers, and ARP.
link_bytes() { ip -s link show "link$1" | awk '/RX:|TX:/ {getline; sum += $1} END {print sum}'; }
# The IP packets that the router forwards, which is what a provider counts.
routed_bytes() { nft list counter inet provider "node$1" | awk '/bytes/ {print $4}'; }
for node in 8 9; do
  nft -f - <<< "table inet provider {
    counter node$node {}
    chain forward {
      type filter hook forward priority 0
      iifname link$node counter name node$node
      oifname link$node counter name node$node
    }
  }"
done
counters() { echo "$SECONDS $(link_bytes 8) $(routed_bytes 8) $(link_bytes 9) $(routed_bytes 9)"; }

# phase NAME COMMAND
phase() {
  local before began=$SECONDS
  before=$(counters)
  while [ $((SECONDS - began)) -lt "$seconds" ]; do
    "$2" > /dev/null
    sleep 10
  done

  counters | awk -v name="$1" -v before="$before" '{
    split(before, old)
    for (field = 2; field <= NF; field++) daily[field] = ($field - old[field]) * 86400 / ($1 - old[1]) / 1e6
    printf "%-40s usual %6.2f MB a day (routed %.2f), metered %6.2f (routed %.2f)\n", name, daily[2], daily[3], daily[4], daily[5]
  }'
}
job() { kubectl create job "job$SECONDS" --image coracle.local/hello -- /coracle --version; }
replace() { kubectl delete --wait=false "$(kubectl get pods -l app=web -o name | shuf -n 1)"; }
for _ in 1 2 3; do phase "the cluster is idle" true; done
[ "$phases" != idle ] || exit 0
phase "a Job every 10 s" job
phase "a Service's pod replaced every 10 s" replace
start_webhook
# Its first check asks all nodes, and makes them connect to each other for some minutes.
sleep 600
phase "a Job every 10 s, and a webhook" job
kubectl wait --for=condition=Ready --timeout 0 node/node8 node/node9 > /dev/null
for node in 8 9; do "$coracle" net --data-dir "$work/$node/data" | sed -n '/^PURPOSE/,$p'; done
