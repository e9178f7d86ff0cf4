#!/usr/bin/env bash
# Records which functions nodes run, and rewrites functions.txt. As root on x86-64; takes three minutes.
#
#   record.sh CORACLE      a release build with symbols: CARGO_PROFILE_RELEASE_STRIP=false cargo build --release
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") here=$(dirname "$0")
# shellcheck source=tests/applications/cluster.sh
. "$here/../../tests/applications/cluster.sh"
diagnose() { tail -n 15 "$work"/*.log; }

# trace GROUP SCRIPT
trace() { "$here/trace.py" "$(IFS=,; echo "${nodes[*]}")" bash -ec "$2" >> "$work/$1"; }

start_node 1
trace pods 'kubectl create deployment web --image coracle.local/hello --replicas 4
  kubectl expose deployment web --port 80 --target-port 8080
  kubectl rollout status deployment/web; sleep 10'
# With HTTP/2 and with HTTP/1.1.
# shellcheck disable=SC2016 # The inner shell expands it.
trace requests 'for off in "" 1; do
  export DISABLE_HTTP2=$off
  kubectl create configmap a --from-literal a=1 --dry-run=client --output json | kubectl create --validate=false --filename -
  kubectl get configmap a --output name; kubectl get configmaps --output name; kubectl delete configmap a
done'
trace rest 'sleep 65'
join_node 2 server
join_node 3 server
join_node 4 agent
trace rollout 'kubectl rollout restart deployment/web; kubectl rollout status deployment/web; sleep 15'
trace cluster 'sleep 45'
"$here/order.py" list "$work"/{rest,requests,cluster,pods,rollout} > "$here/functions.txt"
