#!/usr/bin/env bash
# An emulated Raspberry Pi 3 B installs the Debian package on its SD card, joins a server on this machine over its USB
# network, and serves a pod to a client on that server, before and after a power cut. The pod's claim must keep its data.
# As root; needs kubectl and curl.
#
#   cross/board/pi.sh DEB CORACLE     the package for arm64, and a binary for this machine
set -euo pipefail
here=$(dirname "$0")
if [ -z "${IN_NAMESPACES:-}" ]; then
  "$here/fetch.sh" aarch64
  IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
fi
package=$(realpath "$1") coracle=$(realpath "$2")
# shellcheck source=tests/applications/cluster.sh
. "$here/../../tests/applications/cluster.sh"

WAIT_SECONDS=900
passed() { echo "PASS $SECONDS s: $*"; }

# power_on TIME
power_on() {
  : > "$work/console"
  BOARD_MODEL=raspi3b BOARD_ARCH=aarch64 BOARD_DISK=$work/sd.img BOARD_DISK_SIZE=4G BOARD_FILES=$work/files \
    BOARD_WORD=$1 BOARD_PID_FILE=$work/pid BOARD_SECONDS_MAX=3600 \
    BOARD_DEVICES='-netdev tap,id=wire,ifname=tap0,script=no,downscript=no -device usb-net,netdev=wire' \
    "$here/boot.sh" "$package" "$here/on_pi.sh" 1G >> "$work/console" 2>&1 &
  board=$!
}

power_off() {
  [ ! -e "$work/pid" ] || kill -KILL "$(cat "$work/pid")"
  wait "$board" || true
  rm -f "$work/pid"
  cat "$work/console"
}

diagnose() {
  [ -z "${board:-}" ] || power_off
  kubectl get nodes,pods,events -o wide
  tail -n 25 "$work/1.log"
}

# await COMMAND…: gives up at once if the board has stopped.
await() {
  eventually $WAIT_SECONDS succeeds_or_is_off "$@"
  kill -0 "$board" || fail "the board has stopped before: $*"
}
succeeds_or_is_off() { "$@" || ! kill -0 "$board"; }

# The request goes from the server's host to the Service, and through the overlay to the pod.
page_says() { in_node 1 curl --silent --show-error --fail --noproxy '*' --max-time 20 "http://$service/" | grep "$1"; }

start_node 1
ip tuntap add tap0 mode tap
ip link set tap0 master switch up
mkdir -p "$work/files/boot"
echo "$NET" > "$work/files/boot/network"
printf 'join = "%s"\ntoken = "%s"\nrole = "agent"\n' "$NET.1" "$(token agent)" > "$work/files/boot/coracle.toml"

power_on "$EPOCHSECONDS"
await grep 'the node is up' "$work/console"
await kubectl wait --for=condition=Ready node/pi
kubectl get nodes -o wide
passed "the package is installed, and the Pi has joined"

kubectl apply -f - << END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeSelector: {kubernetes.io/hostname: pi}
  # An emulated boot can take longer than the five minutes after which a pod is evicted.
  tolerations: [{operator: Exists, effect: NoExecute}]
  containers:
  - name: web
    image: coracle.local/hello
    resources: {limits: {memory: 64Mi}}
    volumeMounts: [{name: data, mountPath: /data}, {name: busybox, mountPath: /busybox}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: data}}
  - {name: busybox, hostPath: {path: /bin/busybox}}
END
kubectl expose pod web --port 80 --target-port 8080
service=$(kubectl get service web -o 'jsonpath={.spec.clusterIP}')
await page_says 'Hello from web'
kubectl logs web | grep 'hello listens'
passed "its pod answers a client on the server"

grep '^ok .*pi-3' "$work/console" || fail "doctor does not recognise the board"
grep '^warn  watchdog: the board has one' "$work/console" || fail "doctor does not find the watchdog"
await "$coracle" status
kubectl get --raw /api/v1/nodes/pi/proxy/stats/board | grep -o '"temperatureCelsius": *[0-9.]\+' || fail "the Pi has no temperature"
passed "the board, its watchdog and its heat sensor are found"

kubectl exec web -- /busybox dd if=/dev/urandom of=/data/file bs=4096 count=64 conv=fsync
checksum=$(kubectl exec web -- /busybox sha256sum /data/file)
power_off
power_on 100
await grep 'the node is up' "$work/console"
await page_says 'Hello from web'
await kubectl exec web -- /busybox true
[ "$(kubectl exec web -- /busybox sha256sum /data/file)" = "$checksum" ] || fail "the power cut has changed the claim's file"
power_off
passed "the pod answers again and has its data after a power cut, with the clock in 1970"
