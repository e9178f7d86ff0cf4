# shellcheck shell=bash
# Nodes on the rig's switch, for scripts that run in a network and mount namespace of their own. Needs $coracle. Everything is
# removed when the script ends; after a failure its function `diagnose` is called first.
# shellcheck disable=SC2154

RIG=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../rig")
work=$(mktemp -d /var/tmp/coracle-cluster.XXXX)
export KUBECONFIG=$work/1/data/admin.kubeconfig

fail() { echo "FAILED: $*" >&2; exit 1; }

# eventually SECONDS COMMAND...
eventually() {
  local end=$((SECONDS + $1))
  shift
  until "$@" > "$work/said" 2>&1; do
    [ "$SECONDS" -lt "$end" ] || fail "$*: $(cat "$work/said")"
    sleep 0.5
  done
}

# in_node NUMBER COMMAND...
in_node() { nsenter "--net=/run/netns/node$1" "${@:2}"; }
token() { "$coracle" token create --role "$1" 2> /dev/null | tail -1; }

# wire NUMBER [--subnet A.B.C]
wire() { python3 -B "$RIG" wire "$@"; }

# give_card NUMBER [COMMAND...]: the node's data will be on ext4 on a loop device, whose name is in `cards`. Its run directory is
# in memory. The command may mount another file over the card's image, whose path it gets.
give_card() {
  truncate --size 6G "$work/card$1"
  mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 "$work/card$1"
  [ $# = 1 ] || "${@:2}" "$work/card$1"
  mount --mkdir -o loop,noatime "$work/card$1" "$work/$1"
  mount --mkdir -t tmpfs none "$work/$1/memory"
  # shellcheck disable=SC2034 # For the caller.
  cards[$1]=$(basename "$(findmnt --noheadings --output SOURCE "$work/$1")")
}

# node_options NUMBER: sets `own_options`, which each node needs besides its data directory.
node_options() {
  own_options=(--run-dir "$work/$1/memory/run" --node-name "node$1" --cgroup-root "cluster$$-$1" --image-gc-high-threshold 100
    '--eviction-hard=memory.available<10Mi')
}

# launch_node NUMBER OPTION...
launch_node() {
  local node=$1
  shift
  [ -e "/run/netns/node$node" ] || wire "$node"
  node_options "$node"
  nsenter "--net=/run/netns/node$node" "$coracle" up --data-dir "$work/$node/data" "${own_options[@]}" "$@" >> "$work/$node.log" 2>&1 &
  nodes[node]=$!
}

await_node() { eventually 120 kubectl wait --for=condition=Ready "node/node$1"; }

# start_node NUMBER OPTION...
start_node() {
  launch_node "$@"
  await_node "$1"
}

# join_node NUMBER ROLE OPTION...
join_node() { start_node "$1" --join "$NET.1" --role "$2" --token "$(token "$2")" "${@:3}"; }

# external_service NAME PORT APP-PROTOCOL: a Service whose port 80 leads to that port of the switch.
external_service() {
  kubectl apply -f - << END
apiVersion: v1
kind: Service
metadata: {name: $1}
spec: {ports: [{name: main, port: 80, appProtocol: $3}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: $1, labels: {kubernetes.io/service-name: $1}}
addressType: IPv4
ports: [{name: main, port: $2}]
endpoints: [{addresses: [$NET.254], conditions: {ready: true}}]
END
}

# make_certificate HOST: self-signed, in the files `tls.crt` and `tls.key`.
make_certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj "/CN=$1" -addext "subjectAltName=DNS:$1" \
    -keyout "$work/tls.key" -out "$work/tls.crt" 2> "$work/openssl.log"
}

# Its messages go to the file `calls`.
start_webhook() {
  python3 -u - "$NET.254" >> "$work/calls" 2> /dev/null <<'PYTHON' &
import http.server, sys
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        print(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.send_response(204)
        self.end_headers()
http.server.socketserver.TCPServer((sys.argv[1], 8000), Receiver).serve_forever()
PYTHON
  "$coracle" alerts set "http://$NET.254:8000" > /dev/null
  eventually 60 "$coracle" alerts test
  grep -q '"test"' "$work/calls"
  : > "$work/calls"
}

reset_node() { in_node "$1" "$coracle" reset --yes --destroy-volumes --data-dir "$work/$1/data" --run-dir "$work/$1/memory/run" > /dev/null; }

finish() {
  local code=$? node card
  [ "$code" = 0 ] || diagnose >&2 || true
  # shellcheck disable=SC2046 # One word for each process.
  kill $(jobs -p) 2> /dev/null || true
  wait
  for node in "${!nodes[@]}"; do reset_node "$node"; done
  for node in "${!nodes[@]}"; do ! mountpoint -q "$work/$node" || umount --lazy "$work/$node"; done
  for card in "$work"/card?; do ! mountpoint -q "$card" || umount --lazy "$card"; done
  rm -rf --one-file-system "$work"
}

nodes=()
trap finish EXIT
mkdir -p /run/netns
mount -t tmpfs none /run/netns
NET=$(python3 -B "$RIG" switch)
