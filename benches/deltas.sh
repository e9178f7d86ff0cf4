#!/usr/bin/env bash
# The bytes over the link when an agent that has one version of an image gets the next from a server, beside the gzip archive of the layer.
# As root; needs mmdebstrap and micromamba.
#
#   deltas.sh CORACLE [OLD NEW]      two more files to try, such as builds of Coracle
set -euo pipefail
coracle=$(realpath "$1") pairs=$(realpath -m "$(dirname "$0")/../target/deltas")

debian() { unshare --mount mmdebstrap --quiet --variant=minbase --include=curl,ca-certificates --skip=output/dev bookworm "$1" "${@:2}"; }
python() { "$pairs/venv/bin/pip" install --quiet --disable-pip-version-check --target "$1/app" "${@:2}"; }
conda() { micromamba create --quiet --yes --prefix "$pairs/conda-$2" --channel conda-forge --no-deps "traefik=$2"; install -D "$pairs/conda-$2/bin/traefik" "$1/traefik"; }
file() { install -D "$2" "$1/program"; }
# image NAME VERSION RECIPE ARGUMENT...
image() {
  local at=$pairs/$1-$2
  [ ! -e "$at.tar" ] || [ "$3" = file ] || return 0
  rm -rf --one-file-system "$at"
  mkdir -p "$at"
  "$3" "$at/root" "${@:4}"
  tar --create --file "$at/layer.tar" --sort name --numeric-owner --directory "$at/root" .
  gzip < "$at/layer.tar" | wc -c > "$at.bytes"
  echo "{\"architecture\": \"$(dpkg --print-architecture)\", \"os\": \"linux\",
    \"rootfs\": {\"type\": \"layers\", \"diff_ids\": [\"sha256:$(sha256sum < "$at/layer.tar" | cut -d ' ' -f 1)\"]}}" > "$at/config.json"
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"127.0.0.1:1/$1:$2\"], \"Layers\": [\"layer.tar\"]}]" > "$at/manifest.json"
  tar --create --file "$at.tar" --directory "$at" manifest.json config.json layer.tar
  rm -r --one-file-system "$at"
}

if [ -z "${IN_NAMESPACES:-}" ]; then
  python3 -m venv "$pairs/venv"
  image debian 1 debian "deb http://deb.debian.org/debian bookworm main"
  image debian 2 debian "deb http://deb.debian.org/debian bookworm main" "deb http://deb.debian.org/debian-security bookworm-security main"
  image python 1 python django==5.1.3 djangorestframework==3.15.1 gunicorn==22.0.0 requests==2.32.2
  image python 2 python django==5.1.4 djangorestframework==3.15.2 gunicorn==23.0.0 requests==2.32.3
  image go 1 conda 3.6.9
  image go 2 conda 3.6.12
  [ $# = 1 ] || { image file 1 file "$2"; image file 2 file "$3"; }
  IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
fi
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/../tests/applications/cluster.sh"
diagnose() { tail -n 15 "$work"/*.log; }

start_node 1
join_node 2 agent
bytes() { ip -s link show link2 | awk '/RX:|TX:/ {getline; sum += $1} END {print sum}'; }
# So that each packet is counted with its headers.
ip -n node1 link set eth0 gso_max_segs 1
for name in debian python go ${2:+file}; do
  for version in 1 2; do
    eventually 1 "$coracle" image import "$pairs/$name-$version.tar" --node node1
    before=$(bytes) began=$SECONDS
    eventually 1 "$coracle" image pull "127.0.0.1:1/$name:$version" --node node2
  done
  awk -v name="$name" -v whole="$(cat "$pairs/$name-2.bytes")" -v delta=$(($(bytes) - before)) -v seconds=$((SECONDS - began)) \
    'BEGIN {printf "%-8s gzip %6.2f MB, delta %6.2f MB: %5.1f times fewer, in %d s\n", name, whole / 1e6, delta / 1e6, whole / delta, seconds}'
done
grep VmHWM "/proc/${nodes[1]}/status" "/proc/${nodes[2]}/status"
