#!/bin/sh
# Runs on the emulated board (see boot.sh): doctor, demo, a node with real containers under cgroup v2, and reset to a bare host.
# Prints each check, and exits with 1 at the first that fails.
passed() { echo "PASS $(cut -d. -f1 /proc/uptime) s: $*"; }
step() { echo "== $(cut -d. -f1 /proc/uptime) s: $*"; }

# Lists everything that Coracle could leave on a host, in a stable order.
host() {
  sort /proc/mounts
  find /sys/fs/cgroup -type d | sort
  ls /sys/class/net
  ip route
  ip -o addr | sed 's/^[0-9]*: //'
  nft list ruleset
  cat /proc/sys/net/ipv4/ip_forward
  find /var/lib /run /tmp -mindepth 1 -maxdepth 1 ! -name '.*' | sort |
    grep -v -e '^/tmp/host\.' -e '^/tmp/up\.log$' -e '^/tmp/limited\.yaml$'
  pidof coracle
  return 0
}
same() {
  host > /tmp/host.after
  diff -U 0 /tmp/host.before /tmp/host.after || failed "$* left something on the host ('+' lines)"
  passed "$*: the host is as before"
}

step "doctor"
coracle doctor
coracle doctor --fix || failed "doctor: this board cannot be a node"
grep -q '^cgroup2 /sys/fs/cgroup ' /proc/mounts || failed "cgroup v2 is not mounted"
! grep -q '^[^ ]* [^ ]* cgroup ' /proc/mounts || failed "this is not pure cgroup v2"
passed "doctor finds nothing in the way, under pure cgroup v2"

# Loaded modules and the root's cgroup.subtree_control are not compared, because other programs may use them by now.
# Turn forwarding off again, to check that Coracle restores it.
echo 0 > /proc/sys/net/ipv4/ip_forward
host > /tmp/host.before

run_demo() {
step "demo"
{ coracle demo --once 2>&1; echo "demo ended with $?"; } | tee /tmp/demo.log
grep -qx 'demo ended with 0' /tmp/demo.log || failed "demo --once failed, see above"
grep -q ' requests during the update, 0 failed' /tmp/demo.log || failed "demo --once reports no update without failed requests"
rm /tmp/demo.log
passed "demo --once: every kind of workload, a rolling update, data kept, a Job, no failed request"
same "demo"
}
[ "${1:-}" = nfs ] || run_demo

step "up, with the board's watchdog"
modprobe i6300esb
coracle up --watchdog /dev/watchdog > /tmp/up.log 2>&1 &
until_true 180 grep -q 'the node is up' /tmp/up.log || failed "the node is not up"
KUBECONFIG=$(sed -n 's/.*export KUBECONFIG=//p' /tmp/up.log)
export KUBECONFIG
ready() { coracle get nodes | grep -qw Ready; }
until_true 60 ready || failed "the node is not Ready: $(coracle get nodes 2>&1)"
coracle get nodes
passed "the node is Ready"
watchdog() { cat /sys/class/watchdog/watchdog0/state; }
[ "$(watchdog)" = active ] || failed "the watchdog is $(watchdog)"
passed "the watchdog is active, with a timeout of $(cat /sys/class/watchdog/watchdog0/timeout) s"

step "a pod with limits"
cat > /tmp/limited.yaml <<'POD'
apiVersion: v1
kind: Pod
metadata:
  name: limited
spec:
  containers:
  - name: hello
    image: coracle.local/hello
    imagePullPolicy: Never
    resources:
      limits: {cpu: 500m, memory: 64Mi}
POD
coracle apply -f - < /tmp/limited.yaml || failed "apply ended with $?"
running() { coracle get pod limited | grep -qw Running; }
until_true 60 running || failed "the pod does not run: $(coracle get pod limited 2>&1; coracle describe pod limited)"
coracle get pod limited -o wide
passed "the pod runs"

# The pod's cgroup has the same limits. The container's is inside it.
container=$(find /sys/fs/cgroup -name memory.max | grep '/pod[^/]*/[^/]*/memory.max$' | xargs grep -lx 67108864)
[ -n "$container" ] || failed "no container has memory.max 64 Mi: $(find /sys/fs/cgroup -name memory.max -exec grep -H . {} +)"
container=${container%/memory.max}
cgroup() { echo "$1 = $(cat "$container/$1")"; }
echo "$container:"
for file in memory.max memory.current cpu.max cpu.weight pids.max cgroup.procs; do cgroup "$file"; done
[ "$(cgroup cpu.max)" = "cpu.max = 50000 100000" ] || failed "$(cgroup cpu.max), not 500m"
[ "$(wc -l < "$container/cgroup.procs")" = 1 ] || failed "the container's cgroup must have exactly one process"
passed "memory.max and cpu.max are the pod's limits"

