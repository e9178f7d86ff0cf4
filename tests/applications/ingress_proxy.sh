#!/usr/bin/env bash
# Real clients through the ingress of two servers: gRPC, HTTPS backends, ExternalName, sticky cookies and metrics.
# As root, with Debian's python3-grpcio, which only the system's Python finds.
#
#   ingress_proxy.sh CORACLE
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
here=$(dirname "$(realpath "$0")")
coracle=$(realpath "$1")
# shellcheck source=tests/applications/cluster.sh
. "$here/cluster.sh"
diagnose() { kubectl get ingresses,services,pods; tail -n 15 "$work"/*.log; }
/usr/bin/python3 -c 'import grpc' || fail "install python3-grpcio"

NGINX=nginx.ingress.kubernetes.io
# ask NODE NAME CURL-OPTION...
ask() { curl --silent --include --max-time 20 --noproxy '*' --connect-to "::$NET.$1:80" "${@:3}" "http://$2.test/"; }
# shows PATTERN COMMAND...
shows() { local said; said=$("${@:2}") && echo "$said" && grep -q -- "$1" <<< "$said"; }
lacks() { local said; said=$("${@:2}") && ! grep -- "$1" <<< "$said"; }
# route NAME SERVICE:PORT OPTION...
route() { kubectl create ingress "$1" --rule "$1.test/*=$2" "${@:3}"; }
alias_of() { kubectl create service externalname "$1" --external-name "$2"; }

echo "127.0.0.1 localhost
$NET.254 nas.test
$NET.1 first.test
$NET.2 second.test" > "$work/hosts"
mount --bind "$work/hosts" /etc/hosts
make_certificate front.test
/usr/bin/python3 "$here/grpc_echo.py" serve "$NET.254" "$work" > "$work/grpc.log" 2>&1 &
openssl s_server -quiet -www -accept "$NET.254:8443" -cert "$work/tls.crt" -key "$work/tls.key" > "$work/https.log" 2>&1 &
start_node 1 --ingress
join_node 2 server --ingress
nsenter --net=/run/netns/node1 python3 -u -m http.server --directory "$work/hosts" 8123 > "$work/host.log" 2>&1 &

{
  kubectl create deployment web --image coracle.local/hello --replicas 3
  kubectl expose deployment web --port 80 --target-port 8080
  external_service h2c 50051 kubernetes.io/h2c
  external_service grpcs 50052 http
  external_service dead 50053 grpc
  external_service https 8443 https
  alias_of inner web.default.svc.cluster.local
  for name in nas first second; do alias_of "$name" "$name.test"; done

  kubectl create secret tls front --cert "$work/tls.crt" --key "$work/tls.key"
  route front h2c:80,tls=front
  for name in h2c dead https inner first second; do route "$name" "$name:80"; done
  route grpcs grpcs:80 --annotation "$NGINX/backend-protocol=GRPCS"
  route small h2c:80 --annotation "$NGINX/proxy-body-size=1k"
  route hasty h2c:80 --annotation "$NGINX/proxy-read-timeout=1"
  route sticky web:80 --annotation "$NGINX/affinity=cookie"
  route host first:8123 --annotation "$NGINX/enable-access-log=true"
  route nas nas:8443 --annotation "$NGINX/backend-protocol=HTTPS"
  kubectl rollout status deployment/web --timeout 120s
} > /dev/null

for node in 1 2; do
  for name in nas https inner; do eventually 60 shows '^HTTP/1.1 200' ask "$node" "$name"; done
  for name in first second; do eventually 60 shows '^508.*back to the ingress' ask "$node" "$name"; done
  /usr/bin/python3 "$here/grpc_echo.py" check "$NET.$node" "$work"
done
echo "ok: gRPC, HTTPS backends and ExternalName"

for node in 1 2; do eventually 60 shows '^Server: SimpleHTTP' ask "$node" host; done
for source in 10.42.0.1 "$NET.2"; do eventually 0 grep "^$source " "$work/host.log"; done
eventually 10 grep "^$NET.254 .* host.test default/host " "$work/1/memory/run/ingress-access.log"
echo "ok: a node's own port sees its ingress on the pod network, and the access log has the request"

eventually 60 shows '^Set-Cookie' ask 1 sticky --cookie-jar "$work/cookies"
pod=$(grep -om 1 'web-[a-z0-9-]*' "$work/said")
for node in 2 2 2 1 1 1; do eventually 0 shows "$pod" ask "$node" sticky --cookie "$work/cookies"; done
kubectl delete pod "$pod" > /dev/null
eventually 60 shows '^Set-Cookie' ask 2 sticky --cookie "$work/cookies"
echo "ok: a sticky cookie holds through both servers, until its pod is gone"

eventually 60 shows 'requests_total{namespace="default",ingress="sticky",code="200"} 4$' kubectl get --raw /metrics
kubectl delete ingress sticky > /dev/null
eventually 60 lacks 'ingress="sticky"' kubectl get --raw /metrics
eventually 0 shows 'ingress="nas",code="200"' kubectl get --raw /metrics
echo "ok: metrics end with their Ingress"
