#!/usr/bin/env bash
# A server and an agent of the last release follow a channel that it has begun, and that this version continues. They
# go back from a withdrawn release, and get a new binary with a release that has values. As root.
#
#   releases_upgrade.sh RELEASE CORACLE
# shellcheck disable=SC2016 # The placeholder is for the site, and the variable for the pods.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
release=$(realpath "$1") coracle=$(realpath "$2")
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/cluster.sh"
# shellcheck source=tests/applications/channel.sh
. "$(dirname "$0")/channel.sh"

for node in 1 2; do cp "$release" "coracle$node"; done
coracle=$work/coracle1 start_node 1 "${follow[@]}"
coracle=$work/coracle2 join_node 2 agent

# build PAGE TOWN OPTION...: each release reuses the tag.
build() {
  cat > manifests/shop.yaml << END
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: shop, namespace: default}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers: [{name: shop, image: 'test.local/shop:1', env: [{name: TOWN, value: '$2'}]}]
END
  rm -f shop.tar
  make_image "$1" "$architecture" docker-archive:shop.tar:test.local/shop:1
  publish build manifests --image shop.tar --stable-for 2 "${@:3}"
}
await_site() { eventually 180 pods_say app=shop 2 "$1" 'echo $(/bin/busybox cat /www/index.html) $TOWN'; }
identities() { kubectl get daemonset/shop -o 'jsonpath={.metadata.uid}'; }

kubectl create job migrate --namespace default --image test.local/shop:1 --dry-run=client -o yaml \
  -- /bin/busybox true > manifests/migrate.yaml
coracle=$release build one Ely
eventually 180 is_kept 1
before=$(identities)

build two Ely
eventually 180 is_kept 2
await_site 'two Ely'
publish withdraw 2
await_site 'one Ely'
echo "ok: the old site took a release of this version, and went back from it"

build three '${TOWN}' --value TOWN=Rye --binary "$coracle"
"$coracle" release keygen second.key > /dev/null
publish change-key --new-key second.key
key=second.key
publish prune
for node in 1 2; do eventually 400 cmp "$coracle" "coracle$node"; done
eventually 180 is_kept 3
await_site 'three Rye'

[ "$(identities)" = "$before" ] || fail "the application was deleted on the way"
revisions=$(kubectl get controllerrevisions -o yaml)
[[ $revisions == *Rye* && $revisions != *'${TOWN}'* ]] || fail "a placeholder was applied"
eventually 120 "$coracle" status
echo "ok: the site upgraded itself, followed the key change, and applied the release with values"

restart_server() {
  kill "${nodes[1]}"
  wait "${nodes[1]}" || true
  "$work/coracle1" upgrade --downgrade-data --data-dir "$work/1/data" > /dev/null
  coracle=$1 start_node 1 "${follow[@]}"
}
# A copy, because the site may replace its binary.
cp "$release" downgraded
restart_server "$work/downgraded"
eventually 180 "$release" status
await_site 'three Rye'

build four '${TOWN}'
restart_server "$work/coracle1"
eventually 180 is_kept 4
[ "$(identities)" = "$before" ] || fail "the downgrade has deleted the application"
echo "ok: a downgrade left the application alone, and the site followed again after the next upgrade"
