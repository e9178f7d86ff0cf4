#!/bin/sh
# Kubernetes on one board: upstream.sh ADDRESS CGROUP IMAGE_ARCHIVE IMAGE. Its programs are in /var/lib/bin.
# All start as early as they can. As in distributions for one node, there are no leader elections, which would take 15 s.
set -eu
address=$1 cgroup=$2
node=$(dirname "$0")/../api/upstream_node.sh
PATH=/var/lib/bin:$PATH
mkdir -p /var/lib/upstream/pki
cd /var/lib/upstream

# One certificate serves as the authority, the server's and the administrator's.
if [ ! -e kubeconfig ]; then
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /O=system:masters/CN=admin \
    -addext "subjectAltName=IP:$address" -keyout pki/admin.key -out pki/admin.crt
  cp pki/admin.crt pki/ca.crt
  cat > kubeconfig << END
current-context: bench
clusters: [{name: bench, cluster: {server: "https://$address:6443", certificate-authority: pki/ca.crt}}]
users: [{name: admin, user: {client-certificate: pki/admin.crt, client-key: pki/admin.key}}]
contexts: [{name: bench, context: {cluster: bench, user: admin}}]
END
fi

# The kubelet expects its cgroup to exist.
for hierarchy in $(findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET); do
  mkdir -p "$hierarchy/$cgroup"
done

keep_running() { while :; do "$@" || sleep 0.1; done; }

etcd --data-dir=etcd &
keep_running kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" --authorization-mode=Node,RBAC \
  --tls-cert-file=pki/admin.crt --tls-private-key-file=pki/admin.key --client-ca-file=pki/ca.crt \
  --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=pki/admin.crt \
  --service-account-signing-key-file=pki/admin.key --service-cluster-ip-range=10.43.0.0/16 &

# Clients that start before the API server listens would back off.
until ss --no-header --listening --tcp 'sport = 6443' | grep -q .; do sleep 0.05; done
for program in kube-controller-manager kube-scheduler; do
  keep_running $program --kubeconfig=kubeconfig --secure-port=0 --leader-elect=false &
done
# The size of the conntrack table is a setting of the whole host.
keep_running kube-proxy --kubeconfig=kubeconfig --hostname-override=upstream --proxy-mode=nftables --conntrack-max-per-core=0 &
# Only a bench that has copied these programs measures an ingress and DNS.
if [ -e /var/lib/bin/traefik ]; then
  keep_running env KUBECONFIG=kubeconfig traefik --entrypoints.web.address=:80 --providers.kubernetesingress \
    --global.checknewversion=false --global.sendanonymoususage=false &
  printf '.:1053 {\n kubernetes cluster.local {\n kubeconfig %s bench\n }\n cache 30\n}\n' "$PWD/kubeconfig" > Corefile
  keep_running coredns -conf Corefile &
fi
sh "$node" "$3" "$4" 10250 --cgroup-root "/$cgroup" --node-ip "$address" &
wait
