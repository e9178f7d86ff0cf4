#!/bin/sh
# Runs on the emulated board (see power_cuts.sh): checks what survived the last power cut, then writes until the next one.
# $1: the number of the last ConfigMap whose creation was acknowledged; `none` at the first start.

# add_blob FILE: moves it into the registry, and prints its digest and size.
add_blob() {
  digest=sha256:$(sha256sum < "$1" | cut -d ' ' -f 1)
  echo "\"digest\": \"$digest\", \"size\": $(stat -c %s "$1")"
  mv "$1" "/tmp/registry/v2/pulled/blobs/$digest"
}

# publish VERSION: serves an image whose files have checksums, always with the same tag.
publish() (
  mkdir -p /tmp/registry/v2/pulled/blobs /tmp/registry/v2/pulled/manifests /tmp/layer/bin
  cd /tmp/layer || exit
  cp /bin/busybox bin/
  for file in 1 2 3 4; do head -c 2000000 /dev/urandom > "data$file"; done
  echo "$1" > version
  md5sum bin/busybox data* version > sums
  tar -cf /tmp/layer.tar .

  layer=$(add_blob /tmp/layer.tar) oci=application/vnd.oci.image
  echo '{"architecture": "'"$architecture"'", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["'"$(echo "$layer" | cut -d '"' -f 4)"'"]}}' > /tmp/config
  cat > /tmp/registry/v2/pulled/manifests/1 <<MANIFEST
{"schemaVersion": 2, "mediaType": "$oci.manifest.v1+json",
 "config": {"mediaType": "$oci.config.v1+json", $(add_blob /tmp/config)},
 "layers": [{"mediaType": "$oci.layer.v1.tar", $layer}]}
MANIFEST
  httpd -p 127.0.0.1:5000 -h /tmp/registry
)

# run_image POD PULL-POLICY: prints the image's version if its files are whole.
run_image() {
  coracle run "$1" --image site.example/pulled:1 --image-pull-policy "$2" --restart Never --command -- \
    /bin/busybox sh -c '/bin/busybox md5sum -cs sums && /bin/busybox cat version' > /dev/null &&
    coracle wait "pod/$1" --for 'jsonpath={.status.phase}=Succeeded' --timeout 180s > /dev/null &&
    coracle logs "$1"
}

# Like `failed`, for a background job.
give_up() { (failed "$@"); poweroff -f; }

is_synced() { ! ls /var/lib/coracle/images/replaced/*/unsynced.json > /dev/null 2>&1; }

case $(uname -m) in aarch64) architecture=arm64 ;; x86_64) architecture=amd64 ;; *) architecture=arm ;; esac
if [ "$1" = none ]; then
  # What somebody puts on the card of a board without a registry: an image's archive, and a manifest.
  mkdir -p /etc/coracle/images /etc/coracle/manifests
  echo 'mirrors: {site.example: {endpoint: ["http://127.0.0.1:5000"]}}' > /etc/coracle/registries.yaml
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

if [ "$1" = none ]; then
  publish 0
  run_image first Always > /dev/null || failed "the image is not pulled: $(coracle describe pod first)"
  until_true 120 is_synced || failed "the image is not synced"
  echo "image 0 is synced"
else
  # No registry runs yet. The last start's pod may be trying to pull again, and the new one would share its failure.
  coracle delete pod pull --ignore-not-found --now > /dev/null
  version=$(run_image "after-$acked" Never) || failed "the image is lost or damaged: $(coracle describe pod "after-$acked")"
  echo "image $version is whole"
  publish "$acked"
  coracle run pull --image site.example/pulled:1 --image-pull-policy Always --restart Never --command -- /bin/busybox true
  (
    until_true 120 eval '! is_synced' || give_up "the new image is not pulled: $(coracle describe pod pull)"
    echo "image $acked is pulled"
    until_true 120 is_synced || give_up "the new image is not synced"
    echo "image $acked is synced"
  ) &
fi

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