logged=$(coracle logs limited) || failed "logs ended with $?"
[ "$logged" = 'hello listens on port 8080' ] || failed "logs: $logged"
passed "logs: $logged"
said=$(coracle exec limited -- /coracle hello --say 'from inside') || failed "exec ended with $?: $said"
[ "$said" = 'from inside' ] || failed "exec said: $said"
passed "exec: $said"
address=$(coracle get pod limited -o wide | grep -o '10\.42\.0\.[0-9]*')
page=$(wget -q -O - "http://$address:8080/limit") || failed "the pod's page cannot be fetched from the node"
echo "$page" | grep -q 'Hello from limited' || failed "the page is: $page"
passed "the pod's page: $(echo "$page" | head -n 1)"
for process in $(pidof coracle); do
  echo "$(tr '\0' ' ' < "/proc/$process/cmdline" | cut -c 1-60): $(grep -E 'VmRSS|RssAnon' "/proc/$process/status" | tr -s '\t \n' ' ')"
done

sh -c "echo \$\$ > $container/cgroup.procs; dd if=/dev/zero of=/var/lib/coracle/written bs=1M count=5 conv=fsync" 2> /dev/null
names_writer() { coracle status | grep '^Written a day on board: .*(default/limited 5\.'; }
until_true 60 names_writer || failed "status does not name the pod that writes: $(coracle status)"
rm /var/lib/coracle/written
passed "status names the pod that writes"

step "delete"
coracle delete pod limited || failed "delete ended with $?"
gone() { [ ! -d "${container%/*}" ]; }
until_true 60 gone || failed "the pod's cgroup is still there"
passed "the pod and its cgroup are gone"

step "a Compose project"
mkdir -p /root/shop/settings
echo kept > /root/shop/settings/file
cat > /root/shop/compose.yaml <<'PROJECT'
services:
  web:
    image: coracle.local/hello
    volumes: [./settings:/settings]
    devices: [/dev/kmsg:/dev/log-device]
    mem_limit: 48m
    ulimits: {memlock: -1}
    healthcheck: {test: [CMD, /coracle, hello, --say, well]}
PROJECT
compose() { coracle compose -f /root/shop/compose.yaml "$@" || failed "compose $1 ended with $?"; }
compose up --wait --wait-timeout 180
limit=$(find /sys/fs/cgroup -path '*/pod*/*/memory.max' -exec grep -lx 50331648 {} + | grep '/pod[^/]*-[^/]*/[^/]*/memory.max$') ||
  failed "no container has memory.max 48 Mi"
service=/proc/$(sort -n "${limit%/*}/cgroup.procs" | head -n 1)
grep -q 'locked memory  *unlimited' "$service/limits" || failed "the limits are: $(cat "$service/limits")"
grep -qx kept "$service/root/settings/file" || failed "the bind's file is missing"
sh -c "echo \$\$ > ${limit%/*}/cgroup.procs; : < $service/root/dev/log-device" || failed "the service may not open its device"
compose down --volumes
passed "a service gets its limits, its files and its device"

