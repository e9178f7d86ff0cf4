#!/usr/bin/env bash
# Sends the same requests through the built-in ingress, Traefik 3.7 and nginx 1.31, and lists the differences: first of the
# annotations, and then of the defaults. It fails if the built-in ingress gives an unexpected answer, or if a difference has no
# explanation. Needs root, kubectl, curl and htpasswd.
#
#   ingress_comparison.sh CORACLE TRAEFIK NGINX
set -euo pipefail
here=$(dirname "$(realpath "$0")")
coracle=$(realpath "$1")
traefik=$(realpath "$2")
nginx=$(realpath "$3")
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$coracle" "$traefik" "$nginx"

# shellcheck source=tests/applications/cluster.sh
. "$here/cluster.sh"
diagnose() { tail -n 15 "$work"/*.log; }

start_node 1 --ingress --ingress-classes nginx,traefik
make_certificate '*.raw.test'
{
  external_service web 8001 http
  external_service unlisted 8001 http
  external_service other 8002 http
  external_service sign-in 8003 http
  external_service secure 8004 http
  external_service raw 8005 http
  for class in nginx traefik; do kubectl create ingress "$class" --annotation "kubernetes.io/ingress.class=$class" --rule "$class.raw.test/*=raw:80"; done
  external_service sticky 8004 http
  # Like Traefik's --serverstransport.insecureskipverify below.
  eventually 60 kubectl annotate ingressclass coracle nginx.ingress.kubernetes.io/proxy-ssl-verify=off
  kubectl annotate service sticky traefik.ingress.kubernetes.io/service.{serversscheme=https,sticky.cookie=true,sticky.cookie.name=pod}
  kubectl create secret tls tls --cert "$work/tls.crt" --key "$work/tls.key"
  kubectl create secret generic file --from-literal "auth=$(for hash in m B s 5; do htpasswd "-nb$hash" "$hash" word; done)"
  kubectl create secret generic map --from-literal "m=$(openssl passwd -apr1 word)"
} > /dev/null

"$traefik" version | sed -n 1p
env -i "KUBECONFIG=$KUBECONFIG" "$traefik" --global.checknewversion=false --global.sendanonymoususage=false \
  "--entrypoints.web.address=$NET.254:80" "--entrypoints.websecure.address=$NET.254:443" --entrypoints.websecure.http.tls=true \
  --serverstransport.insecureskipverify=true --providers.kubernetesingress.ingressclass=traefik \
  --providers.kubernetesingressnginx.ingressclass=nginx > "$work/traefik.log" 2>&1 &

"$nginx" -v
sed "s/SWITCH/$NET.254/" "$here/ingress_defaults.conf" > "$work/nginx.conf"
"$nginx" -p "$work" -c "$work/nginx.conf" -e "$work/nginx.log" &

python3 -B "$here/ingress_comparison.py" "$NET.1" "$NET.254" "$work"
python3 -B "$here/ingress_defaults.py" "$NET.1" "$NET.254" "$work"
