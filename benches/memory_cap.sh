#!/usr/bin/env bash
# How a server with ten pods serves when its cgroup has little memory. As root.
#
#   memory_cap.sh CORACLE MIB [ROUNDS]      default: 3 rounds, two minutes in all
#
# The cap covers the node's process, the cached pages of its program and its files, but not the pods. A round idles for half a
# minute, replaces the pods, and sends 200 creates, 2,000 GETs and 100 LISTs.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") mib=$2 rounds=${3:-3}
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/../tests/applications/cluster.sh"
diagnose() { tail -n 5 "$work"/*.log; }

cgroup=/sys/fs/cgroup/cap$$ limit=memory.max
if [ -d /sys/fs/cgroup/memory ]; then
  cgroup=/sys/fs/cgroup/memory$(sed -n 's/.*:memory://p' /proc/self/cgroup)/cap$$ limit=memory.limit_in_bytes
fi
mkdir "$cgroup"
trap 'finish; rmdir "$cgroup"' EXIT
echo "${mib}M" > "$cgroup/$limit"

# A page counts for the cgroup that reads it first, so the node gets a copy of the program that is not cached.
install "$coracle" "$work/coracle"
dd of="$work/coracle" oflag=nocache conv=notrunc,fdatasync count=0 status=none
install /dev/stdin "$work/capped" << END
#!/bin/sh
echo 0 > $cgroup/cgroup.procs && exec $work/coracle "\$@"
END
coracle=$work/capped launch_node 1 --profile pi-4
await_node 1
process=/proc/${nodes[1]}

kubectl create deployment hello --image coracle.local/hello --replicas 10 > /dev/null
kubectl rollout status deployment/hello --timeout 120s > /dev/null
kubectl create clusterrolebinding bench --clusterrole admin --serviceaccount default:default > /dev/null
bearer=$(kubectl create token default)

# send COUNT PATH [OPTION...]
send() {
  curl --no-progress-meter --fail --fail-early --insecure --noproxy '*' --parallel --parallel-max 4 --max-time 60 --oauth2-bearer "$bearer" \
    "${@:3}" "https://$NET.1:6443/api/v1/namespaces/default/$2?request=[1-$1]" > /dev/null
}
counters() { echo "$(awk '{print ($14 + $15) * 10, $12}' "$process/stat") $(awk '/^read_bytes/ {print $2}' "$process/io") $(date +%s%3N)"; }
row() { printf '%8s %6s %14s %8s %8s %13s %9s\n' "$@"; }

row "cap, MiB" round "anonymous, MiB" "ms" "CPU, ms" "major faults" "read, MiB"
for round in $(seq "$rounds"); do
  sleep 32
  anonymous=$(awk '/^RssAnon/ {printf "%.1f", $2 / 1024}' "$process/status")
  read -ra before <<< "$(counters)"

  kubectl rollout restart deployment/hello > /dev/null
  kubectl rollout status deployment/hello --timeout 120s > /dev/null
  send 200 configmaps --json '{"metadata": {"generateName": "bench-"}, "data": {"key": "value"}}'
  send 2000 serviceaccounts/default
  send 100 pods

  read -ra after <<< "$(counters)"
  row "$mib" "$round" "$anonymous" $((after[3] - before[3])) $((after[0] - before[0])) $((after[1] - before[1])) $(((after[2] - before[2]) >> 20))
done
