#!/usr/bin/env bash
# Starts a cluster of three emulated boards from their cards alone, without a registry, then cuts the power of all:
#
#   cross/board/cards.sh [BINARY]     default: dist/coracle-aarch64; BOARD_ARCH as for boot.sh
#
# All cards are written before any board starts. The first has the cluster's seed, an image's archive and a manifest; the others have its
# address and a token. The pods must run on all boards, before and after the power cut.
set -euo pipefail
cd "$(dirname "$0")/../.."
arch=${BOARD_ARCH:-aarch64} boards=(1 2 3)
binary=${1:-dist/coracle-$arch}
declare -A image_arch=([aarch64]=arm64 [armv7]=arm [x86_64]=amd64)
[ -x "$binary" ] || { echo "there is no $binary; build it with cross/build.sh $arch" >&2; exit 2; }
work=$(mktemp -d)
cut_power() {
  local file
  for file in "$work"/*/pid; do [ ! -e "$file" ] || kill -9 "$(cat "$file")" 2>/dev/null || true; done
  wait
  rm -f "$work"/*/pid
}
trap 'cut_power; rm -rf --one-file-system "$work"' EXIT
card() { echo "$work/$1/files/boot"; }

cross/board/fetch.sh "$arch"
for board in "${boards[@]}"; do mkdir -p "$(card "$board")"; done
first=$(card 1)
mkdir "$first/images" "$first/manifests"
: > "$first/coracle.toml"
runner=()
[ "$(uname -m)" = "$arch" ] || runner=("qemu-${arch/armv7/arm}-static")
token=$("${runner[@]}" "$binary" token create --seed "$first/cluster-seed.json" --ttl 0 --uses 2)
for board in "${boards[@]:1}"; do printf 'join = "10.99.0.1"\ntoken = "%s"\n' "$token" > "$(card "$board")/coracle.toml"; done
. cross/board/words.sh
busybox_archive "target/emulated-board/$arch/bin/busybox" "${image_arch[$arch]}" site.example/steady:1 "$first/images/steady.tar"
cat > "$first/manifests/steady.yaml" <<'MANIFEST'
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: steady}
spec:
  selector: {matchLabels: {app: steady}}
  template:
    metadata: {labels: {app: steady}}
    spec:
      containers: [{name: steady, image: "site.example/steady:1", command: [/bin/busybox, sleep, "1000000"]}]
MANIFEST

for start in "from the cards" "after a power cut of all boards"; do
  began=$SECONDS
  for board in "${boards[@]}"; do
    BOARD_DISK=$work/$board/disk.img BOARD_FILES=$work/$board/files BOARD_WORD=$board BOARD_PID_FILE=$work/$board/pid \
      BOARD_DEVICES="-netdev socket,id=wire,mcast=230.0.0.78:22201,localaddr=127.0.0.1 -device virtio-net-pci,netdev=wire,romfile=,mac=52:54:00:c0:ad:0$board" \
      cross/board/boot.sh "$binary" cross/board/from_card.sh > "$work/$board/console" 2>&1 &
  done
  until grep -q '^commands run in the pods of all boards' "$work/1/console" 2>/dev/null; do
    if [ "$(jobs -r | wc -l)" != ${#boards[@]} ]; then
      tail -n 60 "$work"/*/console
      echo "cards: the cluster did not start $start" >&2
      exit 1
    fi
    sleep 1
  done
  echo "cards: ${#boards[@]} boards run their pods $((SECONDS - began)) s after the start $start"
  cut_power
  rm "$work"/*/console
done
