# shellcheck shell=bash
# Three servers, and SQLite and PostgreSQL that commit numbered rows (rows.py). Needs $coracle.
# shellcheck disable=SC2154
here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
image=$(realpath -m "$here/../../target/applications")
if [ -z "${IN_NAMESPACES:-}" ]; then
  "$here/image.sh" "$image"
  IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
fi
# shellcheck source=tests/applications/cluster.sh
. "$here/cluster.sh"
notes=$work/notes

diagnose() {
  "$coracle" volume ls
  "$coracle" status
  kubectl get pods -o wide
  kubectl get events | tail -n 20
  for pod in $(kubectl get pods -o name); do kubectl logs --tail 8 --prefix "$pod"; done
  tail -n 15 "$work"/*.log
}

# start_cluster [NODES]
start_cluster() {
  local count=${1:-3}
  start_node 1 --fast-failover
  for node in $(seq 2 "$count"); do join_node "$node" server --fast-failover; done
  for node in $(seq "$count"); do eventually 60 "$coracle" image import "$image/image.tar" --node "node$node"; done
  mkdir -p "$notes"
  cp "$here/rows.py" "$notes"
  touch "$notes"/{sqlite,postgres,faults,checks}
  chmod -R a+rwX "$notes"
}

# start_database KIND CLASS
start_database() {
  sed "s|KIND|$1|g; s|CLASS|$2|; s|NOTES|$notes|; s|USER|$(chroot "$image/root" id -u postgres)|" "$here/rows.yaml" |
    kubectl apply --filename - > /dev/null
  await_rows "$1"
}

rows() { wc -l < "$notes/$1"; }
has_more_rows() { [ "$(rows "$1")" -gt "$2" ]; }

# await_rows KIND: it goes on, has lost nothing, and no row was acknowledged twice.
await_rows() {
  eventually 300 has_more_rows "$1" $(($(rows "$1") + 3))
  [ ! -s "$notes/faults" ] || fail "$(cat "$notes/faults")"
  awk 'seen[$2]++ {print; exit 1}' "$notes/$1" || fail "$1 has acknowledged a row twice"
}
