#!/usr/bin/env bash
# Memory, idle cost, requests and the start of two binaries, in clusters that run at the same time. As root, with apache2-utils.
#
#   beside_release.sh RELEASE CORACLE [SECONDS]      of each idle phase; default 120
#
# Requests are measured in the server's processor time, which depends less on the machine's other work.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$2") seconds=${3:-120}
# By the first node of each cluster.
binaries=([1]=$(realpath "$1") [5]=$coracle)
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/../tests/applications/cluster.sh"
diagnose() { tail -n 15 "$work"/*.log; }

# in_cluster FIRST COMMAND...
in_cluster() { first=$1 coracle=${binaries[$1]} KUBECONFIG=$work/$1/data/admin.kubeconfig "${@:2}"; }
in_both() { in_cluster 1 "$@"; in_cluster 5 "$@"; }
median() { sort -g | awk '{values[NR] = $1} END {print values[int((NR + 1) / 2)]}'; }
# row NAME ROUNDS COMMAND...: the command prints one figure.
row() {
  local cluster
  rm -f "$work"/figures[15]
  for _ in $(seq "$2"); do
    for cluster in 1 5; do in_cluster "$cluster" "${@:3}" >> "$work/figures$cluster"; done
  done
  printf '%-58s %9.2f %9.2f' "$1" "$(median < "$work/figures1")" "$(median < "$work/figures5")"
  paste "$work"/figures[15] | awk '$1 {print $2 / $1}' | sort -g |
    awk '{ratios[NR] = $1} END {if (NR) printf "   %.2f", ratios[int((NR + 1) / 2)]; if (NR > 1) printf " (%.2f-%.2f)", ratios[1], ratios[NR]; print ""}'
}

# The process's clock includes threads that have ended.
nanoseconds() { python3 -c "import time; print(time.clock_gettime_ns(~${nodes[$1]} << 3 | 2))"; }
written() { awk '/^write_bytes/ {print $2}' "/proc/${nodes[$1]}/io"; }
mebibytes() { awk "/^$1:/ {print \$2 / 1024}" "/proc/${nodes[first + $2]}/status"; }
# memory NAME NODE: nodes are counted from 0 in each cluster.
memory() {
  row "$1: RSS, MiB" 1 mebibytes VmRSS "$2"
  row "$1: its part that is not from files" 1 mebibytes RssAnon "$2"
}
wait_idle() {
  local node
  # Until sled has the last writes.
  sleep "$seconds"
  for node in "${!nodes[@]}"; do used[node]=$(nanoseconds "$node") wrote[node]=$(written "$node"); done
  sleep "$seconds"
  for node in "${!nodes[@]}"; do used[node]=$(($(nanoseconds "$node") - used[node])) wrote[node]=$(($(written "$node") - wrote[node])); done
}
idle_percent() { echo "$((used[first + $1] / seconds))e-7"; }
idle_bytes() { echo "${wrote[first + $1]}"; }
# idle NAME NODE
idle() {
  row "$1: idle, % of a core" 1 idle_percent "$2"
  row "$1: idle, bytes written" 1 idle_bytes "$2"
  memory "$@"
}

begin() {
  start_node "$first"
  for part in certificate key; do kubectl config view --raw -o "jsonpath={..client-$part-data}" | base64 -d; done > "$work/$first.pem"
}
# cost COMMAND COUNT: microseconds for each request.
cost() {
  local before url=https://$NET.$first:6443/api/v1/namespaces/default/configmaps
  before=$(nanoseconds "$first")
  "$@"
  echo "$((($(nanoseconds "$first") - before) / $2))e-3"
}
send() {
  ab -q -l -k -c 4 -E "$work/$first.pem" -n "$@" > "$work/said"
  ! grep -E 'Non-2xx|Failed requests: *[1-9]' "$work/said" >&2 || fail "requests have failed"
}
printf '{"metadata": {"generateName": "a-"}, "data": {"text": "%01000d"}}' 0 > "$work/object"
create() { send "$1" -T application/json -p "$work/object" "$url"; }
get() { send "$1" "$url/kube-root-ca.crt"; }
list() { curl --silent --fail --fail-early --http1.1 --insecure --noproxy '*' --cert "$work/$first.pem" "$url?round=[1-$1]" > /dev/null; }
restart() {
  kill "${nodes[first]}"
  wait "${nodes[first]}"
  local began=${EPOCHREALTIME/[.,]/} end=$((SECONDS + 60))
  launch_node "$first"
  until curl --silent --fail --insecure --noproxy '*' --output /dev/null "https://$NET.$first:6443/readyz"; do
    [ "$SECONDS" -lt "$end" ] || fail "node$first does not start"
    sleep 0.01
  done
  echo "$((${EPOCHREALTIME/[.,]/} - began))e-3"
}
has_no_batch() { local pods; pods=$(kubectl get pods --selector app=batch --output name) && [ -z "$pods" ]; }
start_pods() {
  local began=${EPOCHREALTIME/[.,]/}
  kubectl create deployment batch --image coracle.local/hello --replicas "$1" > /dev/null
  kubectl rollout status deployment/batch > /dev/null
  echo "$((${EPOCHREALTIME/[.,]/} - began))e-3"
  kubectl delete deployment batch > /dev/null
  eventually 60 has_no_batch
}
grow() {
  local number roles=([1]=server server agent)
  for number in "${!roles[@]}"; do start_node $((first + number)) --join "$NET.$first" --role "${roles[number]}" --token "$(token "${roles[number]}")"; done
  kubectl expose deployment web --port 80 --target-port 8080
  kubectl rollout restart deployment/web
  kubectl rollout status deployment/web
}
# add_agents COUNT
add_agents() {
  local node key numbers
  key=$(token agent) numbers=$(seq $((first * 20)) $((first * 20 + $1 - 1)))
  for node in $numbers; do start_node "$node" --join "$NET.$first" --role agent --token "$key"; done
}

printf '%-58s %9s %9s   %s\n' '' release coracle ratio
in_both begin
wait_idle
idle "a new server" 0
in_both cost create 1000 > /dev/null
memory "1,000 ConfigMaps" 0
in_both kubectl create deployment web --image coracle.local/hello --replicas 10 > /dev/null
in_both kubectl rollout status deployment/web > /dev/null
memory "and 10 new pods" 0
wait_idle
idle "the same, later" 0
row "30 pods to ready, milliseconds" 15 start_pods 30
row "GET, microseconds" 9 cost get 10000
row "LIST of 1,000, microseconds" 9 cost list 100
row "new ConfigMap, microseconds" 9 cost create 1000
row "start with 10,000 objects, milliseconds" 7 restart
in_both grow > /dev/null
wait_idle
idle "first of three servers" 0
idle "second" 1
idle "third" 2
idle "agent" 3
in_both kubectl delete service,deployment web > /dev/null
in_both add_agents 49
wait_idle
idle "first server, with 50 agents" 0
idle "second" 1
idle "third" 2
