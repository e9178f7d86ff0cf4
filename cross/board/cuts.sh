#!/bin/sh
# Runs on the emulated board (see power_cuts.sh): checks what survived the last power cut, then writes until the next one.
# $1: the number of the last ConfigMap whose creation was acknowledged; `none` at the first start.
if [ "$1" = none ]; then
  # What somebody puts on the card of a board without a registry: an image's archive, and a manifest.
  mkdir -p /etc/coracle/images /etc/coracle/manifests
  case $(uname -m) in aarch64) architecture=arm64 ;; x86_64) architecture=amd64 ;; *) architecture=arm ;; esac
  busybox_archive /bin/busybox "$architecture" site.example/steady:1 /etc/coracle/images/steady.tar
  cat > /etc/coracle/manifests/steady.yaml <<'POD'
apiVersion: v1
kind: Pod
metadata: {name: steady}
spec:
  containers: [{name: steady, image: "site.example/steady:1", command: [/bin/busybox, sleep, "1000000"]}]
POD
  sync
fi
coracle doctor --fix > /dev/null
coracle up > /tmp/up.log 2>&1 &
until_true 120 grep -q 'the node is up' /tmp/up.log || failed "the node is not up"
KUBECONFIG=$(sed -n 's/.*export KUBECONFIG=//p' /tmp/up.log)
export KUBECONFIG
echo "up after $(cut -d. -f1 /proc/uptime) s"

if [ "$1" = none ]; then
  acked=0
else
  acked=$1
  coracle get configmaps -o name | sed -n 's|.*/cut-||p' | sort -n > /tmp/found
  seq 1 "$acked" > /tmp/acknowledged
  lost=$(grep -vxF -f /tmp/found /tmp/acknowledged | tr '\n' ' ')
  [ -z "$lost" ] || failed "acknowledged and lost: $lost"
  ! grep -q 'damage' /tmp/up.log || failed "the node had to repair itself: $(grep damage /tmp/up.log)"
  echo "kept all $acked"
fi
running() { coracle get pod steady | grep -qw Running; }
until_true 120 running || failed "the pod does not run: $(coracle describe pod steady)"
echo "the pod runs after $(cut -d. -f1 /proc/uptime) s"

# The last write may be stored although its answer was lost, so `already exists` is accepted. The objects are large enough for
# files of their own, and the label replaces such a file.
seq 5000 > /tmp/filler
while :; do
  acked=$((acked + 1))
  coracle create configmap "cut-$acked" --from-file=/tmp/filler > /tmp/said 2>&1 ||
    grep -q 'already exists' /tmp/said || failed "cut-$acked: $(cat /tmp/said)"
  coracle label --overwrite configmap "cut-$((acked / 2 + 1))" "last=$acked" > /tmp/said 2>&1 || failed "$(cat /tmp/said)"
  echo "acknowledged $acked"
done
