#!/usr/bin/env bash
# An emulated board with the 16 KiB pages of a Raspberry Pi 5 installs the Debian package and runs the demo. Then it joins a server on
# this machine, and a replicated claim moves from the board to the server and back. As root; needs kubectl and busybox-static.
#
#   cross/board/large_pages.sh DEB CORACLE     the package for arm64, and a binary for this machine
set -euo pipefail
here=$(dirname "$0")
if [ -z "${IN_NAMESPACES:-}" ]; then
  "$here/fetch.sh" aarch64-16k
  IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
fi
package=$(realpath "$1") coracle=$(realpath "$2")
# shellcheck source=cross/board/with_server.sh
. "$here/with_server.sh"

in_pod() { kubectl exec writer -- /busybox "$@"; }
has_two_copies() { "$coracle" volume ls | grep " $1  *2/2 "; }

# mount_on NODE
mount_on() {
  local busybox=/bin/busybox
  [ "$1" = board ] || busybox=$(command -v busybox)
  kubectl delete pod writer --ignore-not-found --timeout ${WAIT_SECONDS}s
  kubectl apply -f - << END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: coracle-replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  nodeSelector: {kubernetes.io/hostname: $1}
  containers:
  - name: main
    image: coracle.local/hello
    securityContext: {runAsUser: 0}
    volumeMounts: [{name: data, mountPath: /data}, {name: busybox, mountPath: /busybox}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: data}}
  - {name: busybox, hostPath: {path: '$busybox'}}
END
  await kubectl wait --for=condition=Ready pod/writer
  await has_two_copies "$1"
}

# write_file BLOCK_BYTES FIRST_BLOCK COUNT [FLAG]
write_file() { in_pod dd if=/dev/urandom of=/data/file "bs=$1" "seek=$2" "count=$3" conv=notrunc,fsync status=none "${@:4}"; }

# write_and_move NODE: the writes are larger than a page, a part of one, and across the border of two.
write_and_move() {
  local checksum
  write_file 1M 0 6
  write_file 4096 5 1 oflag=direct
  write_file 1000 49 1
  checksum=$(in_pod sha256sum /data/file)

  mount_on "$1"
  [ "$(in_pod sha256sum /data/file)" = "$checksum" ] || fail "the file is different on $1"
}

# power_on demo|join [OPTION OF QEMU…]
power_on() { BOARD_ARCH=aarch64-16k BOARD_CORES=1 BOARD_WORD=$1 boot_board on_large_pages.sh virtio-net-pci,romfile= "${@:2}"; }

start_server
# The demo has deadlines. This clock counts 4 ns for each instruction, so a busy machine does not make it fail.
power_on demo -icount shift=2,sleep=off
wait "$board" || fail "the demo has failed"
grep -q ' requests during the update, 0 failed' "$work/console" || fail "the demo reports no update without failed requests"
power_off
passed "the demo runs with pages of 16 KiB"

power_on join
await grep 'the node is up' "$work/console"
await kubectl wait --for=condition=Ready node/board

mount_on board
write_and_move node1
write_and_move board
await "$coracle" status
power_off
passed "a replicated claim keeps its data from the board to the server and back"
