#!/usr/bin/env bash
# A board dies: how long requests fail, beside keepalived with its defaults on the same boards. As root.
#
#   failover.sh CORACLE [ROUNDS [LAYOUT]]      LAYOUT: servers (three, and an agent; the default) or witness (and two servers)
#
# The leader, another server and the agent take turns. Each gets all three addresses and the only pod of a Deployment. Then its cable is pulled and its process
# is killed. A client asks each address ten times a second. A figure says when its last failed request began.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") rounds=${2:-3} layout=${3:-servers}
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/../tests/applications/cluster.sh"
diagnose() { kubectl get nodes,services,pods --all-namespaces -o wide; tail -n 15 "$work"/*.log; }
command -v keepalived > /dev/null || fail "install keepalived"

API=$NET.99 VRRP=$NET.98
roles=(leader server)
options=(--api-address "$API" --fast-failover)
now() { echo $((${EPOCHREALTIME/[.,]/} / 1000)); }
has() { in_node "$1" ip address | grep -q " $2/"; }
address_of() { kubectl get service "$1" -o 'jsonpath={.status.loadBalancer.ingress[0].ip}' | grep .; }
roles_of_nodes() { "$coracle" status | awk '$1 ~ /^node[0-9]$/ {print substr($1, 5), $2 == "voting" ? $3 : $2}' || true; }
node_with_role() { roles_of_nodes | sed -n "s/ $1\$//p" | shuf -n 1 | grep .; }

start_keepalived() {
  echo "vrrp_instance bench {
    interface eth0
    virtual_router_id 1
    priority $2
    virtual_ipaddress {
      $VRRP/32
    }
  }" > "$work/vrrp$1.conf"
  nsenter "--net=/run/netns/node$1" keepalived --dont-fork --vrrp --no-syslog --use-file "$work/vrrp$1.conf" \
    --pid "$work/keepalived$1.pid" --vrrp_pid "$work/vrrp$1.pid" > /dev/null 2>&1 &
  keepalived[$1]=$!
}

# probe NAME COMMAND...: notes when each failed request began, until it is killed.
probe() {
  local began
  while :; do
    began=$(now)
    { "${@:2}" > /dev/null 2>&1 || echo "$began" >> "$work/$1.failed"; } &
    sleep 0.1
  done
}
get() { curl --silent --insecure --noproxy '*' --max-time 0.5 "$1"; }
is_replaced() { get "http://$single/" && [ "$(kubectl get pods -l app=single -o name | wc -l)" = 2 ]; }
after_cut() { sort -n "$work/$1.failed" | awk -v cut="$cut" 'END {printf "%.1f s (%d failed)", ($1 - cut) / 1000, NR - 1}'; }

start_node 1 "${options[@]}" --load-balancer-addresses "$NET.100-$NET.101"
join_node 2 server "${options[@]}"
if [ "$layout" = witness ]; then
  wire 3
  nsenter --net=/run/netns/node3 "$coracle" witness --data-dir "$work/3/data" --node-name node3 --join "$NET.1" --token "$(token witness)" > "$work/3.log" 2>&1 &
else
  join_node 3 server "${options[@]}"
  join_node 4 agent
  roles+=(agent)
fi
for name in web single; do
  kubectl create deployment "$name" --image coracle.local/hello > /dev/null
  kubectl expose deployment "$name" --port 80 --target-port 8080 --type LoadBalancer > /dev/null
  eventually 60 address_of "$name"
done
web=$(address_of web) single=$(address_of single)

for round in $(seq 0 $((rounds - 1))); do
  eventually 60 node_with_role "${roles[round % ${#roles[@]}]}"
  victim=$(< "$work/said")
  export KUBECONFIG=$work/$((victim == 1 ? 2 : 1))/data/admin.kubeconfig
  kubectl uncordon -l kubernetes.io/os > /dev/null
  kubectl scale deployment/web --replicas 0 > /dev/null
  kubectl delete pods -l app=web --now > /dev/null
  kubectl scale deployment/web --replicas ${#nodes[@]} > /dev/null
  kubectl rollout status deployment/web > /dev/null
  kubectl cordon -l "kubernetes.io/hostname!=node$victim" > /dev/null
  kubectl delete pods -l app=single --now > /dev/null
  kubectl rollout status deployment/single > /dev/null
  kubectl uncordon -l kubernetes.io/os > /dev/null
  kubectl annotate --overwrite service web single "coracle.dev/announced-by=node$victim" > /dev/null
  kubectl annotate --overwrite --namespace kube-system service coracle-api "coracle.dev/announced-by=node$victim" > /dev/null
  for node in "${!nodes[@]}"; do start_keepalived "$node" $((node == victim ? 200 : 100)); done
  eventually 60 has "$victim" "$VRRP"
  eventually 60 has "$victim" "$web"
  # A node that has just returned is avoided for 10 s.
  sleep 12
  role=$(roles_of_nodes | sed -n "s/^$victim //p")

  probes=()
  probe web get "http://$web/" & probes+=($!)
  probe api get "https://$API:6443/livez" & probes+=($!)
  probe vrrp ping -c 1 -W 0.5 "$VRRP" & probes+=($!)
  ip link set "link$victim" nomaster
  cut=$(now)
  for name in web api vrrp; do echo "$cut" > "$work/$name.failed"; done
  disown "${nodes[victim]}"
  kill -9 "${nodes[victim]}"
  eventually 60 is_replaced
  replaced=$(($(now) - cut))
  echo "node$victim ($role): Service $(after_cut web), API $(after_cut api), keepalived $(after_cut vrrp);" \
    "the only pod serves again after $((replaced / 1000)).$((replaced % 1000 / 100)) s"
  kill "${probes[@]}" "${keepalived[@]}"
  wait "${probes[@]}" "${keepalived[@]}" 2> /dev/null || true

  ip link set "link$victim" master switch
  if [ "$victim" = 4 ]; then start_node 4; else start_node "$victim" "${options[@]}"; fi
done
