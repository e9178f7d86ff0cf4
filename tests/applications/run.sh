#!/usr/bin/env bash
# Real programs on a cluster of three servers, in namespaces of their own. `./dev applications` calls it.
#
#   run.sh CORACLE [APPLICATION...]      default: all
#
# Each application has NAME.yaml, a function of its name, and NAME.kinds if it needs custom resources.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
coracle=$(realpath "$1")
shift
[ $# -gt 0 ] || set -- patroni traefik mosquitto systemd prometheus gateway argocd
image=$(realpath -m "$here/../../target/applications")
if [ -z "${IN_NAMESPACES:-}" ]; then
  "$here/image.sh" "$image"
  IN_NAMESPACES=1 exec unshare --net --mount "$0" "$coracle" "$@"
fi

# shellcheck source=tests/applications/cluster.sh
. "$here/cluster.sh"
# shellcheck source=tests/applications/controllers.sh
. "$here/controllers.sh"

diagnose() {
  [ -n "${application:-}" ] || return 0
  k get pods,events
  for pod in $(k get pods -o name); do k logs --all-containers --tail 15 --prefix "$pod"; done
}

says() { local said; said=$("${@:2}") && echo "$said" && [ "$said" = "$1" ]; }
k() { kubectl --namespace "$application" "$@"; }
address_of() { k get service "$1" -o 'jsonpath={.status.loadBalancer.ingress[0].ip}' | grep .; }

# A row that the primary has acknowledged is there after the primary is killed, and the Service takes writes again.
patroni() {
  sql() { k exec deployment/client -- psql --host primary --username postgres -Atc "$1"; }
  k rollout status statefulset/postgres --timeout 300s
  eventually 120 says 1 sql "select count(*) from pg_stat_replication where sync_state = 'sync'"
  sql "create table readings (value int); insert into readings values (1)"
  local primary began=$SECONDS
  primary=$(k get pods -l role=master -o name)
  # Without a node to go to, it cannot return as the primary.
  kubectl cordon "$(k get "$primary" -o 'jsonpath={.spec.nodeName}')"
  k delete "$primary" --grace-period 0 --force 2> /dev/null
  eventually 120 says t sql "select timeline_id > 1 from pg_control_checkpoint()"
  eventually 120 sql "insert into readings select 2 where not exists (select from readings where value = 2)"
  result="writes again after $((SECONDS - began)) s"
  says 3 sql "select sum(value) from readings" || fail "a row is lost"
  kubectl uncordon node1 node2 node3
  eventually 180 says 2 sql "select count(*) from pg_stat_replication where state = 'streaming'"
}

# No request fails while the application's pods are replaced, and then Traefik's own.
traefik() {
  local name address client
  for name in web traefik; do k rollout status "deployment/$name" --timeout 180s; done
  eventually 60 address_of traefik
  address=$(address_of traefik)
  ask() { curl --silent --noproxy '*' --max-time 10 --header 'Host: shop.test' --output /dev/null --write-out '%{http_code}\n' "http://$address/"; }
  eventually 60 says 200 ask
  while [ ! -e "$work/rolled" ]; do ask || true; done > "$work/codes" &
  client=$!
  for name in web traefik; do
    k rollout restart "deployment/$name"
    k rollout status "deployment/$name" --timeout 180s
    eventually 60 says 2 count_pods "app=$name"
  done
  touch "$work/rolled"
  wait "$client"
  result="$(grep -cvx 200 "$work/codes" || true) of $(wc -l < "$work/codes") requests failed"
  [[ $result = "0 of "???* ]] || fail "$result: $(sort "$work/codes" | uniq -c | xargs)"
}

count_pods() { k get pods -l "$1" -o name | wc -l; }

# A client outside the cluster gets a retained message, also from the broker's next pod.
mosquitto() {
  local address
  k rollout status statefulset/broker --timeout 180s
  eventually 60 address_of broker
  address=$(address_of broker)
  # shellcheck disable=SC2317 # `says` calls it.
  receive() { chroot "$image/root" mosquitto_sub --host "$address" --topic cellar --retained-only -C 1 -W 5; }
  eventually 60 chroot "$image/root" mosquitto_pub --host "$address" --topic cellar --message 12 --retain --qos 1
  says 12 receive || fail "the message is not retained"
  k delete pod broker-0
  eventually 120 says 12 receive
  result="at $address"
}

# systemd as the first process runs a service, and its stop signal ends it before the grace period does.
systemd() {
  k wait --for=condition=Ready pod/machine --timeout 180s
  eventually 60 says active k exec machine -- systemctl is-active hello
  local began=$SECONDS
  k delete pod machine
  result="stopped in $((SECONDS - began)) s"
  [ $((SECONDS - began)) -lt 60 ] || fail "$result"
}

# Prometheus finds the nodes and the API by itself, and has each series of series.txt.
prometheus() {
  local series
  k rollout status deployment/prometheus --timeout 180s
  # shellcheck disable=SC2317 # `says` calls it.
  query() {
    k exec deployment/prometheus -- curl --silent --data-urlencode "query=$1" localhost:9090/api/v1/query | grep -o '"[0-9.]*"]' | tr -d '"]'
  }
  # Two pages of each node, and the leader's API.
  eventually 180 says 7 query 'sum(up)'
  local uncounted='^$' counters=/sys/fs/cgroup/blkio/blkio.throttle.io_serviced_recursive note=
  # Newer kernels count only the disks that were throttled. Other tests throttle loop devices, whose major number is 7.
  if [ -e $counters ] && ! grep -qv -e '^7:' -e '^Total ' $counters; then
    uncounted=^container_fs_ note="; NOT TRIED: container_fs_*, because this kernel's cgroup v1 counts no disk traffic"
  fi
  while read -r series; do
    eventually 60 query "count($series)" < /dev/null
  done < <(grep -v "$uncounted" "$here/series.txt")
  result="$(grep -cv "$uncounted" "$here/series.txt") series$note"
}

start_node 1 --load-balancer-addresses "$NET.100-$NET.109"
for node in 2 3; do join_node "$node" server; done
for node in 1 2 3; do "$coracle" image import "$image/image.tar" --node "node$node" > "$work/said" 2>&1 || fail "$(cat "$work/said")"; done

for application in "$@"; do
  kubectl create namespace "$application" > /dev/null
  [ ! -e "$here/$application.kinds" ] || define_kinds < "$here/$application.kinds" > /dev/null
  k apply --filename "$here/$application.yaml" > /dev/null
  "$application" > /dev/null
  echo "$application: ok, $result"
  kubectl delete namespace "$application" > /dev/null
done