nfs_volumes() {
step "an NFS volume, from the kernel's own server"
share=/tmp/share expiry=2147483647
mkdir -p $share/films
echo 'from the server' > $share/films/list
{ modprobe nfsd && mount -t nfsd nfsd /proc/fs/nfsd; } || failed "this kernel has no NFS server"
# The server is set up through its files. The flags: any client port, asynchronous, no subtree check, a file system number.
# Without threads it forgets its port and what it exports.
serve() {
  echo "nfsd 127.0.0.1 $expiry board" > /proc/net/rpc/auth.unix.ip/channel
  echo "board $share $expiry $((0x2412)) 0 0 0" > /proc/net/rpc/nfsd.export/channel
  printf 'board 1 \\x00000000 %s %s\n' $expiry $share > /proc/net/rpc/nfsd.fh/channel
  echo 'tcp 2049' > /proc/fs/nfsd/portlist
  echo 2 > /proc/fs/nfsd/threads
}
# Older versions would need a port mapper.
echo '-2 -3' > /proc/fs/nfsd/versions
echo 10 > /proc/fs/nfsd/nfsv4leasetime
echo 10 > /proc/fs/nfsd/nfsv4gracetime
serve
cat > /tmp/media.yaml <<'POD'
apiVersion: v1
kind: Pod
metadata:
  name: media
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: hello
    image: coracle.local/hello
    imagePullPolicy: Never
    volumeMounts:
    - {name: media, mountPath: /media}
    - {name: media, mountPath: /films, subPath: films, readOnly: true}
  volumes:
  - {name: media, nfs: {server: 127.0.0.1, path: /}}
POD
pod_runs() { coracle get pod "$1" | grep -qw Running; }
mounted() { grep -q ' nfs4 ' /proc/mounts; }
unmounted() { ! mounted; }
coracle apply -f - < /tmp/media.yaml || failed "apply ended with $?"
until_true 60 pod_runs media || failed "the pod does not run: $(coracle describe pod media)"
mounted || failed "no NFS share is mounted"
# The container's file system, seen from outside.
for process in $(pidof coracle); do [ ! -e "/proc/$process/root/films" ] || root=/proc/$process/root; done
[ "$(cat "$root/films/list")" = 'from the server' ] || failed "the container does not see the server's files"
echo 'from the pod' > "$root/media/note" || failed "the container cannot write to its volume"
[ "$(cat $share/note)" = 'from the pod' ] || failed "the container cannot write to the server"
! touch "$root/films/new" 2> /dev/null || failed "the container can write to a read-only mount"
passed "the container has the server's files, below a sub path too"

echo 0 > /proc/fs/nfsd/threads
dd if=/dev/zero of="$root/media/hangs" count=1 2> /dev/null &
writer=$!
sed 's/name: limited/name: other/' /tmp/limited.yaml | coracle apply -f - || failed "apply ended with $?"
until_true 60 pod_runs other || failed "another pod does not run while the server is away: $(coracle describe pod other)"
node=$(pidof coracle | tr ' ' '\n' | while read -r process; do tr '\0' ' ' < "/proc/$process/cmdline" | grep -q '^coracle up' && echo "$process"; done)
for process in $node; do kill -9 "$process"; done
# The watchdog is still running, and would reset the board.
coracle up --watchdog /dev/watchdog > /tmp/up.log 2>&1 &
until_true 60 ready || failed "the node does not start again while the server is away"
{ pod_runs media && [ -d "$root/proc" ]; } || failed "the pod did not survive the node process"
passed "while the server is away, other pods start, and the node process too"
coracle delete pod media other --wait=false || failed "delete ended with $?"
until_true 60 unmounted || failed "the share is still mounted"
until_true 60 sh -c '! coracle get pod media' || failed "the pod is still there: $(coracle describe pod media)"
passed "the pod and its mount are gone, although the server is away"

coracle apply -f - < /tmp/media.yaml || failed "apply ended with $?"
reported() { coracle describe pod media | grep -q 'FailedMount.*NFS server'; }
until_true 60 reported || failed "no event names the server: $(coracle describe pod media)"
serve
until_true 180 pod_runs media || failed "the pod does not run after the server's return: $(coracle describe pod media)"
coracle delete pod media || failed "delete ended with $?"
until_true 60 unmounted || failed "the share is still mounted"
kill -9 $writer 2> /dev/null
echo 0 > /proc/fs/nfsd/threads
umount /proc/fs/nfsd
find $share /tmp/media.yaml -xdev -type f -exec rm {} \;
find $share -xdev -depth -exec rmdir {} \;
passed "an event names the absent server, and the pod starts when it is back"
}
# In place of the demo: BOARD_WORD=nfs cross/board/test.sh
[ "${1:-}" != nfs ] || nfs_volumes

step "reset, with a pod still running"
sed 's/name: limited/name: left/' /tmp/limited.yaml | coracle apply -f - || failed "apply ended with $?"
left_running() { coracle get pod left | grep -qw Running; }
until_true 60 left_running || failed "the second pod does not run: $(coracle describe pod left)"
coracle reset --force || failed "reset ended with $?"
[ "$(watchdog)" = inactive ] || failed "the node was stopped, but the watchdog is still $(watchdog)"
same "reset"

step "up, with the kernel's VXLAN between nodes"
coracle up --overlay vxlan > /tmp/up.log 2>&1 &
until_true 60 grep -q 'the node is up' /tmp/up.log || failed "the node is not up"
coracle apply -f - < /tmp/limited.yaml || failed "apply ended with $?"
# This kernel supports BPF programs for packets. The chain only has this rule once they are loaded.
has_fast_path() { nft list chain inet coracle vxlan-known | grep -q 'meta mark set'; }
until_true 60 has_fast_path || failed "established connections do not bypass the firewall rules: $(cat /tmp/up.log)"
passed "the pod's established connections bypass the firewall rules"
coracle reset --force || failed "reset ended with $?"
same "reset"
