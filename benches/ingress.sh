#!/usr/bin/env bash
# The ingress beside nginx and Traefik, over TLS. As root, with nginx, traefik, h2load, openssl and kubectl on the PATH.
#
#   ingress.sh CORACLE [ROUNDS [SECONDS]]      default: 5 rounds, and 3 seconds for each proxy and protocol
#
# CORACLE_PEER_BIN adds other builds, as a list like PATH.
# With ROUTES=N, Coracle and Traefik serve that many HTTPRoutes, and the proxy `ingress` is another node with an Ingress.
# All proxies run in a node's network, with the same certificate, key exchange, cipher and forwarding headers, and no access logs.
# The backend is another nginx that answers 1 KiB. The proxies take turns, and each figure is the median of the rounds.
# Client and backend share the processors with the proxy, so CPU time per request is the steadiest figure.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") rounds=${2:-5} seconds=${3:-3}
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/../tests/applications/cluster.sh"
# shellcheck source=tests/applications/controllers.sh
. "$(dirname "$0")/../tests/applications/controllers.sh"
# shellcheck source=benches/gauge/spread.sh
. "$(dirname "$0")/gauge/spread.sh"
diagnose() { tail -n 15 "$work"/*.log; }
for program in nginx traefik h2load openssl kubectl; do command -v "$program" > /dev/null || fail "install $program"; done

BACKEND=$NET.254:8080
proxies=(coracle nginx traefik)
declare -A ports=([nginx]=8443 [traefik]=9443) pids
declare -A addresses=([nginx]=$NET.1:${ports[nginx]} [traefik]=$NET.1:${ports[traefik]})
# 64 requests at a time.
declare -A loads=([HTTP/1.1]='--h1 --clients 64' [HTTP/2]='--clients 8 --max-concurrent-streams 8')

# configure_nginx NAME WORKERS HTTP-BLOCK
configure_nginx() {
  local folders
  folders=$(printf "%s_temp_path $work/nginx; " client_body proxy fastcgi uwsgi scgi)
  echo "daemon off; user root; pid $work/$1.pid; error_log $work/$1.log; worker_processes $2; events {}
    http { $folders access_log off; keepalive_requests 100000000; $3 }" > "$work/$1.conf"
}

start_backend() {
  configure_nginx backend 1 "server { listen $BACKEND; return 200 $(printf %01024d 0); }"
  nginx -c "$work/backend.conf" &
}

# start_coracle NAME BINARY
start_coracle() {
  local node=$((${#nodes[@]} + 1))
  KUBECONFIG=$work/$node/data/admin.kubeconfig
  coracle=$2 start_node "$node" --ingress
  pids[$1]=${nodes[node]} addresses[$1]=$NET.$node:443
  external_service web 8080 http
  kubectl create secret tls web --cert "$work/tls.crt" --key "$work/tls.key"
  if [ "$1" = coracle ] && [ -n "${ROUTES:-}" ]; then
    define_kinds < "$(dirname "$0")/../tests/applications/gateway.kinds"
    create_gateway coracle coracle.dev/gateway 443
  else
    kubectl create ingress web --rule 'web.test/*=web:80,tls=web'
  fi
}

# create_gateway NAME CONTROLLER PORT: with its class and routes. The kinds have no schema, so they spell out their defaults.
create_gateway() {
  local api=gateway.networking.k8s.io host
  kubectl apply --server-side --filename - << END
---
{apiVersion: $api/v1, kind: GatewayClass, metadata: {name: $1}, spec: {controllerName: $2}}
---
{apiVersion: $api/v1, kind: Gateway, metadata: {name: $1}, spec: {gatewayClassName: $1, listeners: [
  {name: web, protocol: HTTPS, port: $3, allowedRoutes: {namespaces: {from: Same}},
   tls: {mode: Terminate, certificateRefs: [{group: "", kind: Secret, name: web}]}}]}}
END
  for host in web $(seq --format web%g 2 "$ROUTES"); do
    echo "---
{apiVersion: $api/v1, kind: HTTPRoute, metadata: {name: $1-$host}, spec: {hostnames: [$host.test],
  parentRefs: [{group: $api, kind: Gateway, name: $1}], rules: [{matches: [{path: {type: PathPrefix, value: /}}],
  backendRefs: [{group: '', kind: Service, name: web, port: 80, weight: 1}]}]}}"
  done | kubectl apply --filename -
}

start_nginx() {
  configure_nginx nginx auto "
    upstream web { server $BACKEND; keepalive 256; keepalive_requests 100000000; }
    server {
      listen ${ports[nginx]} ssl http2 reuseport; server_name web.test;
      ssl_protocols TLSv1.3; ssl_certificate $work/tls.crt; ssl_certificate_key $work/tls.key;
      location / {
        proxy_pass http://web; proxy_http_version 1.1;
        proxy_set_header Connection ''; proxy_set_header Host \$host;
        proxy_set_header X-Forwarded-For \$remote_addr; proxy_set_header X-Real-IP \$remote_addr;
        proxy_set_header X-Forwarded-Proto \$scheme; proxy_set_header X-Forwarded-Host \$host;
        proxy_set_header X-Forwarded-Port \$server_port;
      }
    }"
  nsenter --net=/run/netns/node1 nginx -c "$work/nginx.conf" &
  pids[nginx]=$!
}

start_traefik() {
  cat > "$work/routes.yaml" << END
http:
  routers: {web: {rule: 'Host("web.test")', service: web, tls: {}}}
  services: {web: {loadBalancer: {servers: [{url: "http://$BACKEND"}]}}}
tls: {certificates: [{certFile: $work/tls.crt, keyFile: $work/tls.key}]}
END
  local provider=--providers.file.filename=$work/routes.yaml
  if [ -n "${ROUTES:-}" ]; then
    create_gateway traefik traefik.io/gateway-controller "${ports[traefik]}" > /dev/null
    provider=--providers.kubernetesGateway
  fi
  nsenter --net=/run/netns/node1 env -i "KUBECONFIG=$KUBECONFIG" "$(command -v traefik)" --global.checkNewVersion=false --global.sendAnonymousUsage=false \
    "--entryPoints.web.address=:${ports[traefik]}" "$provider" > "$work/traefik.log" 2>&1 &
  pids[traefik]=$!
}

# read_proc PROXY FILE: that file of each of its processes.
read_proc() { for pid in "${pids[$1]}" $(pgrep --parent "${pids[$1]}" nginx); do cat "/proc/$pid/$2"; done; }
cpu_microseconds() { read_proc "$1" stat | awk -v hz="$(getconf CLK_TCK)" '{sum += $14 + $15} END {printf "%.0f", sum * 1e6 / hz}'; }
memory_mib() { read_proc "$1" smaps_rollup | awk -v field="$2:" '$1 == field {sum += $2} END {printf "%.1f", sum / 1024}'; }
percentile() { sort -n | awk -v share="$1" '{values[NR] = $1} END {print values[int((NR - 1) * share / 100) + 1]}'; }

# measure PROXY PROTOCOL: prints the columns of the table.
measure() {
  local before cpu requests
  rm -f "$work/requests"
  before=$(cpu_microseconds "$1")
  # shellcheck disable=SC2086 # Several options.
  h2load ${loads[$2]} --duration "$seconds" --tls13-ciphers TLS_AES_128_GCM_SHA256 --groups X25519 --log-file "$work/requests" \
    --connect-to "${addresses[$1]}" https://web.test/ > "$work/h2load.log"
  cpu=$(($(cpu_microseconds "$1") - before))

  grep -q ' 0 failed, 0 errored' "$work/h2load.log" || fail "requests to $1 failed"
  grep -q ' 0 3xx, 0 4xx, 0 5xx' "$work/h2load.log" || fail "$1 did not forward all requests"
  requests=$(wc -l < "$work/requests")
  echo "$1 $2 $((requests / seconds))" \
    "$(cut -f 3 "$work/requests" | percentile 99 | awk -v cpu="$cpu" -v n="$requests" '{printf "%.1f %.1f", $1 / 1000, cpu / n}')" \
    "$(memory_mib "$1" Pss_Anon) $(memory_mib "$1" Pss)"
}

make_certificate web.test
start_backend
start_coracle coracle "$coracle" > /dev/null
start_nginx
start_traefik
if [ -n "${ROUTES:-}" ]; then
  start_coracle ingress "$coracle" > /dev/null
  proxies+=(ingress)
fi
IFS=: read -ra peers <<< "${CORACLE_PEER_BIN:-}"
for peer in "${peers[@]}"; do
  start_coracle "$peer" "$peer" > /dev/null
  proxies+=("$peer")
done
for proxy in "${proxies[@]}"; do
  eventually 60 curl --fail --noproxy '*' --cacert "$work/tls.crt" --connect-to "::${addresses[$proxy]}" https://web.test/
  echo "$proxy before the load: $(memory_mib "$proxy" Pss_Anon) MiB of anonymous memory"
done
echo "$(nginx -v 2>&1); Traefik $(traefik version | awk 'NR == 1 {print $2}'); $(nproc) processors; Coracle's figures include the whole node"

for round in $(seq "$rounds"); do
  for protocol in HTTP/1.1 HTTP/2; do
    for turn in "${!proxies[@]}"; do measure "${proxies[(round + turn) % ${#proxies[@]}]}" "$protocol"; done
  done
done > "$work/results"

# figures PROXY PROTOCOL COLUMN
figures() { awk -v proxy="$1" -v protocol="$2" -v column="$3" '$1 == proxy && $2 == protocol {print $column}' "$work/results"; }

echo '| Protocol | Proxy | Requests/s | p99, ms | CPU per request, µs | Anonymous memory, MiB | PSS, MiB | Ratio of Coracle to it |'
echo '|---|---|---|---|---|---|---|---|'
for protocol in HTTP/1.1 HTTP/2; do
  for proxy in "${proxies[@]}"; do
    row="| $protocol | $proxy |"
    for column in 3 4 5 6 7; do row+=" $(figures "$proxy" "$protocol" "$column" | spread %s) |"; done
    echo "$row $(ratios <(figures coracle "$protocol" 3) <(figures "$proxy" "$protocol" 3) | spread %.2f) |"
  done
done
