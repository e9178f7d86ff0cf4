#!/bin/sh
# Upstream's kubelet with containerd: upstream_node.sh IMAGE_ARCHIVE IMAGE PORT [OPTION...], in the directory with the kubeconfig.
# It must run in mount and PID namespaces of its own, so that containers and mounts end with it.
set -eu
here=$PWD
mount --make-rshared /
for directory in /run/containerd /run/netns /var/lib/kubelet /var/lib/cni /var/log; do
  mkdir -p $directory
  mount -t tmpfs none $directory
done
# The kubelet would change these for the whole host.
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
  [ -e /proc/sys/$setting ] || continue
  cat /proc/sys/$setting > "${setting##*/}"
  mount --bind "${setting##*/}" /proc/sys/$setting
done

mkdir -p cni
echo '{"cniVersion": "0.4.0", "name": "bench", "plugins": [{"type": "ptp",
  "ipam": {"type": "host-local", "subnet": "10.99.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}' > cni/bench.conflist
cat > containerd.toml <<CONFIG
version = 2
root = "$here/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$2"
registry = { config_path = "$here/registries" }
restrict_oom_score_adj = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$here/cni" }
CONFIG
containerd --config containerd.toml &
if [ ! -e imported ]; then
  until ctr --namespace k8s.io images import "$1"; do sleep 0.2; done
  touch imported
fi
until [ -S /run/containerd/containerd.sock ]; do sleep 0.05; done

cat > kubelet.yaml <<CONFIG
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: 127.0.0.1
port: $3
healthzPort: 0
failSwapOn: false
failCgroupV1: false
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi}
volumePluginDir: $here/plugins
CONFIG
shift 3
# It ends if containerd is still restoring its state. A service manager would start it again too.
until kubelet --config kubelet.yaml --kubeconfig kubeconfig --root-dir "$here/kubelet" --hostname-override upstream "$@"; do
  sleep 0.1
done
